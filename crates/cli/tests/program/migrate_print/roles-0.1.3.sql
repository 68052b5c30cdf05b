BEGIN;
DO $$ BEGIN
    IF to_regrole('"old_role"') IS NULL THEN CREATE ROLE "old_role" NOLOGIN; END IF;
END $$;
DO $$ DECLARE reads_wal boolean := EXISTS (SELECT FROM sendoff.wal_slot) AND EXISTS (
    SELECT FROM pg_catalog.pg_class c, aclexplode(c.relacl) AS a
     WHERE c.oid = to_regclass('sendoff.wal_slot') AND a.grantee = to_regrole('"old_role"')
       AND a.privilege_type = 'UPDATE');
BEGIN
    REVOKE ALL ON ALL TABLES IN SCHEMA sendoff FROM "old_role";
    IF reads_wal THEN
        GRANT INSERT ON sendoff.outbox TO "old_role";
        GRANT INSERT, UPDATE, DELETE ON sendoff.wal_slot, sendoff.emit_slot TO "old_role";
    END IF;
END $$;
REVOKE ALL ON ALL SEQUENCES IN SCHEMA sendoff FROM "old_role";
REVOKE ALL ON ALL FUNCTIONS IN SCHEMA sendoff FROM "old_role";
REVOKE ALL ON SCHEMA sendoff FROM "old_role";
DO $$ BEGIN
    IF to_regrole('"old_role"') IS NULL THEN CREATE ROLE "old_role" NOLOGIN; END IF;
END $$;
DO $$ DECLARE reads_wal boolean := EXISTS (SELECT FROM sendoff.wal_slot) AND EXISTS (
    SELECT FROM pg_catalog.pg_class c, aclexplode(c.relacl) AS a
     WHERE c.oid = to_regclass('sendoff.wal_slot') AND a.grantee = to_regrole('"old_role"')
       AND a.privilege_type = 'UPDATE');
BEGIN
    REVOKE ALL ON ALL TABLES IN SCHEMA sendoff FROM "old_role";
    IF reads_wal THEN
        GRANT INSERT ON sendoff.outbox TO "old_role";
        GRANT INSERT, UPDATE, DELETE ON sendoff.wal_slot, sendoff.emit_slot TO "old_role";
    END IF;
END $$;
REVOKE ALL ON ALL SEQUENCES IN SCHEMA sendoff FROM "old_role";
REVOKE ALL ON ALL FUNCTIONS IN SCHEMA sendoff FROM "old_role";
REVOKE ALL ON SCHEMA sendoff FROM "old_role";
GRANT USAGE ON SCHEMA sendoff TO "old_role";
GRANT INSERT (id, source, topic, key, headers, body, due_at) ON sendoff.outbox TO "old_role";
GRANT EXECUTE ON FUNCTION sendoff.send, sendoff.send_json, sendoff.send_text, sendoff.cancel
    TO "old_role";
GRANT USAGE ON SCHEMA sendoff TO "old_role";
DO $$ DECLARE t regclass; BEGIN
    FOR t IN SELECT c.oid FROM pg_catalog.pg_class c
              WHERE c.relnamespace = to_regnamespace('sendoff') AND c.relkind IN ('r', 'p')
                AND c.relname <> 'item'
    LOOP EXECUTE format('GRANT SELECT ON %s TO "old_role"', t); END LOOP;
END $$;
GRANT SELECT ON ALL SEQUENCES IN SCHEMA sendoff TO "old_role";
GRANT INSERT, UPDATE, DELETE ON sendoff.relay, sendoff.tally, sendoff.failure TO "old_role";
GRANT UPDATE ON sendoff.lane, sendoff.total TO "old_role";
GRANT DELETE ON sendoff.outbox, sendoff.message_key, sendoff.resent, sendoff.inbox,
    sendoff.inbox_claim TO "old_role";
GRANT INSERT ON sendoff.kept TO "old_role";
GRANT UPDATE (held, holds, parked, attempts, retry_at, quarantined_at, quarantine_reason, last_error)
    ON sendoff.outbox TO "old_role";
GRANT UPDATE (kept_at) ON sendoff.message_key TO "old_role";
DO $$ DECLARE f regprocedure; BEGIN
    FOR f IN SELECT p.oid FROM pg_catalog.pg_proc p
              WHERE p.pronamespace = to_regnamespace('sendoff') AND p.proname NOT IN ('send', 'send_json', 'send_text', 'cancel', 'emit', 'emit_bytes', 'resend',
    'barrier_create', 'barrier_insert', 'barrier_grow', 'barrier_seal', 'barrier_cancel', 'barrier_reopen')
    LOOP EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO "old_role"', f); END LOOP;
END $$;
COMMIT;
