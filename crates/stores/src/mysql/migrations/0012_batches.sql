-- JSON: the headers that a barrier adds to its continuation.
SET @sendoff_sql = IF(EXISTS (SELECT 1 FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'sendoff_barrier' AND column_name = 'continuation_headers'),
    'DO 0', 'ALTER TABLE sendoff_barrier ADD COLUMN continuation_headers MEDIUMBLOB');
PREPARE sendoff_statement FROM @sendoff_sql;
EXECUTE sendoff_statement;
DEALLOCATE PREPARE sendoff_statement;
