-- When a message was last published, so that a single check can tell slow delivery from a stall.
-- The slots are those of sendoff_tally, which older relays write without naming its columns.
CREATE TABLE IF NOT EXISTS sendoff_progress (
    slot         SMALLINT NOT NULL PRIMARY KEY,
    published_at BIGINT NOT NULL
) ENGINE = InnoDB;
