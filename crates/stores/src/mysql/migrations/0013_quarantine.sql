-- A hash of the consumer and key, if later messages of that key wait for this entry.
SET @sendoff_sql = IF(EXISTS (SELECT 1 FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'sendoff_inbox_quarantine' AND column_name = 'line'),
    'DO 0', 'ALTER TABLE sendoff_inbox_quarantine ADD COLUMN line BIGINT');
PREPARE sendoff_statement FROM @sendoff_sql;
EXECUTE sendoff_statement;
DEALLOCATE PREPARE sendoff_statement;

SET @sendoff_sql = IF(EXISTS (SELECT 1 FROM information_schema.statistics
    WHERE table_schema = DATABASE() AND table_name = 'sendoff_inbox_quarantine' AND index_name = 'by_line'),
    'DO 0', 'ALTER TABLE sendoff_inbox_quarantine ADD INDEX by_line (consumer, line, n)');
PREPARE sendoff_statement FROM @sendoff_sql;
EXECUTE sendoff_statement;
DEALLOCATE PREPARE sendoff_statement;
