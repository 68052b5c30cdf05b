-- A worker gives a delivery its group if the subscriber has the option group_by. Only those deliveries enter the index.
ALTER TABLE sendoff.outbox_delivery ADD COLUMN IF NOT EXISTS group_name text COLLATE "C";
-- With the expression in its queries, the planner cannot use the index of all ready deliveries instead.
CREATE INDEX IF NOT EXISTS outbox_delivery_group ON sendoff.outbox_delivery (queue, group_name, coalesce(ready_at, -1), seq)
    WHERE group_name IS NOT NULL AND coalesce(ready_at, -1) >= 0;

-- The state of each limit, and of each group's limit. Any row may be deleted.
-- A change adds a row with the next version, so a reader finds it before the dead rows that an open snapshot keeps.
CREATE TABLE IF NOT EXISTS sendoff.outbox_limit (
    version    bigint NOT NULL,
    -- The earliest time of the next start.
    next_at    bigint NOT NULL,
    changed_at bigint NOT NULL,
    -- The claim of the write that added this version.
    claim      bigint NOT NULL,
    name       text COLLATE "C" NOT NULL,
    -- JSON: the latest grant, and the subscribers that wait for their turn.
    details    text NOT NULL,
    -- The subscribers and claims whose handlers may be running.
    tickets    text NOT NULL,
    PRIMARY KEY (name, version)
) WITH (vacuum_truncate = false);
-- The condition limits the index to the queries that name its column.
CREATE INDEX IF NOT EXISTS outbox_limit_changed_at ON sendoff.outbox_limit (changed_at) WHERE changed_at >= 0;
