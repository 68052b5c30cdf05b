
-- skip or abort, once a batch is cancelled. A batch that had ended before keeps its state.
ALTER TABLE sendoff.barrier ADD COLUMN IF NOT EXISTS cancellation text;
-- JSON: the topics that its deadline waits for.
ALTER TABLE sendoff.barrier ADD COLUMN IF NOT EXISTS answered_by text;
-- How a member's message ended, unless that resolved the member as a success. A reopening applies it.
ALTER TABLE sendoff.barrier_member ADD COLUMN IF NOT EXISTS final_outcome text;

-- A member's name as a message's id, or null if it is not text.
CREATE OR REPLACE FUNCTION sendoff.barrier_name_text(p_name bytea) RETURNS text
    LANGUAGE plpgsql STABLE
AS $$
BEGIN
    -- ASCII needs no subtransaction.
    IF octet_length(encode(p_name, 'escape')) = octet_length(p_name) THEN
        RETURN encode(p_name, 'escape');
    END IF;
    BEGIN
        RETURN convert_from(p_name, 'UTF8');
    EXCEPTION WHEN data_exception THEN
        RETURN NULL;
    END;
END
$$;

-- Whether any of the first thousand members is, or was, a message or a nested batch.
CREATE OR REPLACE FUNCTION sendoff.barrier_is_batch(h sendoff.barrier) RETURNS boolean
    LANGUAGE sql STABLE SET enable_seqscan = off SET jit = off
AS $$
    SELECT h.tenant = '' AND EXISTS (
        SELECT FROM (SELECT sendoff.barrier_name_text(name) AS id, channel, final_outcome FROM sendoff.barrier_member
                      WHERE barrier = h.no ORDER BY name LIMIT 1000) AS m
         WHERE m.channel = 'worker' OR m.final_outcome IS NOT NULL OR coalesce(
             (SELECT true FROM sendoff.outbox_delivery d WHERE d.id = m.id AND strpos(d.headers, 'sendoff-batch') > 0 LIMIT 1),
             (SELECT true FROM sendoff.message_key k WHERE k.id = m.id
                 AND (SELECT o.headers ->> 'sendoff-batch' FROM sendoff.outbox o WHERE o.seq = k.seq) IS NOT NULL LIMIT 1),
             (SELECT b.parent_id = h.id FROM sendoff.barrier b WHERE b.tenant = '' AND b.id = m.id AND NOT b.gone)))
$$;

-- Starts a new lifetime, for batches that still have messages.
CREATE OR REPLACE FUNCTION sendoff.barrier_renew(p_nos bigint[]) RETURNS void
    LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
    UPDATE sendoff.barrier b SET expires_at = greatest(b.expires_at, statement_timestamp() + interval '7 days') WHERE b.no = ANY ($1)
$$;

-- Names the topics that a barrier's deadline waits for.
CREATE OR REPLACE FUNCTION sendoff.barrier_answered_by(id text, topics text[], tenant text DEFAULT '') RETURNS jsonb
    LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s'
AS $$
BEGIN
    IF coalesce(cardinality(topics), 0) NOT BETWEEN 1 AND 100 OR EXISTS (SELECT FROM unnest(topics) AS t
            WHERE coalesce(octet_length(t), 0) NOT BETWEEN 1 AND 255 OR strpos('.' || t, '.>.') > 0) THEN
        RETURN sendoff.barrier_refusal('invalid', 'answered_by needs 1 to 100 topic patterns, such as orders.placed or orders.>');
    END IF;
    UPDATE sendoff.barrier b SET answered_by = to_json(topics) WHERE b.tenant = coalesce($3, '') AND b.id = $1 AND NOT b.gone;
    RETURN CASE WHEN FOUND THEN '{}' ELSE sendoff.barrier_refusal('not_found', 'there is no such barrier') END;
END
$$;

-- As before, but an empty list does not meet a quota.
CREATE OR REPLACE FUNCTION sendoff.barrier_finish(
    p_no bigint, p_state text, p_reason text
) RETURNS void
    LANGUAGE plpgsql VOLATILE
AS $$
DECLARE
    h sendoff.barrier;
BEGIN
    SELECT b.* INTO h FROM sendoff.barrier b WHERE b.no = p_no;
    IF h.total = 0 AND p_reason = 'all' AND EXISTS (
        SELECT FROM jsonb_each(h.policy -> 'groups') AS q WHERE sendoff.barrier_lacking(q.value, 0, 0, 0) > 0) THEN
        p_reason := 'unmet';
    END IF;
    IF h.first_failure AND h.sealed AND p_reason NOT IN ('first_failure', 'cancelled')
       AND sendoff.barrier_has_failed(p_no, '-infinity') THEN
        p_state := 'complete';
        p_reason := 'first_failure';
        UPDATE sendoff.barrier_member m SET resolved_at = clock_timestamp(), missing = true
         WHERE m.barrier = p_no AND m.name = ANY (ARRAY(
             SELECT p.name FROM sendoff.barrier_member p
              WHERE p.barrier = p_no AND p.resolved_at IS NULL FOR NO KEY UPDATE SKIP LOCKED));
    END IF;
    UPDATE sendoff.barrier b
       SET state = p_state, reason = p_reason, completed_at = clock_timestamp(),
           version = b.version + 1,
           continuation = CASE WHEN b.continue_with IS NOT NULL AND p_state <> 'cancelled'
               THEN sendoff.barrier_message_id(b.tenant, b.id, b.incarnation, b.epoch, p_reason) END
     WHERE b.no = p_no RETURNING b.* INTO h;
    IF h.continuation IS NOT NULL THEN
        INSERT INTO sendoff.outbox (id, source, topic, key, headers, body)
        VALUES (h.continuation, 'sendoff.barrier', h.continue_with, h.id,
            jsonb_build_object('content-type', 'application/json', 'sendoff-barrier', h.id,
                'sendoff-barrier-epoch', h.epoch::text, 'sendoff-barrier-reason', p_reason),
            convert_to('{'
                || CASE WHEN h.tenant = '' THEN '' ELSE '"tenant":' || to_json(h.tenant) || ',' END
                || '"barrier":' || to_json(h.id) || ',"epoch":' || h.epoch
                || ',"reason":"' || p_reason || '"}', 'UTF8'));
    END IF;
    IF h.parent_id IS NOT NULL THEN
        PERFORM sendoff.barrier_errand(h, 'ascend', NULL);
    END IF;
END
$$;

-- A batch can be cancelled again, and after it has ended. It then keeps its reason and its continuation.
CREATE OR REPLACE FUNCTION sendoff.barrier_cancel(p_tenant text, p_id text) RETURNS text
    LANGUAGE plpgsql VOLATILE SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s'
AS $$
DECLARE
    h       sendoff.barrier := sendoff.barrier_lock(p_tenant, p_id);
    l_none  text := sendoff.barrier_takes_none(h);
    l_ended text;
BEGIN
    IF h.cancellation IS NOT NULL AND coalesce(l_none::json ->> 'refused', 'cancelled') = 'cancelled' THEN
        RETURN sendoff.barrier_changed(h.no, 0);
    ELSIF l_none IS NOT NULL THEN
        RETURN l_none;
    ELSIF h.state IN ('complete', 'deadline') THEN
        l_ended := 'it is ' || h.state;
    ELSIF h.first_failure AND h.sealed AND sendoff.barrier_has_failed(h.no, h.opened_at) THEN
        l_ended := 'a member failed';
    END IF;
    IF sendoff.barrier_is_batch(h) THEN
        UPDATE sendoff.barrier b SET cancellation = 'skip' WHERE b.no = h.no;
    ELSIF l_ended IS NOT NULL THEN
        RETURN sendoff.barrier_refusal('conflict', 'the barrier has ended: ' || l_ended);
    END IF;
    IF l_ended IS NULL THEN
        PERFORM sendoff.barrier_finish(h.no, 'cancelled', 'cancelled');
    END IF;
    RETURN sendoff.barrier_changed(h.no, 0);
END
$$;

-- Cancels a batch, and has workers signal its running handlers.
CREATE OR REPLACE FUNCTION sendoff.barrier_abort(p_tenant text, p_id text) RETURNS text
    LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    l_answer text := sendoff.barrier_cancel(p_tenant, p_id);
BEGIN
    UPDATE sendoff.barrier b SET cancellation = 'abort'
     WHERE b.tenant = p_tenant AND b.id = p_id AND NOT b.gone AND coalesce(l_answer::json ->> 'refused', 'cancelled') = 'cancelled';
    RETURN CASE WHEN FOUND THEN sendoff.barrier_cancel(p_tenant, p_id) ELSE l_answer END;
END
$$;

-- As before, with the action abort.
CREATE OR REPLACE FUNCTION sendoff.barrier_change(
    id      text,
    action  text,
    members anycompatiblearray DEFAULT NULL::text[],
    tenant  text DEFAULT ''
) RETURNS jsonb
    LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    l_tenant   text := coalesce(tenant, '');
    l_names    bytea[];
    l_name     bytea;
    l_response jsonb;
BEGIN
    IF coalesce(action, '') NOT IN ('grow', 'seal', 'cancel', 'abort') THEN
        RETURN jsonb_build_object('refused', 'invalid', 'detail', 'action must be grow, seal, cancel or abort');
    ELSIF (action = 'grow') = (members IS NULL) THEN
        RETURN jsonb_build_object('refused', 'invalid', 'detail',
            'members is required for grow, and not allowed for seal or cancel');
    ELSIF action = 'seal' THEN
        l_response := sendoff.barrier_seal(l_tenant, id);
    ELSIF action = 'abort' THEN
        l_response := sendoff.barrier_abort(l_tenant, id);
    ELSIF action = 'cancel' THEN
        l_response := sendoff.barrier_cancel(l_tenant, id);
    ELSE
        l_names := ARRAY(
            SELECT CASE WHEN pg_typeof(members) = 'bytea[]'::regtype THEN u.name::text::bytea
                        ELSE convert_to(u.name::text, 'UTF8') END
              FROM unnest(members) AS u(name));
        IF EXISTS (SELECT FROM unnest(l_names) AS u(name)
                    WHERE coalesce(octet_length(u.name), 0) NOT BETWEEN 1 AND 1024) THEN
            RETURN jsonb_build_object('refused', 'invalid', 'detail',
                'each name in members must have 1 to 1024 bytes');
        END IF;
        SELECT u.name INTO l_name FROM unnest(l_names) AS u(name) GROUP BY 1 HAVING count(*) > 1 LIMIT 1;
        IF FOUND THEN
            RETURN jsonb_build_object('refused', 'duplicate_name', 'detail',
                'the name ' || encode(l_name, 'escape') || ' appears twice in members');
        END IF;
        l_response := sendoff.barrier_grow(l_tenant, id, l_names, NULL);
    END IF;
    IF l_response ? 'refused' THEN
        RETURN '{"detail": "there is no such barrier"}' || jsonb_strip_nulls(l_response);
    END IF;
    RETURN l_response || jsonb_build_object('id', id);
END
$$;

-- As before, but members whose messages are gone get their final outcomes.
CREATE OR REPLACE FUNCTION sendoff.barrier_reopen(
    p_tenant text, p_id text, p_names bytea[]
) RETURNS text
    LANGUAGE plpgsql VOLATILE SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s' SET jit = off
    SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
    SET enable_hashjoin = off SET enable_mergejoin = off
AS $$
DECLARE
    h       sendoff.barrier;
    l_now   timestamptz := clock_timestamp();
    l_name  bytea;
    l_count bigint;
    l_again bigint;
    l_none  text;
BEGIN
    h := sendoff.barrier_lock(p_tenant, p_id);
    l_none := sendoff.barrier_takes_none(h);
    IF l_none IS NOT NULL THEN
        RETURN l_none;
    ELSIF h.cancellation IS NOT NULL THEN
        RETURN sendoff.barrier_refusal('cancelled', 'the batch cannot be reopened');
    ELSIF h.state NOT IN ('complete', 'deadline') THEN
        RETURN sendoff.barrier_refusal('conflict', 'the barrier has not ended: it is ' || h.state);
    END IF;
    IF cardinality(p_names) > 0 THEN
        SELECT u.name INTO l_name FROM unnest(p_names) AS u(name)
         WHERE NOT EXISTS (SELECT FROM sendoff.barrier_member m
                            WHERE m.barrier = h.no AND m.name = u.name) LIMIT 1;
        IF FOUND THEN
            RETURN sendoff.barrier_refusal('unknown_member',
                encode(l_name, 'escape') || ' is not on the barrier''s list of members');
        END IF;
    END IF;
    SELECT count(*) INTO l_count FROM sendoff.barrier_member m
     WHERE m.barrier = h.no AND m.resolved_at IS NOT NULL AND m.ok IS NOT TRUE
       AND (cardinality(p_names) = 0 OR m.name = ANY (p_names));
    IF l_count = 0 OR l_count < (SELECT count(DISTINCT n) FROM unnest(p_names) AS n) THEN
        RETURN sendoff.barrier_refusal('conflict',
            'only members that failed or are missing can be reopened');
    END IF;
    UPDATE sendoff.barrier_member m
       SET resolved_at = NULL, ok = NULL, missing = false, outcome = NULL, channel = '',
           watched = false, place = (random() * 2147483646)::integer
     WHERE m.barrier = h.no AND m.resolved_at IS NOT NULL AND m.ok IS NOT TRUE
       AND (cardinality(p_names) = 0 OR m.name = ANY (p_names));
    GET DIAGNOSTICS l_again = ROW_COUNT;
    -- The earlier time keeps an old failure from ending the new epoch.
    UPDATE sendoff.barrier_member m
       SET resolved_at = l_now - interval '1 microsecond', ok = (m.final_outcome::json ->> 'ok')::boolean,
           outcome = m.final_outcome, channel = 'worker'
     WHERE m.barrier = h.no AND m.resolved_at IS NULL AND m.final_outcome IS NOT NULL;
    UPDATE sendoff.barrier b
       SET state = 'open', reason = NULL, epoch = b.epoch + 1, opened_at = l_now, closing_at = NULL,
           completed_at = NULL, continuation = NULL, met = '{}',
           -- The new epoch keeps the deadline only if it is still in the future.
           deadline_at = CASE WHEN b.deadline_at > l_now THEN b.deadline_at END,
           expires_at = least(l_now + interval '7 days', (
               SELECT p.expires_at FROM sendoff.barrier p
                WHERE p.tenant = b.tenant AND p.id = b.parent_id AND NOT p.gone))
     WHERE b.no = h.no RETURNING b.* INTO h;
    IF h.on_deadline = 'continue' AND h.deadline_at IS NOT NULL THEN
        PERFORM sendoff.barrier_errand(h, 'deadline', h.deadline_at);
    END IF;
    -- While a member is pending, only an acknowledgement ends the barrier, even if its policy is met.
    PERFORM sendoff.barrier_evaluate(h.no, true,
        NOT EXISTS (SELECT FROM sendoff.barrier_member m WHERE m.barrier = h.no AND m.resolved_at IS NULL));
    RETURN sendoff.barrier_changed(h.no, l_again);
END
$$;

-- As before, but it also stores final outcomes, lists members after an early end, and applies an abort.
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
        l_encoded := ARRAY(
            SELECT coalesce((
                SELECT CASE WHEN j IS NULL OR octet_length(o) > 8192 OR sendoff.barrier_json_problem(j) IS NOT NULL
                            THEN sendoff.barrier_outcome(true, '(result omitted)', NULL) ELSE o END
                  FROM sendoff.barrier_result r, sendoff.barrier_jsonb(r.result) AS j, sendoff.barrier_outcome(true, NULL, j) AS o
                 WHERE l_error IS NULL AND r.barrier = p_id AND r.name = u.id ORDER BY r.subscriber LIMIT 1), l_outcome)
              FROM unnest(l_ids) AS u (id));
        l_answer := sendoff.barrier_resolve('', p_id, l_names, l_oks, l_encoded, 'worker', false, NULL);
        IF l_final AND l_answer -> 'refused' IS NULL AND (l_error IS NOT NULL OR l_answer -> 'rows' IS NOT NULL) THEN
            -- The lock keeps a reopening out.
            SELECT b.* INTO h FROM sendoff.barrier b WHERE b.tenant = '' AND b.id = p_id AND NOT b.gone FOR SHARE;
            UPDATE sendoff.barrier_member m SET final_outcome = u.outcome FROM unnest(l_names, l_encoded) AS u (name, outcome)
             WHERE m.barrier = h.no AND m.name = ANY (ARRAY[u.name]) AND NOT coalesce(m.ok, false) AND m.final_outcome IS NULL;
            -- The barrier may have been reopened since it refused these outcomes.
            IF FOUND AND h.state = 'open' AND h.epoch > 1 THEN
                l_answer := sendoff.barrier_resolve('', p_id, l_names, l_oks, l_encoded, 'worker', false, NULL);
            END IF;
        END IF;
        PERFORM sendoff.barrier_record_refusal('', p_id, r ->> 1, l_names[(r ->> 0)::integer], l_error IS NULL, 'worker')
           FROM json_array_elements(l_answer -> 'rows') AS r WHERE r ->> 1 <> 'duplicate' LIMIT 3;
        -- A quarantined delivery may yet succeed, once the barrier is reopened.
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
    -- After an early end, members still run and add others. Those are listed, so that a cancellation stops them.
    IF l_answer ->> 'refused' IN ('conflict', 'cancelled') AND coalesce(h.reason, '') NOT IN ('all', 'unmet')
       AND h.total + cardinality(l_names) <= 1000000 THEN
        l_missing := coalesce(h.reason, '') NOT IN ('policy', 'cancelled');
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
