-- Barriers: one rule for results and state, acknowledgements for one run, and unusable probe answers.

-- Why a continuation could not decode a value, or null: `Json::check` of the Rust crates. jsonb itself
-- rejects unpaired surrogates.
CREATE OR REPLACE FUNCTION sendoff.barrier_json_problem(p_value jsonb) RETURNS text
    LANGUAGE sql IMMUTABLE
AS $$
    SELECT CASE
        WHEN $1 @? 'strict $.**{64} ? (@.type() == "array" || @.type() == "object")'
            THEN 'is nested deeper than 64 levels'
        WHEN $1 @? 'strict $.** ? (@.type() == "number" && @.abs() > 1.7976931348623157e308)'
            THEN 'has a number outside the range of a 64-bit float; send it as a string'
    END
$$;

-- JSON text as jsonb, which cannot hold everything that Rust stores: NUL and unpaired surrogates
-- become U+FFFD, and a value that still does not fit is null.
CREATE OR REPLACE FUNCTION sendoff.barrier_jsonb(p_text text) RETURNS jsonb
    LANGUAGE plpgsql IMMUTABLE STRICT
AS $$
BEGIN
    RETURN regexp_replace(replace(p_text, E'\\\\', E'\\u005c'),
        E'\\\\u0000|\\\\ud[89ab]..(?!\\\\ud[c-f])|(?<!\\\\ud[89ab]..)\\\\ud[c-f]..', E'\\\\ufffd', 'gi')::jsonb;
EXCEPTION WHEN data_exception OR statement_too_complex THEN
    RETURN NULL;
END
$$;

-- How an unknown name differs from a member that looks the same, or null. It looks up the likely
-- spellings, so the cost does not grow with the barrier.
CREATE OR REPLACE FUNCTION sendoff.barrier_lookalike(p_tenant text, p_id text, p_name bytea) RETURNS text
    LANGUAGE plpgsql STABLE
AS $$
DECLARE
    l_text text;
BEGIN
    IF getdatabaseencoding() <> 'UTF8' THEN
        RETURN NULL;
    END IF;
    l_text := btrim(translate(convert_from(p_name, 'UTF8'),
        chr(160) || chr(173) || chr(8203) || chr(8206) || chr(65279), ' '), E' \t\r\n');
    RETURN (
        SELECT '; a member looks the same, but differs in whitespace, invisible characters or Unicode '
            || 'normalization: its bytes are ' || encode(n, 'hex') || ', not ' || encode(p_name, 'hex')
          FROM sendoff.barrier_names(p_tenant, p_id, ARRAY(
              SELECT convert_to(head || form || tail, 'UTF8')
                FROM unnest(ARRAY['', ' ', chr(65279)]) AS head,
                     unnest(ARRAY[normalize(l_text, NFC), normalize(l_text, NFD),
                                  replace(l_text, ' ', chr(160))]) AS form,
                     unnest(ARRAY['', ' ', chr(13), chr(160)]) AS tail), 0) AS n
         LIMIT 1);
EXCEPTION WHEN character_not_in_repertoire THEN
    RETURN NULL;
END
$$;

-- The current run, or a refusal. No lock is needed: a barrier that still accepts acknowledgements
-- keeps its id for at least another hour.
CREATE OR REPLACE FUNCTION sendoff.barrier_run(p_tenant text, p_id text) RETURNS text
    LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT coalesce((
        SELECT CASE WHEN clock_timestamp() >= b.expires_at - interval '1 hour'
                    THEN '{"refused":"expired","detail":"barrier expired"}'
                    ELSE json_build_object('run', b.incarnation)::text END
          FROM sendoff.barrier b WHERE b.tenant = $1 AND b.id = $2 AND NOT b.gone),
        '{"refused":"not_found"}')
$$;

-- Records a probe's unusable answers for members without an outcome, and returns their number.
CREATE OR REPLACE FUNCTION sendoff.barrier_unusable(
    p_tenant text, p_id text, p_names bytea[], p_channels text[]
) RETURNS bigint
    LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT count(sendoff.barrier_witness($1, $2, '{unknown}', ARRAY[u.name], '{}', '{}', '{f}', u.channel))
      FROM sendoff.barrier b, unnest($3, $4) AS u(name, channel), sendoff.barrier_member m
     WHERE b.tenant = $1 AND b.id = $2 AND NOT b.gone
       AND m.barrier = b.no AND m.name = u.name AND m.outcome IS NULL
$$;

-- As in version 2, but it checks the state and takes the run from p_plan if there is one.
CREATE OR REPLACE FUNCTION sendoff.barrier_insert(
    p_tenant text, p_id text, p_names bytea[], p_groups text[], p_handed text, p_plan jsonb
) RETURNS text
    LANGUAGE plpgsql VOLATILE SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp SET jit = off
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
    l_problem text := sendoff.barrier_json_problem(sendoff.barrier_jsonb(p_handed));
BEGIN
    IF l_problem IS NOT NULL THEN
        RETURN json_build_object('refused', 'invalid', 'detail', 'the state ' || l_problem);
    END IF;
    -- `Plan::digest` of the Rust crates.
    SELECT sha256(coalesce(string_agg(
               convert_to(octet_length(u.name)::text || ' ', 'UTF8') || u.name, ''::bytea
               ORDER BY u.name), ''::bytea))
      INTO l_digest FROM unnest(p_names) AS u(name);
    LOOP
        SELECT b.* INTO h FROM sendoff.barrier b
         WHERE b.tenant = p_tenant AND b.id = p_id AND NOT b.gone;
        IF FOUND THEN
            IF sendoff.barrier_is_over(h) THEN
                UPDATE sendoff.barrier b SET gone = true, version = b.version + 1
                 WHERE b.no = h.no AND NOT b.gone AND b.expires_at = h.expires_at;
                CONTINUE;
            END IF;
            IF h.digest <> l_digest AND (p_plan -> 'strict')::boolean THEN
                RETURN json_build_object('refused', 'conflict', 'detail',
                    'the barrier already exists with different members');
            END IF;
            RETURN json_build_object('existing', true, 'differs', h.digest <> l_digest,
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
            incarnation)
        VALUES (p_tenant, p_id, (p_plan -> 'sealed')::boolean, (p_plan -> 'plain')::boolean,
            (p_plan -> 'first_failure')::boolean, l_now, l_now,
            l_deadline, l_expires_at, cardinality(p_names),
            p_plan ->> 'on_deadline', p_plan ->> 'continue_with', l_parent, l_name, l_digest,
            p_plan -> 'policy', p_plan ->> 'probe', p_handed,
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

-- As in version 2, but it checks the result, explains lookalikes and reads any stored outcome.
CREATE OR REPLACE FUNCTION sendoff.barrier_ack(
    id      text,
    member  bytea,
    ok      boolean DEFAULT true,
    error   text    DEFAULT NULL,
    result  jsonb   DEFAULT NULL,
    channel text    DEFAULT 'sql',
    tenant  text    DEFAULT ''
) RETURNS jsonb
    LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
DECLARE
    l_well    boolean := coalesce(ok, true);
    l_outcome text;
    l_said    json;
    l_row     json;
    l_winner  jsonb;
BEGIN
    l_outcome := '{"ok":' || l_well || coalesce(',"error":' || to_json(error)::text, '')
        || coalesce(',"result":' || result::text, '') || '}';
    IF octet_length(l_outcome) > 8192 THEN
        RETURN jsonb_build_object('refused', 'too_large', 'detail', 'the outcome has '
            || octet_length(l_outcome) || ' bytes as JSON, the limit is 8192');
    ELSIF sendoff.barrier_json_problem(result) IS NOT NULL THEN
        RETURN jsonb_build_object('refused', 'invalid', 'detail',
            'the result ' || sendoff.barrier_json_problem(result));
    ELSIF member IS NULL OR octet_length(member) NOT BETWEEN 1 AND 1024 THEN
        RETURN jsonb_build_object('refused', 'invalid', 'detail', 'a member''s name has 1 to 1024 bytes');
    END IF;
    l_said := sendoff.barrier_resolve_one(coalesce(tenant, ''), id, member, l_well, l_outcome,
        left(coalesce(channel, ''), 64), NULL);
    IF l_said ->> 'refused' IS NOT NULL THEN
        RETURN jsonb_build_object('refused', l_said ->> 'refused', 'detail',
            coalesce(l_said ->> 'detail', 'there is no such barrier'));
    END IF;
    l_row := l_said -> 'rows' -> 0;
    CASE l_row ->> 1
        WHEN 'unknown' THEN
            RETURN jsonb_build_object('refused', 'unknown_member', 'detail',
                encode(member, 'escape') || ' is not on the barrier''s list of members'
                || coalesce(sendoff.barrier_lookalike(coalesce(tenant, ''), id, member), ''));
        WHEN 'late' THEN
            RETURN jsonb_build_object('refused', 'conflict', 'detail',
                'the barrier was closed before this acknowledgement');
        WHEN 'duplicate' THEN
            l_winner := coalesce(sendoff.barrier_jsonb(l_row ->> 3),
                jsonb_build_object('ok', starts_with(l_row ->> 3, '{"ok":true')));
        ELSE
            NULL;
    END CASE;
    RETURN jsonb_build_object(
            'duplicate', l_winner IS NOT NULL,
            'complete', coalesce((l_said ->> 'complete')::boolean, false),
            'remaining', CASE WHEN (l_said ->> 'complete')::boolean THEN 0 END)
        || CASE WHEN l_winner IS NULL THEN '{}'::jsonb ELSE jsonb_build_object(
            'winner', jsonb_build_object('ok', l_winner -> 'ok', 'error', l_winner -> 'error',
                'result', l_winner -> 'result', 'at', sendoff.barrier_time(l_row ->> 2),
                'channel', l_row ->> 4),
            'conflict', l_winner IS DISTINCT FROM l_outcome::jsonb) END;
END
$$;

-- As in version 2, with the run.
CREATE OR REPLACE FUNCTION sendoff.barrier_status(id text, tenant text DEFAULT '') RETURNS jsonb
    LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT jsonb_build_object(
        'id', s ->> 'id', 'total', s -> 'total', 'resolved', s -> 'resolved',
        'pending', s -> 'pending', 'failed', s -> 'failed', 'missing', s -> 'missing',
        'complete', s ->> 'state' IN ('complete', 'deadline'),
        'overdue', coalesce((s ->> 'overdue')::boolean, false), 'dispatched', s -> 'dispatched',
        'state', s ->> 'state', 'reason', s ->> 'reason', 'epoch', s -> 'epoch',
        'run', s -> 'incarnation', 'sealed', s -> 'sealed',
        'created_at', sendoff.barrier_time(s ->> 'created_at'),
        'deadline_at', sendoff.barrier_time(s ->> 'deadline_at'),
        'completed_at', sendoff.barrier_time(s ->> 'completed_at'),
        'last_ack_at', sendoff.barrier_time(s ->> 'last_ack_at'),
        'expires_at', sendoff.barrier_time(s ->> 'expires_at'))
      FROM (SELECT sendoff.barrier_state($2, $1)::json AS s) AS j WHERE s IS NOT NULL
$$;

-- barrier_ack for one run. An overload would make existing calls with untyped parameters ambiguous.
CREATE OR REPLACE FUNCTION sendoff.barrier_ack_run(
    id      text,
    run     text,
    member  bytea,
    ok      boolean DEFAULT true,
    error   text    DEFAULT NULL,
    result  jsonb   DEFAULT NULL,
    channel text    DEFAULT 'sql',
    tenant  text    DEFAULT ''
) RETURNS jsonb
    LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT CASE
        WHEN r ? 'refused' THEN '{"detail": "there is no such barrier"}' || r
        WHEN r ->> 'run' = lower(btrim($2)) THEN sendoff.barrier_ack($1, $3, $4, $5, $6, $7, $8)
        ELSE '{"refused": "conflict", "detail": "the acknowledgement is for another run of the barrier"}'
    END FROM CAST(sendoff.barrier_run(coalesce($8, ''), $1) AS jsonb) AS r
$$;

CREATE OR REPLACE FUNCTION sendoff.barrier_ack_run(
    id      text,
    run     text,
    member  text,
    ok      boolean DEFAULT true,
    error   text    DEFAULT NULL,
    result  jsonb   DEFAULT NULL,
    channel text    DEFAULT 'sql',
    tenant  text    DEFAULT ''
) RETURNS jsonb
    LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT sendoff.barrier_ack_run($1, $2, convert_to($3, 'UTF8'), $4, $5, $6, $7, $8)
$$;

-- Roles that can acknowledge get the new functions without another `roles` command. So does the owner
-- of the existing functions, which call them.
DO $$
DECLARE
    g record;
BEGIN
    FOR g IN SELECT DISTINCT n.oid::regprocedure AS added, a.grantee::regrole AS grantee
               FROM (VALUES ('barrier_ack', 'barrier_ack_run', false),
                            ('barrier_resolve', 'barrier_run', false),
                            ('barrier_witness', 'barrier_unusable', false),
                            ('barrier_ack', 'barrier_json_problem', true),
                            ('barrier_ack', 'barrier_jsonb', true),
                            ('barrier_ack', 'barrier_lookalike', true)) AS v(model, added, owner_only),
                    pg_catalog.pg_proc o, aclexplode(o.proacl) AS a, pg_catalog.pg_proc n
              WHERE o.pronamespace = to_regnamespace('sendoff') AND o.proname = v.model
                AND n.pronamespace = o.pronamespace AND n.proname = v.added
                AND a.grantee <> 0 AND (a.grantee = o.proowner OR NOT v.owner_only)
    LOOP
        EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %s', g.added, g.grantee);
    END LOOP;
END
$$;
