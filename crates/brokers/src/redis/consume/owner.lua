-- A group's owner is recorded as a consumer that never reads, so the record ends with the group.
local OWNER_PREFIX = 'sendoff-owner-'

-- Returns whether the database with this id may read the group.
local function claim(id, takes_over)
    local own_name, is_recorded = OWNER_PREFIX .. id, false

    for _, fields in ipairs(redis.call('XINFO', 'CONSUMERS', stream, group)) do
        local name = by_name(fields).name
        if name == own_name then
            is_recorded = true
        elseif name:sub(1, #OWNER_PREFIX) == OWNER_PREFIX then
            if not takes_over then return false end
            redis.call('XGROUP', 'DELCONSUMER', stream, group, name)
        end
    end

    -- This fails at maxmemory, which must not stop the consumer. The next fetch tries again.
    if not is_recorded then redis.pcall('XGROUP', 'CREATECONSUMER', stream, group, own_name) end
    return true
end
