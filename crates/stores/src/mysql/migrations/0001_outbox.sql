-- The outbox. DDL is not transactional, so every statement is safe to run again.
--
-- Names are binary: collations would merge values that differ in case or padding, and character
-- sets would replace bytes. Times are microseconds since 1970, which no time zone affects.

CREATE TABLE IF NOT EXISTS sendoff_outbox (
    seq BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY,

    -- The sender's columns. Each name has room for one byte more than its limit, so a value that
    -- is truncated outside strict mode still fails its check.
    id      VARBINARY(256) NOT NULL,
    source  VARBINARY(256) NOT NULL,
    topic   VARBINARY(256) NOT NULL,
    `key`   VARBINARY(1025),
    headers LONGBLOB,
    body    LONGBLOB,
    due_at  BIGINT,

    created_at BIGINT NOT NULL
        DEFAULT (TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))),
    attempts          INT UNSIGNED NOT NULL DEFAULT 0,
    retry_at          BIGINT,
    last_error        BLOB,
    held              BOOLEAN NOT NULL DEFAULT FALSE,
    quarantined_at    BIGINT,
    quarantine_reason VARBINARY(64),

    lane SMALLINT AS (CRC32(COALESCE(`key`, id)) % 64) STORED,
    size BIGINT AS (COALESCE(LENGTH(headers), 0) + COALESCE(LENGTH(body), 0)) STORED,

    -- There are no partial indexes, and each index slows every send and delete. So one index
    -- serves all states, and `place` is the value that each state is searched by.
    state ENUM('ready', 'waiting', 'held', 'parked', 'quarantined') AS (CASE
        WHEN quarantined_at IS NOT NULL THEN 'quarantined'
        WHEN held THEN 'held'
        WHEN retry_at = 9223372036854775807 THEN 'parked'
        WHEN COALESCE(retry_at, due_at) IS NOT NULL THEN 'waiting'
        ELSE 'ready' END) STORED,
    place BIGINT AS (CASE
        WHEN quarantined_at IS NOT NULL THEN 0
        WHEN held THEN CAST(CONV(LEFT(SHA2(`key`, 256), 15), 16, 10) AS SIGNED)
        ELSE COALESCE(retry_at, due_at, lane) END) STORED,
    INDEX queue (state, place, seq, lane, size),

    CONSTRAINT sendoff_id_has_1_to_255_bytes CHECK (LENGTH(id) BETWEEN 1 AND 255),
    CONSTRAINT sendoff_source_has_1_to_255_bytes CHECK (LENGTH(source) BETWEEN 1 AND 255),
    CONSTRAINT sendoff_topic_has_1_to_255_bytes CHECK (LENGTH(topic) BETWEEN 1 AND 255),
    CONSTRAINT sendoff_key_has_at_most_1024_bytes CHECK (LENGTH(`key`) <= 1024),
    -- Excludes what a date string, a DATE, a DATETIME, seconds or milliseconds would become.
    CONSTRAINT sendoff_due_at_is_in_microseconds CHECK (
        due_at BETWEEN -377705023201000000 AND 253402207200999999
        AND due_at NOT BETWEEN 1900 AND 9999
        AND due_at NOT BETWEEN 20000101 AND 21991231
        AND due_at NOT BETWEEN 1000000000 AND 99999999999999)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC DEFAULT CHARSET = ascii;

-- Source and id stay unique until the horizon has passed and the message has left the outbox.
-- They are the primary key because a duplicate check on a secondary index takes gap locks.
CREATE TABLE IF NOT EXISTS sendoff_message_key (
    id         VARBINARY(256) NOT NULL,
    source     VARBINARY(256) NOT NULL,
    seq        BIGINT NOT NULL,
    sent_at    BIGINT NOT NULL,
    PRIMARY KEY (id, source),
    INDEX by_time (sent_at, seq)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

CREATE TRIGGER IF NOT EXISTS sendoff_outbox_record_key AFTER INSERT ON sendoff_outbox FOR EACH ROW
    INSERT INTO sendoff_message_key (id, source, seq, sent_at)
    VALUES (NEW.id, NEW.source, NEW.seq, NEW.created_at);

-- The messages that later ones wait for. An entry counts only while its message is in the outbox.
CREATE TABLE IF NOT EXISTS sendoff_blocker (
    seq      BIGINT NOT NULL PRIMARY KEY,
    -- The `place` of the rows that it holds.
    key_hash BIGINT,
    -- The pause or target that it is parked for.
    mark     VARBINARY(2048),
    INDEX by_key (key_hash, seq),
    INDEX by_mark (mark, seq)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

CREATE TABLE IF NOT EXISTS sendoff_lane (
    lane        SMALLINT NOT NULL PRIMARY KEY,
    owner       VARBINARY(255),
    epoch       BIGINT NOT NULL DEFAULT 0,
    lease_until BIGINT NOT NULL DEFAULT 0,
    floor       BIGINT NOT NULL DEFAULT 0
) ENGINE = InnoDB;

INSERT IGNORE INTO sendoff_lane (lane)
    WITH RECURSIVE lanes (n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM lanes WHERE n < 63)
    SELECT n FROM lanes;

CREATE TABLE IF NOT EXISTS sendoff_relay (
    id          VARBINARY(255) NOT NULL PRIMARY KEY,
    lease_until BIGINT NOT NULL,
    started_at  BIGINT NOT NULL,
    version     VARBINARY(64) NOT NULL,
    target      BLOB
) ENGINE = InnoDB;

-- The number of published messages, spread over rows so that settlements rarely wait for one.
CREATE TABLE IF NOT EXISTS sendoff_tally (
    slot      SMALLINT NOT NULL PRIMARY KEY,
    published BIGINT NOT NULL
) ENGINE = InnoDB;

CREATE TABLE IF NOT EXISTS sendoff_pause (
    kind      VARBINARY(16) NOT NULL,
    name      VARBINARY(1024) NOT NULL,
    reason    BLOB NOT NULL,
    paused_at BIGINT NOT NULL,
    PRIMARY KEY (kind, name)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;
