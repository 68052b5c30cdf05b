-- A trigger replaces the outbox's CHECK constraints and generated column. PostgreSQL parses and plans
-- those again for every statement, while PL/pgSQL keeps its plans. No row is rewritten.
--
-- Setting search_path has a cost per call too, so this version's functions qualify every name
-- instead, including operators and types.

CREATE OR REPLACE FUNCTION sendoff.check_message() RETURNS trigger
    LANGUAGE plpgsql
AS $$
BEGIN
    -- Each expression is set up again in every transaction, so one short test passes the usual message.
    IF greatest(pg_catalog.octet_length(NEW.id), pg_catalog.octet_length(NEW.source),
                pg_catalog.octet_length(NEW.topic), pg_catalog.octet_length(NEW.key)) OPERATOR(pg_catalog.>) 255
       OR least(NEW.id, NEW.source, NEW.topic) OPERATOR(pg_catalog.=) ''
    THEN
        DECLARE
            allowed pg_catalog.int4range := '[1,255]';
            field   pg_catalog.text := CASE
                -- The NOT NULL constraints go first.
                WHEN NOT (NEW.id, NEW.source, NEW.topic, NEW.headers, NEW.body) IS NOT NULL THEN NULL
                WHEN NOT pg_catalog.octet_length(NEW.id) OPERATOR(pg_catalog.<@) allowed THEN 'id'
                WHEN pg_catalog.octet_length(NEW.key) OPERATOR(pg_catalog.>) 1024 THEN 'key'
                WHEN NOT pg_catalog.octet_length(NEW.source) OPERATOR(pg_catalog.<@) allowed THEN 'source'
                WHEN NOT pg_catalog.octet_length(NEW.topic) OPERATOR(pg_catalog.<@) allowed THEN 'topic' END;
        BEGIN
            IF field IS NOT NULL THEN
                RAISE 'new row for relation "outbox" violates check constraint "outbox_%_bytes"', field
                    USING ERRCODE = 'check_violation', SCHEMA = TG_TABLE_SCHEMA, TABLE = TG_TABLE_NAME,
                          COLUMN = field, CONSTRAINT = pg_catalog.format('outbox_%s_bytes', field),
                          HINT = 'The topic, source and id must have 1 to 255 bytes, and the key at most 1024.';
            END IF;
        END;
    END IF;
    NEW.lane := pg_catalog.get_byte(pg_catalog.decode(pg_catalog.md5(coalesce(NEW.key, NEW.id, '')), 'hex'), 3)
        OPERATOR(pg_catalog.&) 63;
    RETURN NEW;
END
$$;

-- It names only a qualified table and the trigger's own transition table.
CREATE OR REPLACE FUNCTION sendoff.record_keys() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
AS $$
BEGIN
    INSERT INTO sendoff.message_key (id, source, seq) SELECT s.id, s.source, s.seq FROM sent s;
    -- The result is ignored. Unlike NULL, a variable needs no expression.
    RETURN NEW;
END
$$;

-- A trigger needs no grant, but the doctor of an earlier release expects a relay to have it.
DO $$
DECLARE
    grantee regrole;
BEGIN
    FOR grantee IN
        SELECT a.grantee FROM pg_catalog.pg_proc p, aclexplode(p.proacl) AS a
         WHERE p.pronamespace = to_regnamespace('sendoff') AND p.proname = 'record_keys' AND a.grantee <> 0
    LOOP
        EXECUTE format('GRANT EXECUTE ON FUNCTION sendoff.check_message TO %s', grantee);
    END LOOP;
END $$;

-- Last, because senders wait from here until the commit.
ALTER TABLE sendoff.outbox
    ALTER COLUMN lane DROP EXPRESSION IF EXISTS,
    DROP CONSTRAINT IF EXISTS outbox_id_bytes,
    DROP CONSTRAINT IF EXISTS outbox_source_bytes,
    DROP CONSTRAINT IF EXISTS outbox_topic_bytes,
    DROP CONSTRAINT IF EXISTS outbox_key_bytes;

-- Triggers run in name order, and this one must see what an application's own have changed.
CREATE OR REPLACE TRIGGER zz_outbox_check BEFORE INSERT OR UPDATE OF id, source, topic, key, lane
    ON sendoff.outbox FOR EACH ROW EXECUTE FUNCTION sendoff.check_message();
-- Also with session_replication_role = replica, as in logical replication.
ALTER TABLE sendoff.outbox ENABLE ALWAYS TRIGGER zz_outbox_check;
