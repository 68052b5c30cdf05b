-- The inbox.

-- The messages that each consumer has handled. As in the outbox, each name has room for one byte
-- more than its limit, so a truncated value fails the check.
CREATE TABLE IF NOT EXISTS sendoff_inbox (
    consumer   VARBINARY(256) NOT NULL,
    source     VARBINARY(1025) NOT NULL,
    id         VARBINARY(1025) NOT NULL,
    handled_at BIGINT NOT NULL
        DEFAULT (TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))),
    PRIMARY KEY (consumer, source, id),
    INDEX sweep (handled_at),
    CONSTRAINT sendoff_inbox_consumer_has_1_to_255_bytes CHECK (LENGTH(consumer) BETWEEN 1 AND 255),
    CONSTRAINT sendoff_inbox_source_has_at_most_1024_bytes CHECK (LENGTH(source) <= 1024),
    CONSTRAINT sendoff_inbox_id_has_at_most_1024_bytes CHECK (LENGTH(id) <= 1024)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

CREATE TABLE IF NOT EXISTS sendoff_inbox_retention (
    one      SMALLINT NOT NULL PRIMARY KEY CHECK (one = 1),
    keep_for BIGINT NOT NULL CHECK (keep_for >= 60000000)
) ENGINE = InnoDB;

INSERT IGNORE INTO sendoff_inbox_retention (one, keep_for) VALUES (1, 604800000000);

-- A claim without expires_at marks work as done.
CREATE TABLE IF NOT EXISTS sendoff_inbox_claim (
    consumer   VARBINARY(255) NOT NULL,
    id         VARBINARY(512) NOT NULL,
    token      VARBINARY(36) NOT NULL,
    at         BIGINT NOT NULL,
    expires_at BIGINT,
    PRIMARY KEY (consumer, id),
    INDEX sweep (at)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

CREATE TABLE IF NOT EXISTS sendoff_inbox_quarantine (
    n              BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY,
    consumer       VARBINARY(255) NOT NULL,
    source         VARBINARY(255) NOT NULL,
    id             VARBINARY(255) NOT NULL,
    topic          VARBINARY(255) NOT NULL,
    `key`          VARBINARY(1024),
    headers        LONGBLOB NOT NULL,
    body           LONGBLOB NOT NULL,
    reason         VARBINARY(64) NOT NULL,
    error          BLOB NOT NULL,
    attempts       BIGINT NOT NULL,
    quarantined_at BIGINT NOT NULL,
    requeued_at    BIGINT,
    UNIQUE INDEX by_message (consumer, source, id),
    INDEX requeued (consumer, requeued_at)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;
