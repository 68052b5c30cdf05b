-- Appends one message per key and stops at the first error, which a pipeline or MULTI would not.
-- ARGV: the command, each message's arguments, then each message's argument count.
local first, counts = 2, #ARGV - #KEYS
for i, key in ipairs(KEYS) do
    local after = first + ARGV[counts + i]
    local reply = redis.pcall(ARGV[1], key, unpack(ARGV, first, after - 1))
    if type(reply) == 'table' and reply.err then return i - 1 end
    first = after
end
return #KEYS
