-- The fence, which stops the relays and workers of 0.1.x that are still running.
--
-- They check the schema's version only when they connect, so their statements must fail by themselves.
-- No table or column is renamed, because a data-only dump of an earlier release must still load. The outbox
-- is not locked, because busy handlers and senders would never leave it free.
--
-- A repair repeats the earlier migrations, which bring back some old objects. Those are dropped again.

-- A relay publishes only while its lease lasts, and cannot renew that while a migration runs. So wait until the
-- old leases have ended. Without that wait, an old relay goes on until then, and no other takes its lanes meanwhile.
DO $$
DECLARE
    statement_timeout interval := nullif(current_setting('statement_timeout')::interval, '0');
    lease_left interval := (SELECT max(r.lease_until) FROM sendoff.relay r WHERE r.version LIKE '0.1.%') - clock_timestamp();
BEGIN
    -- Earlier statements of this transaction may have locked a table that the application needs.
    IF EXISTS (SELECT FROM pg_catalog.pg_locks l
                WHERE l.pid = pg_backend_pid() AND l.locktype = 'relation'
                  AND l.mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')) THEN
        RETURN;
    END IF;

    -- With an older snapshot, the updates below would conflict with what the old workers write meanwhile.
    IF lease_left > '0' AND current_setting('transaction_isolation') = 'read committed' THEN
        PERFORM pg_sleep_for(least(lease_left, statement_timeout / 2, interval '1 minute'));
    END IF;
END $$;

CREATE OR REPLACE FUNCTION sendoff.outbox_refuse_old_program() RETURNS trigger
    LANGUAGE plpgsql
AS $$
BEGIN
    -- A restore may load the rows of old programs.
    IF pg_catalog.current_query() ~* '^[[:space:]]*COPY[[:space:]]' THEN
        RETURN NULL;
    END IF;
    RAISE 'the schema was migrated, so relays and workers need Sendoff 0.2.0 or later';
END
$$;

DROP TRIGGER IF EXISTS outbox_refuse_old_relay ON sendoff.relay;
DROP FUNCTION IF EXISTS sendoff.outbox_refuse_old_relay();
CREATE OR REPLACE TRIGGER outbox_refuse_old_program AFTER INSERT OR UPDATE ON sendoff.relay FOR EACH ROW
    WHEN (NEW.version LIKE '0.1.%') EXECUTE FUNCTION sendoff.outbox_refuse_old_program();

-- Only the id of an old worker ends like this. It can then neither renew its lease nor claim.
ALTER TABLE sendoff.outbox_worker ADD COLUMN IF NOT EXISTS version text;
CREATE OR REPLACE TRIGGER outbox_refuse_old_program AFTER INSERT OR UPDATE ON sendoff.outbox_worker FOR EACH ROW
    WHEN (NEW.id LIKE '%-worker') EXECUTE FUNCTION sendoff.outbox_refuse_old_program();
CREATE OR REPLACE TRIGGER outbox_refuse_old_program AFTER INSERT OR UPDATE OF claim ON sendoff.outbox_delivery FOR EACH ROW
    WHEN (NEW.claim IS NOT NULL AND NEW.worker LIKE '%-worker') EXECUTE FUNCTION sendoff.outbox_refuse_old_program();

-- Its claims get other tokens, so that its handlers cannot commit and it cannot store their results.
-- They end with its lease, as after a crash.
UPDATE sendoff.outbox_worker SET id = left(id, -7) || '/worker' WHERE id LIKE '%-worker';
UPDATE sendoff.outbox_delivery SET claim = claim + 1, worker = left(worker, -7) || '/worker'
 WHERE claim IS NOT NULL AND worker LIKE '%-worker';

-- A row-lock relay has no lease, but calls this function in every claim.
DO $$
BEGIN
    IF to_regproc('sendoff.outbox_has_unconverted_copies') IS NULL THEN
        ALTER FUNCTION sendoff.outbox_has_copies() RENAME TO outbox_has_unconverted_copies;
    END IF;
END $$;
DROP FUNCTION IF EXISTS sendoff.outbox_has_copies();
COMMENT ON FUNCTION sendoff.outbox_has_unconverted_copies() IS 'Whether a worker must still convert what 0.1.3 stored';

-- The items that stay are the subscribers of 0.1.3 whose waiting copies no worker has converted yet.
DELETE FROM sendoff.item
 WHERE tenant = '$sendoff.workers' OR tenant = '$sendoff.subscribers' AND (expires_at IS NOT NULL OR value LIKE '% ');

