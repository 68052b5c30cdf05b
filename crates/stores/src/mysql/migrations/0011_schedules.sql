-- A schedule's latest results, which outlive its ticks and their outcomes. A success clears the other three columns.
SET @sendoff_sql = IF(EXISTS (SELECT 1 FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'sendoff_outbox_schedule' AND column_name = 'succeeded_at'),
    'DO 0', 'ALTER TABLE sendoff_outbox_schedule ADD COLUMN succeeded_at BIGINT, ADD COLUMN failed_at BIGINT, ADD COLUMN gave_up_at BIGINT, ADD COLUMN last_error BLOB');
PREPARE sendoff_statement FROM @sendoff_sql;
EXECUTE sendoff_statement;
DEALLOCATE PREPARE sendoff_statement;
