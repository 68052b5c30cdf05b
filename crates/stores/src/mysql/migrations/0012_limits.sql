-- A worker gives a delivery its group if the subscriber has the option group_by.
SET @sendoff_sql = IF(EXISTS (SELECT 1 FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'sendoff_outbox_delivery' AND column_name = 'group_name'),
    'DO 0', 'ALTER TABLE sendoff_outbox_delivery ADD COLUMN group_name VARBINARY(64)');
PREPARE sendoff_statement FROM @sendoff_sql;
EXECUTE sendoff_statement;
DEALLOCATE PREPARE sendoff_statement;
SET @sendoff_sql = IF(EXISTS (SELECT 1 FROM information_schema.statistics
    WHERE table_schema = DATABASE() AND table_name = 'sendoff_outbox_delivery' AND index_name = 'by_group'),
    'DO 0', 'ALTER TABLE sendoff_outbox_delivery ADD INDEX by_group (queue, group_name, ready_at)');
PREPARE sendoff_statement FROM @sendoff_sql;
EXECUTE sendoff_statement;
DEALLOCATE PREPARE sendoff_statement;

-- The state of each limit, and of each group's limit. Any row may be deleted.
-- A change replaces a row with one that has the next version.
CREATE TABLE IF NOT EXISTS sendoff_outbox_limit (
    name       VARBINARY(160) NOT NULL,
    version    BIGINT NOT NULL,
    -- The earliest time of the next start.
    next_at    BIGINT NOT NULL,
    changed_at BIGINT NOT NULL,
    -- The claim of the write that added this version.
    claim      BIGINT NOT NULL,
    -- JSON: the latest grant, and the subscribers that wait for their turn.
    details    LONGBLOB NOT NULL,
    -- The subscribers and claims whose handlers may be running.
    tickets    LONGBLOB NOT NULL,
    PRIMARY KEY (name, version),
    INDEX by_changed_at (changed_at)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;
