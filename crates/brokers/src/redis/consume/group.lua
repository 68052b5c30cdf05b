-- Prepended to the other scripts. KEYS[1] is the stream, ARGV[1] the consumer group.
local stream, group = KEYS[1], ARGV[1]

local function find_group()
    if redis.call('EXISTS', stream) == 1 then
        for _, fields in ipairs(redis.call('XINFO', 'GROUPS', stream)) do
            local info = {}
            for i = 1, #fields, 2 do info[fields[i]] = fields[i + 1] end
            if info.name == group then return info end
        end
    end
end

-- Returns the group's last delivered id and its number of pending entries, creating it if needed.
local function join()
    local info = find_group()
    if info then return info['last-delivered-id'], info.pending end

    redis.call('XGROUP', 'CREATE', stream, group, '0', 'MKSTREAM')
    return '0-0', 0
end
