-- The fence, which stops the relays and workers of 0.1.x that are still running.
--
-- They check the schema's version only when they connect, so each of their statements must fail by
-- itself. Senders use none of the objects that change here.
--
-- A repair repeats the earlier migrations, which bring back some old objects. Those are dropped again.

-- The outbox comes first, because a handler may send a message and only then check its claim.
LOCK TABLE sendoff.outbox, sendoff.outbox_delivery, sendoff.outbox_worker, sendoff.lane, sendoff.relay;

-- Every fetch and every settlement names this column.
DO $$
BEGIN
    IF EXISTS (SELECT FROM pg_catalog.pg_attribute WHERE attrelid = to_regclass('sendoff.outbox') AND attname = 'holds_key') THEN
        ALTER TABLE sendoff.outbox DROP COLUMN IF EXISTS holds;
    ELSE
        ALTER TABLE sendoff.outbox RENAME COLUMN holds TO holds_key;
    END IF;
END $$;

-- A repair would have built a missing index on the column that was dropped above.
CREATE INDEX IF NOT EXISTS outbox_holders ON sendoff.outbox (lane, key, seq)
    WHERE coalesce(retry_at, quarantined_at) IS NOT NULL AND holds_key;
CREATE INDEX IF NOT EXISTS outbox_stop ON sendoff.outbox (seq)
    WHERE retry_at IS NOT NULL AND quarantined_at IS NULL AND NOT held AND holds_key;

-- Only the column's name has changed in this function.
CREATE OR REPLACE FUNCTION sendoff.lanes_assign(rows_max bigint) RETURNS integer
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
DECLARE
    seqs bigint[] := ARRAY(SELECT seq FROM sendoff.outbox WHERE lane < 0 ORDER BY seq LIMIT rows_max FOR NO KEY UPDATE);
BEGIN
    UPDATE sendoff.outbox
       SET quarantined_at = now(), quarantine_reason = 'undecodable', holds_key = false,
           last_error = 'its id, source, topic or key was empty or too long, and has been changed to fit',
           id = CASE WHEN octet_length(id) BETWEEN 1 AND 255 THEN id ELSE left(id, 60) || '...' END,
           source = CASE WHEN octet_length(source) BETWEEN 1 AND 255 THEN source ELSE left(source, 60) || '...' END,
           topic = CASE WHEN octet_length(topic) BETWEEN 1 AND 255 THEN topic ELSE left(topic, 60) || '...' END,
           key = CASE WHEN octet_length(key) <= 1024 THEN key ELSE left(key, 250) || '...' END
     WHERE seq = ANY (seqs) AND (greatest(octet_length(id), octet_length(source), octet_length(topic)) > 255
           OR least(id, source, topic) = '' OR octet_length(key) > 1024);
    UPDATE sendoff.outbox SET lane = get_byte(decode(md5(coalesce(key, id)), 'hex'), 3) & 63 WHERE seq = ANY (seqs);
    RETURN cardinality(seqs);
END
$$;

-- Every renewal of a lease names this column.
DO $$
BEGIN
    IF EXISTS (SELECT FROM pg_catalog.pg_attribute WHERE attrelid = to_regclass('sendoff.lane') AND attname = 'floor') THEN
        ALTER TABLE sendoff.lane RENAME COLUMN floor TO low_watermark;
    END IF;
END $$;

-- Every claim of a row-lock relay calls this function.
DO $$
BEGIN
    IF to_regprocedure('sendoff.outbox_has_unconverted_copies()') IS NULL THEN
        ALTER FUNCTION sendoff.outbox_has_copies() RENAME TO outbox_has_unconverted_copies;
    END IF;
END $$;
DROP FUNCTION IF EXISTS sendoff.outbox_has_copies();
COMMENT ON FUNCTION sendoff.outbox_has_unconverted_copies() IS 'Whether a worker must still convert what 0.1.3 stored';

-- An old worker no longer finds its row under its id, and cannot insert one without a version.
-- Its lease then runs out, as after a crash.
ALTER TABLE sendoff.outbox_worker ADD COLUMN IF NOT EXISTS version text NOT NULL DEFAULT '';
ALTER TABLE sendoff.outbox_worker ALTER COLUMN version DROP DEFAULT;
UPDATE sendoff.outbox_worker SET id = left(id, -7) || '/worker' WHERE id LIKE '%-worker';

-- Its claims get other tokens, so that its handlers cannot commit, and it cannot store their results.
UPDATE sendoff.outbox_delivery SET claim = claim + 1, worker = left(worker, -7) || '/worker'
 WHERE claim IS NOT NULL AND worker LIKE '%-worker';
ALTER TABLE sendoff.outbox_delivery
    DROP CONSTRAINT IF EXISTS workers_need_sendoff_0_2,
    ADD CONSTRAINT workers_need_sendoff_0_2 CHECK (claim IS NULL OR worker NOT LIKE '%-worker') NOT VALID;

-- These served only the programs that can no longer run.
DROP TRIGGER IF EXISTS outbox_refuse_old_relay ON sendoff.relay;
DROP FUNCTION IF EXISTS sendoff.outbox_refuse_old_relay();
DROP INDEX IF EXISTS sendoff.outbox_blockers;

-- The items that stay are the subscribers of 0.1.3 whose waiting copies no worker has converted yet.
DELETE FROM sendoff.item
 WHERE tenant = '$sendoff.workers' OR tenant = '$sendoff.subscribers' AND (expires_at IS NOT NULL OR value LIKE '% ');

