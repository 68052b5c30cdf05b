-- The position of each schedule. Times are microseconds since 1970.
CREATE TABLE IF NOT EXISTS sendoff_outbox_schedule (
    name       TEXT NOT NULL PRIMARY KEY,
    definition TEXT NOT NULL,
    next_at    INTEGER NOT NULL,
    -- The period of the last tick.
    last_at    INTEGER,
    since      INTEGER NOT NULL,
    -- A write must name the version that it has read, so only one worker makes each tick.
    version    INTEGER NOT NULL
) WITHOUT ROWID;
