-- The fence, which stops the relays and workers of 0.1.x that are still running.
--
-- They check the schema's version only when they start, so each of their statements must fail by
-- itself. Senders use none of the objects that change here.
--
-- An upgrade repeats the earlier migrations, which bring back two empty tables. Those are dropped again.

-- This comes first, so that an account without the DROP privilege fails before anything is fenced.
DROP TABLE IF EXISTS sendoff_progress;

-- A dump of 0.1.x that was restored over this version leaves a stale table, which must not replace the restored one.
SET @sendoff_sql = IF(EXISTS (SELECT 1 FROM sendoff_schema_version WHERE version >= 13) OR EXISTS (SELECT 1 FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'sendoff_lane' AND column_name = 'low_watermark'),
    'DO 0', 'DROP TABLE IF EXISTS sendoff_outbox_blocker');
PREPARE sendoff_statement FROM @sendoff_sql;
EXECUTE sendoff_statement;
DEALLOCATE PREPARE sendoff_statement;

-- This column takes the place of sendoff_progress. An old settlement inserts too few values, and fails.
SET @sendoff_sql = IF(EXISTS (SELECT 1 FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'sendoff_tally' AND column_name = 'published_at'),
    'DO 0', 'ALTER TABLE sendoff_tally ADD COLUMN published_at BIGINT');
PREPARE sendoff_statement FROM @sendoff_sql;
EXECUTE sendoff_statement;
DEALLOCATE PREPARE sendoff_statement;

-- Every renewal of a lease names this column.
SET @sendoff_sql = IF(EXISTS (SELECT 1 FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'sendoff_lane' AND column_name = 'low_watermark'),
    'DO 0', 'ALTER TABLE sendoff_lane RENAME COLUMN floor TO low_watermark');
PREPARE sendoff_statement FROM @sendoff_sql;
EXECUTE sendoff_statement;
DEALLOCATE PREPARE sendoff_statement;

-- Every claim of a row-lock relay names this column.
SET @sendoff_sql = IF(EXISTS (SELECT 1 FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'sendoff_pause' AND column_name = 'created_at'),
    'DO 0', 'ALTER TABLE sendoff_pause RENAME COLUMN paused_at TO created_at');
PREPARE sendoff_statement FROM @sendoff_sql;
EXECUTE sendoff_statement;
DEALLOCATE PREPARE sendoff_statement;

-- Every fetch names this table.
SET @sendoff_sql = IF(EXISTS (SELECT 1 FROM information_schema.tables
    WHERE table_schema = DATABASE() AND table_name = 'sendoff_outbox_blocker'),
    'DO 0', 'RENAME TABLE sendoff_blocker TO sendoff_outbox_blocker');
PREPARE sendoff_statement FROM @sendoff_sql;
EXECUTE sendoff_statement;
DEALLOCATE PREPARE sendoff_statement;
DROP TABLE IF EXISTS sendoff_blocker;

-- Every write to deliveries takes its lock with an insert into this table, which now needs a version.
SET @sendoff_sql = IF(EXISTS (SELECT 1 FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'sendoff_outbox_worker' AND column_name = 'version'),
    'DO 0', 'ALTER TABLE sendoff_outbox_worker ADD COLUMN version VARBINARY(64) NOT NULL');
PREPARE sendoff_statement FROM @sendoff_sql;
EXECUTE sendoff_statement;
DEALLOCATE PREPARE sendoff_statement;

-- An old worker no longer finds its row under its id. Its lease then runs out, as after a crash.
UPDATE sendoff_outbox_worker SET id = CONCAT(LEFT(id, LENGTH(id) - 7), '/worker') WHERE id > '' AND id LIKE '%-worker';

-- Its claims get other tokens, so that its handlers cannot commit.
UPDATE sendoff_outbox_delivery FORCE INDEX (by_claim)
   SET claim = claim + 1, worker = CONCAT(LEFT(worker, LENGTH(worker) - 7), '/worker')
 WHERE claim IS NOT NULL AND worker LIKE '%-worker';

-- The items that stay are the subscribers of 0.1.3 whose waiting copies no worker has converted yet.
DELETE FROM sendoff_item
 WHERE tenant = '$sendoff.workers' OR tenant = '$sendoff.subscribers' AND (expires_at IS NOT NULL OR value LIKE '% ');
