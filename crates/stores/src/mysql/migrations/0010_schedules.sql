-- The position of each schedule. Times are microseconds since 1970.
CREATE TABLE IF NOT EXISTS sendoff_outbox_schedule (
    name       VARBINARY(64) NOT NULL PRIMARY KEY,
    definition BLOB NOT NULL,
    next_at    BIGINT NOT NULL,
    -- The period of the last tick.
    last_at    BIGINT,
    since      BIGINT NOT NULL,
    -- A write must name the version that it has read, so only one worker makes each tick.
    version    BIGINT NOT NULL
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;
