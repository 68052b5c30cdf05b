-- The random id that tells this outbox from every other. A repeated migration keeps it.
CREATE TABLE IF NOT EXISTS sendoff_outbox_identity (
    one              SMALLINT NOT NULL PRIMARY KEY CHECK (one = 1),
    id               VARBINARY(16) NOT NULL,
    made_at          BIGINT NOT NULL,
    -- The last message that was in the outbox at that time. It may have been published without the id.
    last_earlier_seq BIGINT NOT NULL
) ENGINE = InnoDB;

-- A separate read does not wait for senders, and gives a replica the same values in every binary log format.
SELECT LEFT(SHA2(CONCAT(UUID(), RAND()), 256), 16), COALESCE(MAX(seq), 0)
  INTO @sendoff_id, @sendoff_seq FROM sendoff_outbox;
INSERT IGNORE INTO sendoff_outbox_identity (one, id, made_at, last_earlier_seq)
    VALUES (1, @sendoff_id, TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)), @sendoff_seq);
