-- Returns how many entries were deleted before the group read them, since the previous call.
-- Redis counts a group's reads from version 7 on.
local function take_deleted(info)
    local counted = info['entries-read']
    if not counted or info.lag == 0 then return 0 end

    local last = info['last-delivered-id']
    local summary = by_name(redis.call('XINFO', 'STREAM', stream))
    local added = summary['entries-added']

    -- Redis 7.0 forgets reads at a restart. Those would show as lag, and later as deleted entries.
    if last == summary['last-generated-id'] then
        redis.call('XGROUP', 'SETID', stream, group, last, 'ENTRIESREAD', added)
        return 0
    end

    local removed = added - summary.length
    if removed <= counted or #redis.call('XRANGE', stream, '-', last, 'COUNT', 1) > 0 then return 0 end

    -- Marking the deleted entries as read keeps every process from reporting them again.
    redis.call('XGROUP', 'SETID', stream, group, last, 'ENTRIESREAD', removed)
    return removed - counted
end
