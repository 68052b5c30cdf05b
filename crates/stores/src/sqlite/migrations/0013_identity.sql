-- The random id that tells this outbox from every other. A repeated migration keeps it.
CREATE TABLE IF NOT EXISTS sendoff_outbox_identity (
    one              INTEGER PRIMARY KEY CHECK (one = 1),
    id               TEXT NOT NULL,
    made_at          INTEGER NOT NULL,
    -- The last message that was in the outbox at that time. It may have been published without the id.
    last_earlier_seq INTEGER NOT NULL
);

INSERT OR IGNORE INTO sendoff_outbox_identity (one, id, made_at, last_earlier_seq)
SELECT 1, lower(hex(randomblob(8))), CAST(round((julianday('now') - 2440587.5) * 86400000.0) AS INTEGER) * 1000, coalesce(max(seq), 0)
  FROM sendoff_outbox;
