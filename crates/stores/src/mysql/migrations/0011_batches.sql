-- The latest failure of a member's message that may run again, whether or not the barrier counts it.
SET @sendoff_sql = IF(EXISTS (SELECT 1 FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'sendoff_barrier_member' AND column_name = 'last_failure'),
    'DO 0', 'ALTER TABLE sendoff_barrier_member ADD COLUMN last_failure BLOB');
PREPARE sendoff_statement FROM @sendoff_sql;
EXECUTE sendoff_statement;
DEALLOCATE PREPARE sendoff_statement;
