-- Counts the unacknowledged entries of the group ARGV[1]. KEYS[2], if given, is a list that feeds the stream.
local length = redis.call('XLEN', KEYS[1])
if KEYS[2] then return length + redis.call('LLEN', KEYS[2]) end
if length == 0 then return 0 end

local info = find_group()
if not info then return length end

-- There is no lag before Redis 7, or while a deleted entry lies ahead.
return info.lag and math.min(info.lag + info.pending, length) or false
