-- created_at: when a delayed message was sent. Its sent_at is its due time.
-- claimed_at: the time of the latest claim.
-- started_at: the time of the latest claim that led to an attempt.
SET @sendoff_sql = IF(EXISTS (SELECT 1 FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'sendoff_outbox_delivery' AND column_name = 'created_at'),
    'DO 0', 'ALTER TABLE sendoff_outbox_delivery ADD COLUMN created_at BIGINT, ADD COLUMN claimed_at BIGINT, ADD COLUMN started_at BIGINT');
PREPARE sendoff_statement FROM @sendoff_sql;
EXECUTE sendoff_statement;
DEALLOCATE PREPARE sendoff_statement;
SET @sendoff_sql = IF(EXISTS (SELECT 1 FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'sendoff_outbox_outcome' AND column_name = 'created_at'),
    'DO 0', 'ALTER TABLE sendoff_outbox_outcome ADD COLUMN created_at BIGINT, ADD COLUMN started_at BIGINT');
PREPARE sendoff_statement FROM @sendoff_sql;
EXECUTE sendoff_statement;
DEALLOCATE PREPARE sendoff_statement;

-- The index has a statement of its own, because adding it with the columns would rebuild the table.
SET @sendoff_sql = IF(EXISTS (SELECT 1 FROM information_schema.statistics
    WHERE table_schema = DATABASE() AND table_name = 'sendoff_outbox_outcome' AND index_name = 'by_outcome'),
    'DO 0', 'ALTER TABLE sendoff_outbox_outcome ADD INDEX by_outcome (outcome)');
PREPARE sendoff_statement FROM @sendoff_sql;
EXECUTE sendoff_statement;
DEALLOCATE PREPARE sendoff_statement;

-- Handlers' results. Each belongs to the outcome with the same id, source, subscriber and sent_at.
CREATE TABLE IF NOT EXISTS sendoff_outbox_result (
    -- The seq that the delivery had.
    seq        BIGINT NOT NULL PRIMARY KEY,
    sent_at    BIGINT NOT NULL,
    kept_at    BIGINT NOT NULL,
    id         VARBINARY(256) NOT NULL,
    source     VARBINARY(256) NOT NULL,
    subscriber VARBINARY(80) NOT NULL,
    result     LONGBLOB NOT NULL,
    INDEX by_id (id),
    INDEX by_kept_at (kept_at)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Requests to abort a message. With sent_at, each names one stored message, whose id may be used again later.
CREATE TABLE IF NOT EXISTS sendoff_outbox_abort (
    id           VARBINARY(256) NOT NULL,
    source       VARBINARY(256) NOT NULL,
    sent_at      BIGINT NOT NULL,
    requested_at BIGINT NOT NULL,
    -- 0 until the message has no delivery left. The row then expires with the outcomes.
    settled_at   BIGINT NOT NULL DEFAULT 0,
    -- The message's seq if it was still in the outbox, and otherwise 0.
    message_seq  BIGINT NOT NULL,
    -- 1 if the message was delayed, and so has been deleted. Its outcomes get their topic, key and due time from here.
    -- Its sent_at is then not the due time, which a later message with the same id could have too.
    is_deleted   BIGINT NOT NULL,
    due_at       BIGINT,
    topic        VARBINARY(256) NOT NULL,
    `key`        VARBINARY(1025),
    PRIMARY KEY (id, source, sent_at),
    INDEX by_settled_at (settled_at, id)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;
