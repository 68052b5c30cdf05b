-- Redis counts a group's reads from version 7 on. These functions use pcall, because an ACL that
-- forbids their commands must not stop the consumer.

local function correct_reads(last, reads)
    return not redis.pcall('XGROUP', 'SETID', stream, group, last, 'ENTRIESREAD', reads).err
end

-- Returns how many entries were deleted before the group read them, since the previous call.
local function take_deleted(info)
    local counted = info['entries-read']
    if not counted or info.lag == 0 then return 0 end

    local summary = by_name(redis.pcall('XINFO', 'STREAM', stream))
    local added = summary['entries-added']
    if not added then return 0 end

    -- Redis 7.0 forgets reads at a restart. Those would show as lag, and later as deleted entries.
    local last = info['last-delivered-id']
    if last == summary['last-generated-id'] then
        correct_reads(last, added)
        return 0
    end

    local removed = added - summary.length
    if removed <= counted or #redis.call('XRANGE', stream, '-', last, 'COUNT', 1) > 0 then return 0 end

    -- Marking the deleted entries as read keeps every process from reporting them again.
    return correct_reads(last, removed) and removed - counted or 0
end
