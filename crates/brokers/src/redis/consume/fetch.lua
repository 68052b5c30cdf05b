-- Reclaims idle entries, then reads new ones. KEYS[2], if given, is a list that feeds the stream.
local list, consumer, cursor, idle = KEYS[2], ARGV[2], ARGV[3], ARGV[4]
local count, pending_max = tonumber(ARGV[5]), tonumber(ARGV[6])

-- This changes nothing, but after its first write a script may allocate even at maxmemory.
if list and redis.call('EXISTS', list) == 1 then redis.call('LTRIM', list, 0, -1) end

local before, pending, info = join()
local deleted = list and 0 or take_deleted(info)
local after, entries = before, {}

if cursor ~= '' then
    local due = redis.call('XPENDING', stream, group, 'IDLE', idle, cursor, '+', count)
    for _, item in ipairs(due) do
        -- XCLAIM drops an entry that was trimmed from the pending list.
        local entry = redis.call('XCLAIM', stream, group, consumer, 0, item[1])[1]
        entries[#entries + 1] = { item[1], item[4] + 1, entry and entry[2] or false }
    end
    cursor = #due == count and '(' .. due[count][1] or ''
end

local room = math.min(count - #entries, pending_max - pending)
if room > 0 then
    local elements = list and redis.call('LRANGE', list, 0, room - 1) or {}
    for _, element in ipairs(elements) do redis.call('XADD', stream, '*', 'body', element) end
    if #elements > 0 then redis.call('LTRIM', list, #elements, -1) end

    local read = redis.call('XREADGROUP', 'GROUP', group, consumer, 'COUNT', room, 'STREAMS', stream, '>')
    for _, entry in ipairs(read and read[1][2] or {}) do
        entries[#entries + 1] = { entry[1], 1, entry[2] }
        after = entry[1]
    end
end
return { before, after, cursor, pending, deleted, entries }
