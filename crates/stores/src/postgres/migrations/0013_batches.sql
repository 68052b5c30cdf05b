
-- Batches: barriers whose members are messages. The relay changes them by applying commands from the outbox, so
-- handlers take no locks on them.

-- The results of a batch's handlers, until their members are resolved.
CREATE TABLE IF NOT EXISTS sendoff.barrier_result (
    barrier    text COLLATE "C" NOT NULL,
    name       text COLLATE "C" NOT NULL,
    subscriber text COLLATE "C" NOT NULL,
    result     text NOT NULL,
    PRIMARY KEY (barrier, name, subscriber)
) WITH (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_threshold = 10000, vacuum_truncate = false);

-- Adds members to a locked barrier, even if it is sealed.
CREATE OR REPLACE FUNCTION sendoff.barrier_extend(h sendoff.barrier, p_names bytea[], p_groups text[]) RETURNS text
    LANGUAGE plpgsql VOLATILE
AS $$
DECLARE
    g       record;
    l_added bigint;
    l_group text;
    l_none  text := sendoff.barrier_takes_none(h);
BEGIN
    IF l_none IS NOT NULL THEN
        RETURN l_none;
    ELSIF h.state <> 'open' THEN
        RETURN sendoff.barrier_refusal('conflict', 'the barrier is ' || h.state || ': it does not grow any more');
    END IF;
    SELECT coalesce(u.grp, '') INTO l_group FROM unnest(p_names, p_groups) AS u(name, grp)
     WHERE NOT h.policy -> 'groups' ? coalesce(u.grp, '') LIMIT 1;
    IF FOUND THEN
        RETURN sendoff.barrier_refusal('invalid', 'the policy says nothing about '
            || CASE l_group WHEN '' THEN 'the group without a name' ELSE 'the group ' || l_group END);
    END IF;
    SELECT count(*) INTO l_added FROM unnest(p_names) AS u(name)
     WHERE NOT EXISTS (SELECT FROM sendoff.barrier_member m WHERE m.barrier = h.no AND m.name = u.name);
    IF h.total + l_added > 1000000 THEN
        RETURN sendoff.barrier_refusal('too_large', 'it would have ' || h.total + l_added
            || ' members, the limit is 1000000');
    END IF;
    -- In a quorum, each new member needs one more watch. Any excess is removed later.
    INSERT INTO sendoff.barrier_member (barrier, name, grp, place, watched)
    SELECT h.no, u.name, coalesce(u.grp, ''), (random() * 2147483646)::integer,
           h.policy -> 'groups' -> coalesce(u.grp, '') ->> 'wanted' <> 'all'
      FROM unnest(p_names, p_groups) AS u(name, grp)
        ON CONFLICT (barrier, name) DO NOTHING;
    UPDATE sendoff.barrier b SET total = b.total + l_added WHERE b.no = h.no;
    -- A group without pending members had no watch.
    FOR g IN SELECT DISTINCT coalesce(u.grp, '') AS grp FROM unnest(p_names, p_groups) AS u(name, grp)
              ORDER BY 1
    LOOP
        IF NOT EXISTS (SELECT FROM sendoff.barrier_member m WHERE m.barrier = h.no AND m.grp = g.grp
                          AND m.watched AND m.resolved_at IS NULL) THEN
            IF sendoff.barrier_hand_on(h.no, g.grp, 1, false) = 0 THEN
                PERFORM sendoff.barrier_hand_on(h.no, g.grp, 1, true);
            END IF;
        END IF;
    END LOOP;
    RETURN sendoff.barrier_changed(h.no, l_added);
END
$$;

-- As in version 2, but a sealed barrier is refused without a lock.
CREATE OR REPLACE FUNCTION sendoff.barrier_grow(
    p_tenant text, p_id text, p_names bytea[], p_groups text[]
) RETURNS text
    LANGUAGE plpgsql VOLATILE SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s' SET jit = off
    SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
    SET enable_hashjoin = off SET enable_mergejoin = off
AS $$
DECLARE
    h sendoff.barrier;
BEGIN
    SELECT b.* INTO h FROM sendoff.barrier b WHERE b.tenant = p_tenant AND b.id = p_id AND NOT b.gone;
    IF sendoff.barrier_takes_none(h) IS NOT NULL OR cardinality(p_names) = 0 THEN
        RETURN coalesce(sendoff.barrier_takes_none(h), sendoff.barrier_changed(h.no, 0));
    ELSIF NOT h.sealed THEN
        h := sendoff.barrier_lock(p_tenant, p_id);
    END IF;
    IF h.sealed AND h.state = 'open' THEN
        RETURN sendoff.barrier_refusal('conflict', 'the list is sealed: it does not grow any more');
    END IF;
    RETURN sendoff.barrier_extend(h, p_names, p_groups);
END
$$;

-- Sends the command that resolves members whose messages have ended.
CREATE OR REPLACE FUNCTION sendoff.barrier_report(p_id text, p_body text) RETURNS void
    LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    INSERT INTO sendoff.outbox (id, source, topic, key, body)
    VALUES (gen_random_uuid(), 'sendoff.barrier', '$sendoff.barrier.report', 'barrier:' || p_id, convert_to(p_body, 'UTF8'));
END
$$;

-- As before, but a member of a batch fails.
CREATE OR REPLACE FUNCTION sendoff.cancel(id text, source text DEFAULT 'sql') RETURNS boolean
    LANGUAGE plpgsql VOLATILE SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
DECLARE
    locked bigint;
    batch  text;
BEGIN
    SELECT o.seq INTO locked FROM sendoff.outbox o
     WHERE o.seq = (SELECT m.seq FROM sendoff.message_key m WHERE m.id = $1 AND m.source = $2)
       AND o.id = $1 AND o.source = $2
       AND o.due_at > clock_timestamp() AND left(o.topic, 9) <> '$sendoff.'
       FOR UPDATE OF o;
    DELETE FROM sendoff.outbox o WHERE o.seq = locked AND o.due_at > clock_timestamp()
    RETURNING o.headers ->> 'sendoff-batch' INTO batch;
    IF octet_length(batch) BETWEEN 1 AND 255 THEN
        PERFORM sendoff.barrier_report(batch, json_build_object('error', 'cancelled', 'members', ARRAY[$1])::text);
    END IF;
    RETURN FOUND;
END
$$;

-- Acknowledges a barrier to its parent if it has ended, with the outcome of `InternalTask::outcome` in the Rust crates.
CREATE OR REPLACE FUNCTION sendoff.barrier_ascend(p_tenant text, p_id text) RETURNS text
    LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT sendoff.barrier_resolve_one($1, b.parent_id, b.parent_member, ok, sendoff.barrier_outcome(ok,
               CASE WHEN NOT ok THEN 'ended by ' || b.reason || '; ' || counts WHEN c.failed + c.missing > 0 THEN counts END,
               jsonb_build_object('reason', b.reason, 'failed', c.failed, 'missing', c.missing)), 'barrier', NULL)
      FROM sendoff.barrier b,
           LATERAL (SELECT count(*) FILTER (WHERE NOT m.ok) AS failed, count(*) FILTER (WHERE m.missing) AS missing
                      FROM sendoff.barrier_member m
                     WHERE m.barrier = b.no AND m.resolved_at IS NOT NULL AND m.ok IS NOT TRUE) AS c,
           LATERAL (SELECT b.reason IN ('all', 'policy'), format('%s %s failed, %s %s missing',
               c.failed, CASE c.failed WHEN 1 THEN 'member' ELSE 'members' END,
               c.missing, CASE c.missing WHEN 1 THEN 'is' ELSE 'are' END)) AS o (ok, counts)
     WHERE b.tenant = $1 AND b.id = $2 AND NOT b.gone AND b.parent_id IS NOT NULL AND b.completed_at IS NOT NULL
$$;

-- Applies a batch's command, for the relay and for the clients' `drain`. Returns JSON, with `refused` for a refusal.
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
    l_answer  json;
    h         sendoff.barrier;
    child     sendoff.barrier;
BEGIN
    IF p_topic LIKE '%.report' THEN
        l_answer := sendoff.barrier_resolve('', p_id, l_names, array_fill(l_error IS NULL, ARRAY[cardinality(l_ids)]), ARRAY(
            SELECT coalesce((
                SELECT CASE WHEN j IS NULL OR octet_length(o) > 8192 OR sendoff.barrier_json_problem(j) IS NOT NULL
                            THEN sendoff.barrier_outcome(true, '(result omitted)', NULL) ELSE o END
                  FROM sendoff.barrier_result r, sendoff.barrier_jsonb(r.result) AS j, sendoff.barrier_outcome(true, NULL, j) AS o
                 WHERE l_error IS NULL AND r.barrier = p_id AND r.name = u.id ORDER BY r.subscriber LIMIT 1), l_outcome)
              FROM unnest(l_ids) AS u (id)), 'worker', false, NULL);
        PERFORM sendoff.barrier_record_refusal('', p_id, r ->> 1, l_names[(r ->> 0)::integer], l_error IS NULL, 'worker')
           FROM json_array_elements(l_answer -> 'rows') AS r WHERE r ->> 1 <> 'duplicate' LIMIT 3;
        -- A quarantined delivery may yet succeed, once the barrier is reopened.
        DELETE FROM sendoff.barrier_result r USING unnest(l_all) AS u (id)
         WHERE r.barrier = p_id AND r.name = ANY (ARRAY[u.id])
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
    -- The child of a cancelled barrier is linked too, so that its members are skipped.
    IF child.no IS NOT NULL AND coalesce(l_answer ->> 'refused', 'cancelled') = 'cancelled' THEN
        UPDATE sendoff.barrier b SET parent_id = p_id, parent_member = l_names[1], expires_at = h.expires_at WHERE b.no = child.no;
        PERFORM sendoff.barrier_ascend('', child.id);
    END IF;
    RETURN l_answer;
END
$$;

-- As for the deliveries.
DO $$
DECLARE
    g record;
BEGIN
    FOR g IN
        SELECT c.relname, a.grantee::regrole AS grantee FROM pg_catalog.pg_class c, aclexplode(c.relacl) AS a
         WHERE c.relnamespace = to_regnamespace('sendoff') AND a.grantee <> 0
           AND (c.relname, a.privilege_type) IN (('inbox', 'INSERT'), ('pause', 'SELECT'), ('pause', 'INSERT'), ('tally', 'INSERT'))
    LOOP
        EXECUTE format('GRANT %s ON sendoff.barrier_result TO %s', CASE g.relname WHEN 'inbox' THEN 'INSERT' ELSE 'SELECT' END, g.grantee);
        -- Not for a role that only reads.
        IF g.relname <> 'inbox' AND has_table_privilege(g.grantee, to_regclass('sendoff.outbox'), 'DELETE') THEN
            EXECUTE format('GRANT EXECUTE ON FUNCTION sendoff.barrier_wait_longer, sendoff.barrier_extend, sendoff.barrier_report,
                sendoff.barrier_ascend, sendoff.barrier_apply TO %s', g.grantee);
        END IF;
    END LOOP;
END $$;
