-- Version 12 adds group_name to sendoff_outbox_delivery before this runs.
-- A worker gives a delivery its group if the subscriber has the option group_by. Only those deliveries enter the index.
CREATE INDEX IF NOT EXISTS sendoff_outbox_delivery_group ON sendoff_outbox_delivery (queue, group_name, ready_at)
    WHERE group_name IS NOT NULL AND ready_at IS NOT NULL;

-- The state of each limit, and of each group's limit. Any row may be deleted.
-- A change replaces a row with one that has the next version.
CREATE TABLE IF NOT EXISTS sendoff_outbox_limit (
    name       TEXT NOT NULL,
    version    INTEGER NOT NULL,
    -- The earliest time of the next start.
    next_at    INTEGER NOT NULL,
    changed_at INTEGER NOT NULL,
    -- The claim of the write that added this version.
    claim      INTEGER NOT NULL,
    -- JSON: the latest grant, and the subscribers that wait for their turn.
    details    TEXT NOT NULL,
    -- The subscribers and claims whose handlers may be running.
    tickets    TEXT NOT NULL,
    PRIMARY KEY (name, version)
) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS sendoff_outbox_limit_changed_at ON sendoff_outbox_limit (changed_at);
