-- Prepended to the other scripts. KEYS[1] is the stream, ARGV[1] the consumer group.
local stream, group = KEYS[1], ARGV[1]

local function by_name(fields)
    local named = {}
    for i = 1, #fields, 2 do named[fields[i]] = fields[i + 1] end
    return named
end

local function find_group()
    if redis.call('EXISTS', stream) == 1 then
        for _, fields in ipairs(redis.call('XINFO', 'GROUPS', stream)) do
            local info = by_name(fields)
            if info.name == group then return info end
        end
    end
end

-- Creates the group if needed. Returns its last delivered id, its number of pending entries and all its fields.
local function join()
    local info = find_group()
    if info then return info['last-delivered-id'], info.pending, info end

    redis.call('XGROUP', 'CREATE', stream, group, '0', 'MKSTREAM')
    return '0-0', 0, {}
end
