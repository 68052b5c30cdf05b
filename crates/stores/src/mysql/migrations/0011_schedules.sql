-- first_seq: the seq that a delivery had before it was moved to the end of its line.
-- inherited_failures, inherited_since: the failed attempts and the oldest send time of the deliveries that it superseded.
-- overtaken: 1 if a newer delivery of its key went ahead, and 0 if a worker must still check that.
SET @sendoff_sql = IF(EXISTS (SELECT 1 FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'sendoff_outbox_delivery' AND column_name = 'first_seq'),
    'DO 0', 'ALTER TABLE sendoff_outbox_delivery ADD COLUMN first_seq BIGINT, ADD COLUMN inherited_failures BIGINT, ADD COLUMN inherited_since BIGINT, ADD COLUMN overtaken BIGINT');
PREPARE sendoff_statement FROM @sendoff_sql;
EXECUTE sendoff_statement;
DEALLOCATE PREPARE sendoff_statement;

-- A schedule's latest results, which outlive its ticks and their outcomes. A success clears the other three columns.
SET @sendoff_sql = IF(EXISTS (SELECT 1 FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'sendoff_outbox_schedule' AND column_name = 'succeeded_at'),
    'DO 0', 'ALTER TABLE sendoff_outbox_schedule ADD COLUMN succeeded_at BIGINT, ADD COLUMN failed_at BIGINT, ADD COLUMN gave_up_at BIGINT, ADD COLUMN last_error BLOB');
PREPARE sendoff_statement FROM @sendoff_sql;
EXECUTE sendoff_statement;
DEALLOCATE PREPARE sendoff_statement;

-- A message that is older than its subscriber's topic may have been overtaken. The outcomes of its key show whether it was.
SET @sendoff_sql = IF(EXISTS (SELECT 1 FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'sendoff_outbox_subscriber' AND column_name = 'added_at'),
    'DO 0', 'ALTER TABLE sendoff_outbox_subscriber ADD COLUMN added_at BIGINT');
PREPARE sendoff_statement FROM @sendoff_sql;
EXECUTE sendoff_statement;
DEALLOCATE PREPARE sendoff_statement;
SET @sendoff_sql = IF(EXISTS (SELECT 1 FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'sendoff_outbox_outcome' AND column_name = 'message_seq'),
    'DO 0', 'ALTER TABLE sendoff_outbox_outcome ADD COLUMN message_seq BIGINT');
PREPARE sendoff_statement FROM @sendoff_sql;
EXECUTE sendoff_statement;
DEALLOCATE PREPARE sendoff_statement;
