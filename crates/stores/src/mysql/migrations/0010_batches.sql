-- skip or abort, once a batch is cancelled. A batch that had ended before keeps its state.
SET @sendoff_sql = IF(EXISTS (SELECT 1 FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'sendoff_barrier' AND column_name = 'cancellation'),
    'DO 0', 'ALTER TABLE sendoff_barrier ADD COLUMN cancellation VARBINARY(32)');
PREPARE sendoff_statement FROM @sendoff_sql;
EXECUTE sendoff_statement;
DEALLOCATE PREPARE sendoff_statement;

-- JSON: the topics that its deadline waits for.
SET @sendoff_sql = IF(EXISTS (SELECT 1 FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'sendoff_barrier' AND column_name = 'answered_by'),
    'DO 0', 'ALTER TABLE sendoff_barrier ADD COLUMN answered_by BLOB');
PREPARE sendoff_statement FROM @sendoff_sql;
EXECUTE sendoff_statement;
DEALLOCATE PREPARE sendoff_statement;

-- How a member's message ended, unless that resolved the member as a success. A reopening applies it.
SET @sendoff_sql = IF(EXISTS (SELECT 1 FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'sendoff_barrier_member' AND column_name = 'final_outcome'),
    'DO 0', 'ALTER TABLE sendoff_barrier_member ADD COLUMN final_outcome BLOB');
PREPARE sendoff_statement FROM @sendoff_sql;
EXECUTE sendoff_statement;
DEALLOCATE PREPARE sendoff_statement;
