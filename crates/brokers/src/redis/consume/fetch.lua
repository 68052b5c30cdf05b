-- Reclaims idle entries, then reads new ones. KEYS[2], if given, is a list that feeds the stream.
-- Returns nil if another database owns the group.
local list, consumer, cursor, idle = KEYS[2], ARGV[2], ARGV[3], ARGV[4]
local count, pending_max, bytes_max = tonumber(ARGV[5]), tonumber(ARGV[6]), tonumber(ARGV[7])
local owner, takes_over = ARGV[8], ARGV[9] == '1'

-- This changes nothing, but after its first write a script may allocate even at maxmemory.
if list and redis.call('EXISTS', list) == 1 then redis.call('LTRIM', list, 0, -1) end

local before, pending, info = join()
if owner ~= '' and not claim(owner, takes_over) then return false end

local deleted = list and 0 or take_deleted(info)
local after, entries = before, {}

-- Redis limits a read only by count, so entries are taken one at a time until the reply is full.
local bytes = 0
local function add(id, deliveries, fields)
    entries[#entries + 1] = { id, deliveries, fields }
    for _, part in ipairs(fields or {}) do bytes = bytes + #part end
end
local function is_full() return #entries >= count or bytes >= bytes_max end

if cursor ~= '' then
    local due = redis.call('XPENDING', stream, group, 'IDLE', idle, cursor, '+', count)
    cursor = ''
    for _, item in ipairs(due) do
        -- XCLAIM drops an entry that was trimmed from the pending list.
        local entry = redis.call('XCLAIM', stream, group, consumer, 0, item[1])[1]
        add(item[1], item[4] + 1, entry and entry[2] or false)
        if is_full() then
            cursor = '(' .. item[1]
            break
        end
    end
end

local room = pending_max - pending
while room > 0 and not is_full() do
    local element = list and redis.call('LINDEX', list, 0)
    if element then
        redis.call('XADD', stream, '*', 'body', element, 'group', group)
        redis.call('LPOP', list)
    end

    local read = redis.call('XREADGROUP', 'GROUP', group, consumer, 'COUNT', 1, 'STREAMS', stream, '>')
    local entry = read and read[1][2][1]
    if not entry then break end

    add(entry[1], 1, entry[2])
    after = entry[1]
    room = room - 1
end
return { before, after, cursor, pending, deleted, entries }
