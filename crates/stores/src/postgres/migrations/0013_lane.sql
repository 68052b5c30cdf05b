-- A row that is inserted while triggers are disabled gets its lane when its transaction commits, so
-- that no relay sees it without one. Neither step can be a trigger: a partial index notices the row,
-- and a held cursor, which PostgreSQL runs at commit, sets the lane.

-- Does what check_message would have done.
CREATE OR REPLACE FUNCTION sendoff.lanes_assign() RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
BEGIN
    IF EXISTS (SELECT FROM sendoff.outbox WHERE lane IS NULL AND (
        greatest(octet_length(id), octet_length(source), octet_length(topic)) > 255
        OR least(id, source, topic) = '' OR octet_length(key) > 1024))
    THEN
        RAISE check_violation
            USING MESSAGE = 'a message''s topic, source and id must have 1 to 255 bytes, and its key at most 1024';
    END IF;
    UPDATE sendoff.outbox SET lane = get_byte(decode(md5(coalesce(key, id)), 'hex'), 3) & 63 WHERE lane IS NULL;
END
$$;

-- Opens this transaction's cursor, and closes the previous transaction's.
CREATE OR REPLACE FUNCTION sendoff.lanes_assign_at_commit() RETURNS void
    LANGUAGE plpgsql
AS $$
DECLARE
    outbox   oid  := to_regclass('sendoff.outbox');
    prefix   text := format('outbox_lanes_%s_', outbox);
    wanted   text := prefix || pg_current_xact_id_if_assigned();
    existing text := (SELECT c.name FROM pg_cursors c WHERE starts_with(c.name, prefix));
BEGIN
    IF existing = wanted THEN RETURN; END IF;
    -- REINDEX and VACUUM FULL also index dead rows, but do not take a writer's lock.
    PERFORM FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.relation = outbox AND l.mode = 'RowExclusiveLock';
    IF NOT FOUND THEN RETURN; END IF;
    IF existing IS NOT NULL THEN EXECUTE format('CLOSE %I', existing); END IF;
    EXECUTE format('DECLARE %I NO SCROLL CURSOR WITH HOLD FOR SELECT sendoff.lanes_assign()', wanted);
END
$$;

-- An index needs an immutable function, and such a function cannot declare a cursor itself.
CREATE OR REPLACE FUNCTION sendoff.lane_missing(seq bigint) RETURNS bigint
    LANGUAGE plpgsql IMMUTABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM sendoff.lanes_assign_at_commit();
    RETURN seq;
END
$$;

-- Existing senders get it without another `roles` command.
DO $$
DECLARE
    sender regrole;
BEGIN
    FOR sender IN
        SELECT DISTINCT a.grantee
          FROM pg_catalog.pg_class c JOIN pg_catalog.pg_attribute t ON t.attrelid = c.oid AND t.attname = 'topic',
               aclexplode(acldefault('r', c.relowner) || c.relacl || t.attacl) AS a
         WHERE c.oid = to_regclass('sendoff.outbox') AND a.privilege_type = 'INSERT' AND a.grantee <> 0
    LOOP
        EXECUTE format('GRANT EXECUTE ON FUNCTION sendoff.lane_missing(bigint) TO %s', sender);
    END LOOP;
END $$;

ALTER TABLE sendoff.outbox ALTER COLUMN lane DROP NOT NULL;
CREATE INDEX IF NOT EXISTS outbox_lane_missing ON sendoff.outbox (sendoff.lane_missing(seq)) WHERE lane IS NULL;
