-- A continuation can carry headers, and a batch without members can be cancelled.

ALTER TABLE sendoff.barrier ADD COLUMN IF NOT EXISTS continuation_headers jsonb;

-- Returns NULL if a continuation may have these headers. `barrier/headers.rs` of the Rust crates has the same rules.
CREATE OR REPLACE FUNCTION sendoff.barrier_headers_refusal(p_headers jsonb) RETURNS text
    LANGUAGE plpgsql IMMUTABLE SET standard_conforming_strings = on
AS $$
DECLARE
    l_name  text;
    l_value jsonb;
    l_shown text;
    l_bytes bigint := 0;
BEGIN
    IF jsonb_typeof(p_headers) <> 'object' THEN
        RETURN sendoff.barrier_refusal('invalid', 'headers must be a JSON object');
    END IF;
    FOR l_name, l_value IN SELECT e.key, e.value FROM jsonb_each(p_headers) AS e LOOP
        l_shown := to_json(left(l_name, 100));
        IF l_name ~ '^$|[:\x01-\x20\x7f-\xa0\u1680\u2000-\u200a\u2028\u2029\u202f\u205f\u3000]' THEN
            RETURN sendoff.barrier_refusal('invalid',
                'the header name ' || l_shown || ' is empty or has white space, a colon or a control character');
        ELSIF jsonb_typeof(l_value) <> 'string' OR l_value #>> '{}' ~ '[\r\n]' THEN
            RETURN sendoff.barrier_refusal('invalid',
                'the value of the header ' || l_shown || ' must be a string without a carriage return or a line feed');
        ELSIF lower(l_name COLLATE "C") ~ '^sendoff-(?!barrier(-epoch|-reason)?$)' THEN
            RETURN sendoff.barrier_refusal('invalid', 'the header ' || l_shown || ' is reserved');
        END IF;
        l_bytes := l_bytes + octet_length(l_name) + octet_length(l_value #>> '{}');
        IF l_bytes > 65536 THEN
            RETURN sendoff.barrier_refusal('too_large', 'the headers have more than 65536 bytes');
        END IF;
    END LOOP;
    RETURN NULL;
END
$$;

-- As before, but the plan may have `headers`.
CREATE OR REPLACE FUNCTION sendoff.barrier_insert(p_tenant text, p_id text, p_names bytea[], p_groups text[],
    p_handed text, p_plan jsonb) RETURNS text
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
    h        sendoff.barrier;
    p        sendoff.barrier;
    l_member sendoff.barrier_member;
    l_digest bytea;
    l_now    timestamptz := clock_timestamp();
    l_parent text := p_plan ->> 'parent';
    l_name   bytea := decode(p_plan ->> 'parent_member', 'hex');
    l_deadline timestamptz := l_now + (p_plan ->> 'deadline_us')::bigint * interval '1 microsecond';
    l_expires_at timestamptz;
    l_state  jsonb := sendoff.barrier_jsonb(p_handed);
    l_problem text := sendoff.barrier_json_problem(l_state);
    l_headers jsonb := nullif(p_plan -> 'headers', 'null');
    l_refusal text;
    l_options bytea;
    l_differs boolean;
BEGIN
    IF l_problem IS NOT NULL THEN
        RETURN json_build_object('refused', 'invalid', 'detail', 'the state ' || l_problem);
    END IF;
    IF l_headers IS NOT NULL THEN
        l_refusal := sendoff.barrier_headers_refusal(l_headers);
        IF l_refusal IS NOT NULL THEN
            RETURN l_refusal;
        END IF;
        -- Sendoff sets these itself. Without any others, the digest is that of earlier releases.
        SELECT jsonb_object_agg(e.key, e.value) INTO l_headers FROM jsonb_each(l_headers) AS e
         WHERE lower(e.key COLLATE "C") NOT IN ('content-type', 'sendoff-barrier', 'sendoff-barrier-epoch', 'sendoff-barrier-reason');
        p_plan := p_plan || jsonb_build_object('headers', l_headers);
    END IF;
    -- `Plan::digest` of the Rust crates.
    SELECT sha256(coalesce(string_agg(
               convert_to(octet_length(u.name)::text || ' ', 'UTF8') || u.name, ''::bytea
               ORDER BY u.name), ''::bytea))
      INTO l_digest FROM unnest(p_names) AS u(name);
    SELECT sha256(convert_to(jsonb_build_array(
               jsonb_strip_nulls(p_plan - 'strict' - 'run'), l_state,
               string_agg(encode(u.name, 'hex') || ' ' || u.grp, chr(10) ORDER BY u.name))::text, 'UTF8'))
      INTO l_options FROM unnest(p_names, p_groups) AS u(name, grp) WHERE u.grp <> '';
    LOOP
        SELECT b.* INTO h FROM sendoff.barrier b
         WHERE b.tenant = p_tenant AND b.id = p_id AND NOT b.gone;
        IF FOUND THEN
            IF sendoff.barrier_is_over(h) THEN
                UPDATE sendoff.barrier b SET gone = true, version = b.version + 1
                 WHERE b.no = h.no AND NOT b.gone AND b.expires_at = h.expires_at;
                CONTINUE;
            END IF;
            l_differs := h.digest <> l_digest OR coalesce(h.options_digest <> l_options, false);
            IF l_differs AND (p_plan -> 'strict')::boolean THEN
                RETURN json_build_object('refused', 'conflict', 'detail',
                    'the barrier already exists with different members or options');
            END IF;
            RETURN json_build_object('existing', true, 'differs', l_differs,
                'complete', h.state IN ('complete', 'deadline'));
        END IF;
        IF l_parent IS NOT NULL THEN
            SELECT b.* INTO p FROM sendoff.barrier b
             WHERE b.tenant = p_tenant AND b.id = l_parent AND NOT b.gone;
            IF NOT FOUND THEN
                RETURN json_build_object('refused', 'not_found', 'detail',
                    'there is no barrier ' || l_parent || ' of which this one could be a member');
            ELSIF p.state = 'cancelled' THEN
                RETURN json_build_object('refused', 'cancelled', 'detail', 'the barrier ' || l_parent
                    || ', of which this one would be a member, was cancelled');
            ELSIF l_now >= p.expires_at - interval '1 hour' THEN
                RETURN json_build_object('refused', 'expired', 'detail', 'barrier expired: '
                    || l_parent || ', of which this one would be a member');
            ELSIF p.state <> 'open' THEN
                RETURN json_build_object('refused', 'conflict', 'detail', 'the barrier ' || l_parent
                    || ', of which this one would be a member, is not open');
            END IF;
            SELECT m.* INTO l_member FROM sendoff.barrier_member m
             WHERE m.barrier = p.no AND m.name = l_name;
            IF NOT FOUND THEN
                RETURN json_build_object('refused', 'unknown_member', 'detail',
                    'the barrier ' || l_parent || ' has no such member');
            ELSIF l_member.resolved_at IS NOT NULL THEN
                RETURN json_build_object('refused', 'conflict', 'detail',
                    'the member of the barrier ' || l_parent || ' is resolved already');
            END IF;
        END IF;
        l_expires_at := least(l_now + interval '7 days', p.expires_at);
        IF l_deadline > l_expires_at - interval '1 hour' THEN
            RETURN json_build_object('refused', 'invalid', 'detail',
                'the deadline is after acknowledgements stop; a barrier expires no later '
                'than its parent');
        END IF;
        INSERT INTO sendoff.barrier (
            tenant, id, sealed, plain, first_failure, created_at, opened_at, deadline_at, expires_at,
            total, on_deadline, continue_with, parent_id, parent_member, digest, policy, probe, handed,
            options_digest, continuation_headers, incarnation)
        VALUES (p_tenant, p_id, (p_plan -> 'sealed')::boolean, (p_plan -> 'plain')::boolean,
            (p_plan -> 'first_failure')::boolean, l_now, l_now,
            l_deadline, l_expires_at, cardinality(p_names),
            p_plan ->> 'on_deadline', p_plan ->> 'continue_with', l_parent, l_name, l_digest,
            p_plan -> 'policy', p_plan ->> 'probe', p_handed, l_options, l_headers,
            coalesce((p_plan ->> 'run')::uuid, gen_random_uuid()))
        -- Waits for whoever creates the same at the same time, and then finds it.
        ON CONFLICT (tenant, id) WHERE NOT gone DO NOTHING
        RETURNING * INTO h;
        EXIT WHEN FOUND;
    END LOOP;
    IF cardinality(p_names) > 0 THEN
        PERFORM sendoff.barrier_fill(h.no, h.policy, p_names, p_groups);
    ELSIF h.sealed THEN
        PERFORM sendoff.barrier_finish(h.no, 'complete', 'all');
        RETURN '{"complete":true}';
    END IF;
    IF h.on_deadline = 'continue' THEN
        PERFORM sendoff.barrier_errand(h, 'deadline', h.deadline_at);
    END IF;
    RETURN '{}';
END
$$;

-- As before, but the continuation has the barrier's headers.
CREATE OR REPLACE FUNCTION sendoff.barrier_finish(p_no bigint, p_state text, p_reason text) RETURNS void
    LANGUAGE plpgsql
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
            coalesce(h.continuation_headers, '{}') || jsonb_build_object('content-type', 'application/json', 'sendoff-barrier', h.id,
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

-- The former body of barrier_create, with headers.
CREATE OR REPLACE FUNCTION sendoff.barrier_create_checked(id text, members bytea[], headers jsonb, continue_with text,
    state jsonb, deadline interval, on_deadline text, at_least bigint, counting text, first_failure_ends boolean,
    sealed boolean, strict boolean, tenant text) RETURNS jsonb
    LANGUAGE plpgsql SET standard_conforming_strings = on
AS $$
#variable_conflict use_variable
DECLARE
    l_name   bytea;
    l_micros bigint := (extract(epoch FROM deadline) * 1000000)::bigint;
    l_state  text := CASE WHEN octet_length(state::text) > 262144
                          THEN sendoff.barrier_compact(state) ELSE state::text END;
    l_said   jsonb;
    l_code   text;
    l_detail text;
BEGIN
    SELECT u.name INTO l_name FROM unnest(members) AS u(name) GROUP BY u.name HAVING count(*) > 1 LIMIT 1;
    IF FOUND THEN
        l_code := 'duplicate_name';
        l_detail := 'the name ' || encode(l_name, 'escape') || ' stands twice in the list of members';
    ELSIF members IS NULL THEN
        l_code := 'invalid';
        l_detail := 'no members were given; give an empty list to complete at once';
    ELSIF cardinality(members) > 1000000 THEN
        l_code := 'too_large';
        l_detail := cardinality(members) || ' members are over the limit of 1000000 a barrier';
    ELSIF EXISTS (SELECT FROM unnest(members) AS u(name)
                   WHERE u.name IS NULL OR octet_length(u.name) NOT BETWEEN 1 AND 1024) THEN
        l_code := 'invalid';
        l_detail := 'a member''s name has 1 to 1024 bytes';
    ELSIF id IS NULL OR octet_length(id) NOT BETWEEN 1 AND 255 OR octet_length(tenant) > 255
       OR octet_length(continue_with) NOT BETWEEN 1 AND 255
       OR id || tenant || coalesce(continue_with, '') ~ '[\x01-\x1f\x7f-\x9f]'
       OR starts_with(continue_with, '$sendoff.') THEN
        l_code := 'invalid';
        l_detail := 'id, tenant and continue_with have at most 255 bytes and no control character';
    ELSIF octet_length(l_state) > 262144 THEN
        l_code := 'too_large';
        l_detail := 'the state has more than 262144 bytes';
    ELSIF on_deadline NOT IN ('mark', 'continue') OR counting NOT IN ('resolved', 'successful')
       OR on_deadline = 'continue' AND deadline IS NULL THEN
        l_code := 'invalid';
        l_detail := 'on_deadline is mark, or continue with a deadline; counting is resolved or successful';
    ELSIF l_micros NOT BETWEEN 1 AND 601200000000 THEN
        l_code := 'invalid';
        l_detail := 'the deadline is after now, and at most 601200 s away';
    ELSIF at_least < 1 OR sealed AND cardinality(members) > 0 AND at_least > cardinality(members) THEN
        l_code := 'invalid';
        l_detail := 'at_least is 1 to the number of members';
    END IF;
    IF l_code IS NOT NULL THEN
        RETURN jsonb_build_object('refused', l_code, 'detail', l_detail);
    END IF;
    l_said := sendoff.barrier_insert(tenant, id, members, NULL, l_state, jsonb_build_object(
        'continue_with', continue_with, 'plain', at_least IS NULL AND counting = 'resolved',
        'first_failure', first_failure_ends, 'sealed', sealed, 'strict', strict,
        'deadline_us', l_micros, 'on_deadline', on_deadline, 'headers', headers,
        'policy', jsonb_build_object('first_failure_ends', first_failure_ends, 'groups',
            jsonb_build_object('', jsonb_build_object('counting', counting, 'wanted',
                CASE WHEN at_least IS NULL THEN '"all"'::jsonb
                     ELSE jsonb_build_object('at_least', at_least) END)))));
    IF l_said ? 'refused' THEN
        RETURN l_said;
    END IF;
    RETURN jsonb_build_object('id', id, 'existing', coalesce(l_said -> 'existing', 'false'),
        'differs', coalesce(l_said -> 'differs', 'false'),
        'complete', coalesce(l_said -> 'complete', 'false'));
END
$$;

CREATE OR REPLACE FUNCTION sendoff.barrier_create(id text, members bytea[],
    continue_with text DEFAULT NULL, state jsonb DEFAULT NULL,
    deadline interval DEFAULT NULL, on_deadline text DEFAULT 'mark', at_least bigint DEFAULT NULL,
    counting text DEFAULT 'resolved', first_failure_ends boolean DEFAULT false, sealed boolean DEFAULT true,
    strict boolean DEFAULT false, tenant text DEFAULT '') RETURNS jsonb
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT sendoff.barrier_create_checked($1, $2, NULL, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12)
$$;

-- An overload of barrier_create with one more default would make every existing call ambiguous.
-- A later call could not add the headers, because a barrier without members ends as it is created.
CREATE OR REPLACE FUNCTION sendoff.barrier_create_with_headers(id text, members text[], headers jsonb,
    continue_with text DEFAULT NULL, state jsonb DEFAULT NULL,
    deadline interval DEFAULT NULL, on_deadline text DEFAULT 'mark', at_least bigint DEFAULT NULL,
    counting text DEFAULT 'resolved', first_failure_ends boolean DEFAULT false, sealed boolean DEFAULT true,
    strict boolean DEFAULT false, tenant text DEFAULT '') RETURNS jsonb
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT sendoff.barrier_create_checked($1, CASE WHEN $2 IS NOT NULL THEN
        ARRAY(SELECT convert_to(u.name, 'UTF8') FROM unnest($2) WITH ORDINALITY AS u(name, n) ORDER BY u.n) END,
        $3, $4, $5, $6, coalesce($7, 'mark'), $8, coalesce($9, 'resolved'), coalesce($10, false),
        coalesce($11, true), coalesce($12, false), coalesce($13, ''))
$$;

-- As before, but a barrier without members counts too, because nothing tells it from an empty batch.
CREATE OR REPLACE FUNCTION sendoff.barrier_is_batch(h sendoff.barrier) RETURNS boolean
    LANGUAGE sql STABLE SET enable_seqscan = off SET jit = off
AS $$
    SELECT h.tenant = '' AND (h.total = 0 OR EXISTS (
        SELECT FROM (SELECT sendoff.barrier_name_text(name) AS id, channel, final_outcome FROM sendoff.barrier_member
                      WHERE barrier = h.no ORDER BY name LIMIT 1000) AS m
         WHERE m.channel = 'worker' OR m.final_outcome IS NOT NULL OR coalesce(
             (SELECT true FROM sendoff.outbox_delivery d WHERE d.id = m.id AND strpos(d.headers, 'sendoff-batch') > 0 LIMIT 1),
             (SELECT true FROM sendoff.message_key k WHERE k.id = m.id
                 AND (SELECT o.headers ->> 'sendoff-batch' FROM sendoff.outbox o WHERE o.seq = k.seq) IS NOT NULL LIMIT 1),
             (SELECT b.parent_id = h.id FROM sendoff.barrier b WHERE b.tenant = '' AND b.id = m.id AND NOT b.gone))))
$$;

REVOKE ALL ON FUNCTION sendoff.barrier_headers_refusal, sendoff.barrier_create_checked,
    sendoff.barrier_create_with_headers FROM PUBLIC;

-- Existing roles that may create a barrier may create one with headers.
DO $$
DECLARE
    grantee regrole;
BEGIN
    FOR grantee IN
        SELECT DISTINCT a.grantee FROM pg_catalog.pg_proc p, aclexplode(p.proacl) AS a
         WHERE p.pronamespace = to_regnamespace('sendoff') AND p.proname = 'barrier_create' AND a.grantee <> 0
    LOOP
        EXECUTE format('GRANT EXECUTE ON FUNCTION sendoff.barrier_create_with_headers TO %s', grantee);
    END LOOP;
END $$;
