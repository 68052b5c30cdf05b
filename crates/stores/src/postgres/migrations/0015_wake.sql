-- Runs while a sender commits. Commits that notify wait for each other, so the advisory lock lets only one do that.
-- A notification would fail a prepared transaction, and could fail a commit that has a lock timeout or finds the queue full.
CREATE OR REPLACE FUNCTION sendoff.outbox_wake() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
    ignored boolean;
BEGIN
    IF current_setting('max_prepared_transactions') = '0' AND current_setting('lock_timeout') = '0'
       AND pg_try_advisory_xact_lock(7236834120711234199) AND pg_notification_queue_usage() < 0.01 THEN
        -- Unlike PERFORM, an assignment starts no query.
        ignored := pg_notify(TG_TABLE_SCHEMA || '_outbox', 'sent') IS NULL;
    END IF;
    RETURN NEW;
END $$;

-- The trigger is the setting, so that it costs nothing while it is off. It is deferred, because a slow
-- transaction would otherwise hold the advisory lock and keep all others from notifying.
CREATE OR REPLACE FUNCTION sendoff.wake_on_send(enabled boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '500ms' AS $$
DECLARE
    is_on boolean := EXISTS (SELECT FROM pg_trigger t WHERE t.tgrelid = to_regclass('sendoff.outbox') AND t.tgname = 'outbox_wake');
BEGIN
    IF enabled AND current_setting('max_prepared_transactions') <> '0' THEN
        RAISE WARNING 'sends will wake no relay while max_prepared_transactions is above 0';
    END IF;

    IF enabled AND NOT is_on THEN
        CREATE CONSTRAINT TRIGGER outbox_wake AFTER INSERT ON sendoff.outbox INITIALLY DEFERRED
            FOR EACH ROW EXECUTE FUNCTION sendoff.outbox_wake();
    ELSIF is_on AND NOT enabled THEN
        DROP TRIGGER IF EXISTS outbox_wake ON sendoff.outbox;
    END IF;
EXCEPTION
    -- Several replicas may turn it on at once.
    WHEN duplicate_object THEN NULL;
END $$;
