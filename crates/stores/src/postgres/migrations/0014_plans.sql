-- Keeps the cost of barriers independent of the statistics.
--
-- After a table was analyzed while empty, the planner expects a scan of a whole partial index to cost
-- nothing. It may then scan any index whose predicate follows from a statement's conditions.

-- The second condition is always true. Only the sweep states it, so a lookup by id cannot use this index.
DROP INDEX IF EXISTS sendoff.barrier_expiry;
CREATE INDEX IF NOT EXISTS barrier_expiry ON sendoff.barrier (expires_at) WHERE NOT gone AND expires_at > '-infinity';

-- As in version 2, but it reads the clock once. An index scan cannot stop at clock_timestamp(), so the
-- sweep read every barrier.
CREATE OR REPLACE FUNCTION sendoff.barrier_sweep(p_rows integer) RETURNS bigint
    LANGUAGE plpgsql VOLATILE SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET jit = off
    SET enable_seqscan = off SET enable_bitmapscan = off SET enable_hashjoin = off
    SET enable_mergejoin = off SET enable_sort = off
AS $$
DECLARE
    l_now  timestamptz := clock_timestamp();
    l_no   bigint;
    l_rows bigint;
    l_sum  bigint := 0;
BEGIN
    WITH over AS MATERIALIZED (
        SELECT b.no FROM sendoff.barrier b
         WHERE NOT b.gone AND b.expires_at > '-infinity' AND b.expires_at <= l_now
           AND sendoff.barrier_has_left(b.continuation)
         ORDER BY b.expires_at LIMIT 100 FOR UPDATE SKIP LOCKED)
    UPDATE sendoff.barrier b SET gone = true, version = b.version + 1
     WHERE b.no = ANY (ARRAY(SELECT o.no FROM over o));
    FOR l_no IN SELECT b.no FROM sendoff.barrier b WHERE b.gone ORDER BY b.no LIMIT 100
                   FOR UPDATE SKIP LOCKED
    LOOP
        WITH part AS MATERIALIZED (
            SELECT m.barrier, m.name FROM sendoff.barrier_member m WHERE m.barrier = l_no
             ORDER BY m.name LIMIT p_rows - l_sum FOR UPDATE SKIP LOCKED)
        DELETE FROM sendoff.barrier_member m USING part s WHERE m.barrier = ANY (ARRAY[s.barrier]) AND m.name = ANY (ARRAY[s.name]);
        GET DIAGNOSTICS l_rows = ROW_COUNT;
        l_sum := l_sum + l_rows;
        EXIT WHEN l_sum >= p_rows;
        IF NOT EXISTS (SELECT FROM sendoff.barrier_member m WHERE m.barrier = l_no) THEN
            DELETE FROM sendoff.barrier_evidence e WHERE e.barrier = l_no;
            DELETE FROM sendoff.barrier b WHERE b.no = l_no;
        END IF;
    END LOOP;
    RETURN l_sum;
END
$$;

-- As in version 13, but it finds the barrier first. A join could start with a scan of all members.
-- IS NOT DISTINCT FROM keeps the planner from scanning barrier_open.
CREATE OR REPLACE FUNCTION sendoff.barrier_resolve_one(
    p_tenant text, p_id text, p_name bytea, p_ok boolean, p_outcome text, p_channel text,
    p_epoch integer
) RETURNS text
    LANGUAGE plpgsql VOLATILE SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s' SET enable_seqscan = off
AS $$
BEGIN
    PERFORM sendoff.barrier_wait_longer();
    UPDATE sendoff.barrier_member m
       SET resolved_at = clock_timestamp(), ok = p_ok, outcome = p_outcome, channel = p_channel
     WHERE m.barrier = (
               SELECT b.no FROM sendoff.barrier b
                WHERE b.tenant = p_tenant AND b.id = p_id AND NOT b.gone
                  AND b.state IS NOT DISTINCT FROM 'open' AND b.plain
                  AND clock_timestamp() < b.expires_at - interval '1 hour'
                  AND (p_epoch IS NULL OR p_epoch = b.epoch)
                  AND NOT b.first_failure)
       AND m.name = p_name AND NOT m.watched
       AND coalesce(m.resolved_at, 'infinity') = 'infinity';
    IF FOUND THEN
        RETURN '{}';
    END IF;
    RETURN sendoff.barrier_resolve(p_tenant, p_id, ARRAY[p_name], ARRAY[p_ok], ARRAY[p_outcome],
                                   p_channel, false, p_epoch);
END
$$;

-- barrier_resolve must not scan barrier_open either. The function is otherwise unchanged.
DO $$
BEGIN
    EXECUTE (SELECT replace(pg_get_functiondef(p.oid), 'NOT b.gone AND b.state =',
                            'NOT b.gone AND b.state IS NOT DISTINCT FROM')
               FROM pg_catalog.pg_proc p
              WHERE p.pronamespace = to_regnamespace('sendoff') AND p.proname = 'barrier_resolve');
END
$$;
