-- The emit functions, which send a message through the WAL alone.

-- The replication slot that receives emitted messages: at most one row. wal_slot changes too often
-- to be read for every message.
--
-- Any role may write a logical message, so the relay accepts only those with this secret prefix.
CREATE TABLE IF NOT EXISTS sendoff.emit_slot (
    name   text    COLLATE "C" PRIMARY KEY REFERENCES sendoff.wal_slot ON DELETE CASCADE,
    prefix text    NOT NULL DEFAULT 'emit-sendoff-' || gen_random_uuid(),
    one    boolean NOT NULL DEFAULT true UNIQUE CHECK (one)
);

-- Relays, operators and backups get the privileges that they have on wal_slot.
DO $$
DECLARE
    g record;
BEGIN
    FOR g IN
        SELECT a.grantee::regrole AS grantee, a.privilege_type
          FROM pg_catalog.pg_class c, aclexplode(c.relacl) AS a
         WHERE c.oid = to_regclass('sendoff.wal_slot') AND a.grantee <> 0
           AND a.privilege_type IN ('SELECT', 'INSERT', 'UPDATE', 'DELETE')
    LOOP
        EXECUTE format('GRANT %s ON sendoff.emit_slot TO %s', g.privilege_type, g.grantee);
    END LOOP;
END $$;

-- Refuses what the outbox's constraints refuse, with the same SQLSTATEs.
CREATE OR REPLACE FUNCTION sendoff.emit_bytes(
    topic   text,
    key     text        DEFAULT NULL,
    body    bytea       DEFAULT '',
    headers jsonb       DEFAULT '{}',
    source  text        DEFAULT 'sql',
    id      text        DEFAULT gen_random_uuid()::text,
    due_at  timestamptz DEFAULT NULL
) RETURNS text
    LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    secret text;
    lsn    pg_lsn;
BEGIN
    IF num_nulls(topic, body, headers, source, id) > 0 THEN
        RAISE not_null_violation USING MESSAGE = 'topic, body, headers, source and id must not be null';
    ELSIF jsonb_typeof(headers) <> 'object' THEN
        RAISE invalid_parameter_value USING MESSAGE = 'headers must be a JSON object';
    ELSIF '' IN (topic, source, id) OR octet_length(key) > 1024
          OR greatest(octet_length(topic), octet_length(source), octet_length(id)) > 255 THEN
        RAISE check_violation
            USING MESSAGE = 'topic, source and id must have 1 to 255 bytes, and key at most 1024';
    ELSIF due_at IS NOT NULL THEN
        RAISE invalid_parameter_value
            USING MESSAGE = 'an emitted message cannot have a due time', HINT = 'Use a send function.';
    END IF;
    -- Dropping the slot waits for this transaction.
    LOCK TABLE sendoff.emit_slot IN ROW SHARE MODE;
    -- A logical slot implies wal_level = logical. A restored copy of this database has the row, but
    -- not the slot. Subqueries start faster than joins.
    SELECT e.prefix INTO secret FROM sendoff.emit_slot e
     WHERE (SELECT s.datoid FROM pg_get_replication_slots() s
             WHERE s.slot_name = e.name AND s.confirmed_flush_lsn IS NOT NULL AND s.wal_status <> 'lost')
         = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database())
     LIMIT 1;
    IF NOT FOUND THEN
        RAISE object_not_in_prerequisite_state
            USING MESSAGE = 'no replication slot would receive the message',
                  HINT = 'The command "wal init", run without a layout, sets one up or says what is wrong.';
    END IF;
    lsn := pg_logical_emit_message(true, secret, convert_to(
        json_build_object('topic', topic, 'key', key, 'id', id, 'source', source, 'headers', headers)::text
            || chr(10), 'UTF8') || body);
    RETURN id;
END
$$;

-- Emits a JSON value, as send_json sends it. The planner inlines this function.
CREATE OR REPLACE FUNCTION sendoff.emit(
    topic   text,
    key     text        DEFAULT NULL,
    body    jsonb       DEFAULT '{}',
    headers jsonb       DEFAULT '{}',
    source  text        DEFAULT 'sql',
    id      text        DEFAULT gen_random_uuid()::text,
    due_at  timestamptz DEFAULT NULL
) RETURNS text
    LANGUAGE sql VOLATILE
RETURN sendoff.emit_bytes(topic, key, convert_to(body::text, 'UTF8'),
    CASE WHEN jsonb_typeof(headers) <> 'object'
           OR headers @? 'strict $.keyvalue() ? (@.key like_regex "^content-type$" flag "i" && @.value.type() != "null")'
         THEN headers ELSE headers || '{"content-type": "application/json"}' END,
    source, id, due_at);

REVOKE ALL ON FUNCTION sendoff.emit, sendoff.emit_bytes FROM PUBLIC;
