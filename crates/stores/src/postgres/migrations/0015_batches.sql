
-- The latest failure of a member's message that may run again, whether or not the barrier counts it.
ALTER TABLE sendoff.barrier_member ADD COLUMN IF NOT EXISTS last_failure text;

-- How a member's message last ended, or null if the member has succeeded or already has that outcome.
CREATE OR REPLACE FUNCTION sendoff.barrier_late(id text, member bytea, tenant text DEFAULT '') RETURNS jsonb
    LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
BEGIN
    RETURN (
        SELECT CASE WHEN m.ok IS NOT TRUE THEN nullif(coalesce(m.final_outcome, m.last_failure), m.outcome)::jsonb END
          FROM sendoff.barrier_member m
         WHERE m.barrier = (SELECT b.no FROM sendoff.barrier b WHERE b.tenant = coalesce($3, '') AND b.id = $1 AND NOT b.gone)
           AND m.name = $2);
END
$$;

-- Keeps children for as long as their parents.
CREATE OR REPLACE FUNCTION sendoff.barrier_expire_with_parent(p_nos bigint[]) RETURNS void
    LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
    UPDATE sendoff.barrier b
       SET expires_at = greatest(b.expires_at, (
               SELECT p.expires_at FROM sendoff.barrier p WHERE p.tenant = b.tenant AND p.id = b.parent_id AND NOT p.gone))
     WHERE b.no = ANY ($1)
$$;

-- Applies a batch's command. Unlike an acknowledgement, a report can repair a failure, and is kept even if the barrier has ended.
CREATE OR REPLACE FUNCTION sendoff.barrier_apply(p_topic text, p_id text, p_body text) RETURNS text
    LANGUAGE plpgsql VOLATILE SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s' SET jit = off
    SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
    SET enable_hashjoin = off SET enable_mergejoin = off
AS $$
DECLARE
    l_error   text := p_body::json ->> 'error';
    l_all     text[] := ARRAY(SELECT DISTINCT json_array_elements_text(p_body::json -> 'members') COLLATE "C");
    -- A message that has given its name to a child leaves the success to it.
    l_ids     text[] := ARRAY(SELECT u.id FROM unnest(l_all) AS u (id) WHERE p_topic NOT LIKE '%.report' OR l_error IS NOT NULL
        OR p_id IS DISTINCT FROM (SELECT b.parent_id FROM sendoff.barrier b WHERE b.tenant = '' AND b.id = u.id AND NOT b.gone));
    l_names   bytea[] := ARRAY(SELECT convert_to(unnest(l_ids), 'UTF8'));
    l_outcome text := sendoff.barrier_outcome(l_error IS NULL, l_error, NULL);
    l_oks     boolean[] := array_fill(l_error IS NULL, ARRAY[cardinality(l_ids)]);
    l_encoded text[];
    -- The messages are gone, as in `BatchCommand::is_final` of the Rust crates.
    l_final   boolean := l_error IS NULL OR l_error IN ('discarded', 'cancelled', 'duplicate');
    l_repairs bytea[];
    l_missing boolean;
    l_answer  json;
    h         sendoff.barrier;
    child     sendoff.barrier;
BEGIN
    IF p_topic LIKE '%.abort' THEN
        -- Any sender can write this command, so it only strengthens a cancellation.
        UPDATE sendoff.barrier b SET cancellation = 'abort'
         WHERE b.tenant = '' AND b.id = p_id AND NOT b.gone AND b.cancellation IS NOT NULL;
        RETURN '{}';
    ELSIF p_topic LIKE '%.report' THEN
        -- Members whose messages have succeeded after a quarantine become pending again, unless the batch is decided.
        -- That comes first, because the same report may resolve the last pending member.
        SELECT b.* INTO h FROM sendoff.barrier b WHERE b.tenant = '' AND b.id = p_id AND NOT b.gone;
        l_repairs := ARRAY(
            SELECT convert_to(u.id, 'UTF8') FROM unnest(l_all) AS u (id)
             WHERE l_error IS NULL AND h.state = 'open' AND (
                 SELECT NOT m.ok AND m.channel = 'worker' AND m.final_outcome IS NULL FROM sendoff.barrier_member m
                  WHERE m.barrier = h.no AND m.name = convert_to(u.id, 'UTF8')));
        IF cardinality(l_repairs) > 0 THEN
            h := sendoff.barrier_lock('', p_id);
            IF h.state = 'open' AND sendoff.barrier_takes_none(h) IS NULL
               AND NOT (h.first_failure AND h.sealed AND sendoff.barrier_has_failed(h.no, h.opened_at)) THEN
                -- In a quorum, each further pending member needs a watch. An excess does no harm.
                UPDATE sendoff.barrier_member m SET resolved_at = NULL, ok = NULL, outcome = NULL, channel = '', watched = true
                 WHERE m.barrier = h.no AND m.name = ANY (l_repairs) AND NOT m.ok;
                -- A child that has such a member's name may have ended already.
                PERFORM sendoff.barrier_ascend('', convert_from(u.name, 'UTF8'))
                   FROM unnest(l_repairs) AS u (name) WHERE u.name <> ALL (l_names);
            END IF;
        END IF;

        l_encoded := ARRAY(
            SELECT coalesce((
                SELECT CASE WHEN j IS NULL OR octet_length(o) > 8192 OR sendoff.barrier_json_problem(j) IS NOT NULL
                            THEN sendoff.barrier_outcome(true, '(result omitted)', NULL) ELSE o END
                  FROM sendoff.barrier_result r, sendoff.barrier_jsonb(r.result) AS j, sendoff.barrier_outcome(true, NULL, j) AS o
                 WHERE l_error IS NULL AND r.barrier = p_id AND r.name = u.id ORDER BY r.subscriber LIMIT 1), l_outcome)
              FROM unnest(l_ids) AS u (id));
        l_answer := sendoff.barrier_resolve('', p_id, l_names, l_oks, l_encoded, 'worker', false, NULL);

        IF l_answer ->> 'refused' = 'cancelled'
           OR l_answer -> 'refused' IS NULL AND (l_error IS NOT NULL OR l_answer -> 'rows' IS NOT NULL) THEN
            -- The lock keeps a reopening out.
            SELECT b.* INTO h FROM sendoff.barrier b WHERE b.tenant = '' AND b.id = p_id AND NOT b.gone FOR SHARE;
            UPDATE sendoff.barrier_member m
               SET final_outcome = CASE WHEN l_final THEN u.outcome END, last_failure = CASE WHEN NOT l_final THEN u.outcome END
              FROM unnest(l_names, l_encoded) AS u (name, outcome)
             WHERE m.barrier = h.no AND m.name = ANY (ARRAY[u.name]) AND NOT coalesce(m.ok, false) AND m.final_outcome IS NULL;
            -- The barrier may have been reopened since it refused these outcomes.
            IF FOUND AND l_final AND h.state = 'open' AND h.epoch > 1 THEN
                l_answer := sendoff.barrier_resolve('', p_id, l_names, l_oks, l_encoded, 'worker', false, NULL);
            END IF;
        END IF;

        PERFORM sendoff.barrier_record_refusal('', p_id, r ->> 1, l_names[(r ->> 0)::integer], l_error IS NULL, 'worker')
           FROM json_array_elements(l_answer -> 'rows') AS r WHERE r ->> 1 <> 'duplicate' LIMIT 3;
        -- A quarantined delivery may yet succeed.
        DELETE FROM sendoff.barrier_result r USING unnest(l_all) AS u (id)
         WHERE l_final AND r.barrier = p_id AND r.name = ANY (ARRAY[u.id])
           AND (SELECT 1 FROM sendoff.outbox_delivery d WHERE d.id = r.name AND d.give_up IS NULL LIMIT 1) IS NULL;
        RETURN json_build_object('refused', l_answer -> 'refused', 'detail', l_answer -> 'detail');
    ELSIF p_topic LIKE '%.nest' THEN
        child := sendoff.barrier_lock('', l_ids[1]);
        IF child.no IS NULL OR (child.parent_id, child.parent_member) <> (p_id, l_names[1]) THEN
            RETURN sendoff.barrier_refusal('invalid', 'the child does not exist, or has another parent');
        END IF;
    END IF;
    h := sendoff.barrier_lock('', p_id);
    l_answer := sendoff.barrier_extend(h, l_names, NULL);

    -- Members still run after an early end, and a failed one can be requeued. What they add is listed,
    -- so that a cancellation stops it and a reopening waits for it.
    IF l_answer ->> 'refused' IN ('conflict', 'cancelled') AND h.total + cardinality(l_names) <= 1000000
       AND (coalesce(h.reason, '') NOT IN ('all', 'unmet') OR EXISTS (
           SELECT FROM sendoff.barrier_member m
            WHERE m.barrier = h.no AND m.resolved_at IS NOT NULL AND m.ok IS NOT TRUE AND NOT m.missing)) THEN
        l_missing := coalesce(h.reason, '') IN ('deadline', 'first_failure');
        WITH added AS (
            INSERT INTO sendoff.barrier_member (barrier, name, place, missing, resolved_at)
            SELECT h.no, u.name, (random() * 2147483646)::integer, l_missing, CASE WHEN l_missing THEN clock_timestamp() END
              FROM unnest(l_names) AS u (name) ON CONFLICT (barrier, name) DO NOTHING RETURNING 1)
        UPDATE sendoff.barrier b SET total = b.total + (SELECT count(*) FROM added) WHERE b.no = h.no;
        l_answer := '{}';
    END IF;
    IF child.no IS NOT NULL AND l_answer -> 'refused' IS NULL THEN
        UPDATE sendoff.barrier b SET parent_id = p_id, parent_member = l_names[1], expires_at = h.expires_at WHERE b.no = child.no;
        PERFORM sendoff.barrier_ascend('', child.id);
    END IF;
    RETURN l_answer;
END
$$;

-- Existing roles get each new function if they have its nearest older one.
DO $$
DECLARE
    g record;
BEGIN
    FOR g IN
        SELECT p.proname, a.grantee::regrole AS grantee FROM pg_catalog.pg_proc p, aclexplode(p.proacl) AS a
         WHERE p.pronamespace = to_regnamespace('sendoff') AND a.grantee <> 0
           AND p.proname IN ('barrier_renew', 'barrier_results', 'barrier_page')
    LOOP
        EXECUTE format(CASE g.proname
            WHEN 'barrier_renew' THEN 'GRANT EXECUTE ON FUNCTION sendoff.barrier_expire_with_parent TO %s'
            ELSE 'GRANT EXECUTE ON FUNCTION sendoff.barrier_late TO %s' END, g.grantee);
    END LOOP;
END $$;
