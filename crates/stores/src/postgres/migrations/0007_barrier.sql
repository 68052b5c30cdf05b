-- The rest of the barrier functions for every language.
--
-- Released grants name some functions without their arguments, which an overload would make
-- ambiguous. Only barrier_create, barrier_ack and barrier_ack_run may be overloaded.

-- A member's name in JSON: a string, or an object with base64 if it is not valid text.
CREATE OR REPLACE FUNCTION sendoff.barrier_name_json(p_name bytea) RETURNS jsonb
    LANGUAGE plpgsql STABLE STRICT
AS $$
BEGIN
    RETURN to_jsonb(convert_from(p_name, 'UTF8'));
EXCEPTION WHEN data_exception THEN
    RETURN jsonb_build_object('base64', translate(encode(p_name, 'base64'), chr(10), ''));
END
$$;

-- A name without differences in case, URL encoding, surrounding space or invisible characters.
CREATE OR REPLACE FUNCTION sendoff.barrier_name_folded(p_name bytea) RETURNS text
    LANGUAGE plpgsql STABLE STRICT
AS $$
DECLARE
    l_text text;
BEGIN
    l_text := convert_from(p_name, 'UTF8');
    IF strpos(l_text, '%') > 0 THEN
        SELECT convert_from(string_agg(
                   coalesce(decode(u.part[1], 'hex'), convert_to(u.part[2], 'UTF8')), '' ORDER BY u.n),
               'UTF8')
          INTO l_text
          FROM regexp_matches(l_text, '%([0-9A-Fa-f]{2})|([^%]+|%)', 'g') WITH ORDINALITY AS u(part, n);
    END IF;
    RETURN lower(btrim(translate(normalize(l_text, NFKC),
        '+' || chr(173) || chr(8203) || chr(8206) || chr(65279), ' '), E' \t\r\n'));
EXCEPTION WHEN data_exception THEN
    RETURN lower(encode(p_name, 'escape'));
END
$$;

-- Records an unknown or late acknowledgement for `barrier why`, and returns similar members' names.
-- Unlike barrier_witness it runs in the caller's transaction, so it must not wait for another.
CREATE OR REPLACE FUNCTION sendoff.barrier_record_refusal(
    p_tenant text, p_id text, p_kind text, p_name bytea, p_ok boolean, p_channel text
) RETURNS jsonb
    LANGUAGE plpgsql VOLATILE
AS $$
DECLARE
    l_no     bigint := (SELECT b.no FROM sendoff.barrier b
                         WHERE b.tenant = p_tenant AND b.id = p_id AND NOT b.gone);
    l_folded text;
    l_near   bytea[] := '{}';
BEGIN
    IF p_kind = 'unknown' THEN
        l_folded := sendoff.barrier_name_folded(p_name);
        l_near := ARRAY(SELECT sendoff.barrier_names(p_tenant, p_id, ARRAY[convert_to(l_folded, 'UTF8')], 0));
        IF cardinality(l_near) = 0 THEN
            l_near := ARRAY(SELECT n FROM sendoff.barrier_names(p_tenant, p_id, '{}', 20000) AS n
                             WHERE sendoff.barrier_name_folded(n) = l_folded LIMIT 5);
        END IF;
    END IF;
    INSERT INTO sendoff.barrier_evidence (barrier, kind, member, near, ok, channel)
    VALUES (l_no, p_kind, p_name, l_near, p_ok, p_channel);
    BEGIN
        DELETE FROM sendoff.barrier_evidence e WHERE e.barrier = l_no AND e.n = ANY (ARRAY(
            SELECT o.n FROM sendoff.barrier_evidence o WHERE o.barrier = l_no AND o.n <= (
                SELECT k.n FROM sendoff.barrier_evidence k WHERE k.barrier = l_no
                 ORDER BY k.n DESC OFFSET 100 LIMIT 1)
               FOR UPDATE SKIP LOCKED));
    EXCEPTION WHEN serialization_failure THEN
        -- Another transaction deleted them after this one took its snapshot.
        NULL;
    END;
    RETURN (SELECT jsonb_agg(sendoff.barrier_name_json(n)) FROM unnest(l_near) AS n);
END
$$;

-- As in version 6, but it records unknown and late acknowledgements and suggests similar names.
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
    l_ok       boolean := coalesce(ok, true);
    l_tenant   text := coalesce(tenant, '');
    l_channel  text := left(coalesce(channel, ''), 64);
    l_outcome  text;
    l_response json;
    l_row      json;
    l_winner   jsonb;
    l_near     jsonb;
BEGIN
    l_outcome := '{"ok":' || l_ok || coalesce(',"error":' || to_json(error)::text, '')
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
    l_response := sendoff.barrier_resolve_one(l_tenant, id, member, l_ok, l_outcome, l_channel, NULL);
    IF l_response ->> 'refused' IS NOT NULL THEN
        RETURN jsonb_build_object('refused', l_response ->> 'refused', 'detail',
            coalesce(l_response ->> 'detail', 'there is no such barrier'));
    END IF;
    l_row := l_response -> 'rows' -> 0;
    CASE l_row ->> 1
        WHEN 'unknown' THEN
            l_near := sendoff.barrier_record_refusal(l_tenant, id, 'unknown', member, l_ok, l_channel);
            RETURN jsonb_strip_nulls(jsonb_build_object('refused', 'unknown_member', 'near', l_near,
                'detail', encode(member, 'escape') || ' is not on the barrier''s list of members'
                    || coalesce(sendoff.barrier_lookalike(l_tenant, id, member), '')));
        WHEN 'late' THEN
            PERFORM sendoff.barrier_record_refusal(l_tenant, id, 'late', member, l_ok, l_channel);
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
            'complete', coalesce((l_response ->> 'complete')::boolean, false),
            'remaining', CASE WHEN (l_response ->> 'complete')::boolean THEN 0 END)
        || CASE WHEN l_winner IS NULL THEN '{}'::jsonb ELSE jsonb_build_object(
            'winner', jsonb_build_object('ok', l_winner -> 'ok', 'error', l_winner -> 'error',
                'result', l_winner -> 'result', 'at', sendoff.barrier_time(l_row ->> 2),
                'channel', l_row ->> 4),
            'conflict', l_winner IS DISTINCT FROM l_outcome::jsonb) END;
END
$$;

-- As in version 2, but null means the default, since drivers bind an absent option as null.
CREATE OR REPLACE FUNCTION sendoff.barrier_create(
    id                 text,
    members            text[],
    continue_with      text     DEFAULT NULL,
    state              jsonb    DEFAULT NULL,
    deadline           interval DEFAULT NULL,
    on_deadline        text     DEFAULT 'mark',
    at_least           bigint   DEFAULT NULL,
    counting           text     DEFAULT 'resolved',
    first_failure_ends boolean  DEFAULT false,
    sealed             boolean  DEFAULT true,
    strict             boolean  DEFAULT false,
    tenant             text     DEFAULT ''
) RETURNS jsonb
    LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT sendoff.barrier_create($1, CASE WHEN $2 IS NOT NULL THEN
        ARRAY(SELECT convert_to(u.name, 'UTF8') FROM unnest($2) WITH ORDINALITY AS u(name, n)
               ORDER BY u.n) END,
        $3, $4, $5, coalesce($6, 'mark'), $7, coalesce($8, 'resolved'), coalesce($9, false),
        coalesce($10, true), coalesce($11, false), coalesce($12, ''))
$$;

-- PostgreSQL cannot choose between text[] and bytea[] for an untyped list, but prefers text to both.
CREATE OR REPLACE FUNCTION sendoff.barrier_create(
    id                 text,
    members            text,
    continue_with      text     DEFAULT NULL,
    state              jsonb    DEFAULT NULL,
    deadline           interval DEFAULT NULL,
    on_deadline        text     DEFAULT 'mark',
    at_least           bigint   DEFAULT NULL,
    counting           text     DEFAULT 'resolved',
    first_failure_ends boolean  DEFAULT false,
    sealed             boolean  DEFAULT true,
    strict             boolean  DEFAULT false,
    tenant             text     DEFAULT ''
) RETURNS jsonb
    LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    l_members text[];
BEGIN
    BEGIN
        IF members !~ '^[[:space:]]*[[]' THEN
            l_members := members::text[];
        ELSIF members::jsonb @? 'strict $[*] ? (@.type() != "string" && @.type() != "number")' THEN
            RAISE data_exception;
        ELSIF members IS NOT NULL THEN
            l_members := ARRAY(SELECT jsonb_array_elements_text(members::jsonb));
        END IF;
    EXCEPTION WHEN data_exception THEN
        RETURN jsonb_build_object('refused', 'invalid', 'detail',
            'members must be an array, or a JSON array of names');
    END;
    RETURN sendoff.barrier_create($1, l_members, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12);
END
$$;

-- Members are often row ids, which drivers bind as integers or UUIDs. A polymorphic overload would
-- make existing calls with varchar[] ambiguous.
DO $overloads$
DECLARE
    l_type text;
    l_ack  text := 'ok boolean DEFAULT true, error text DEFAULT NULL, result jsonb DEFAULT NULL,
        channel text DEFAULT ''sql'', tenant text DEFAULT ''''';
BEGIN
    FOREACH l_type IN ARRAY ARRAY['bigint', 'uuid'] LOOP
        EXECUTE format($sql$
            CREATE OR REPLACE FUNCTION sendoff.barrier_create(
                id text, members %1$s[], continue_with text DEFAULT NULL, state jsonb DEFAULT NULL,
                deadline interval DEFAULT NULL, on_deadline text DEFAULT 'mark',
                at_least bigint DEFAULT NULL, counting text DEFAULT 'resolved',
                first_failure_ends boolean DEFAULT false, sealed boolean DEFAULT true,
                strict boolean DEFAULT false, tenant text DEFAULT ''
            ) RETURNS jsonb LANGUAGE sql VOLATILE AS $$
                SELECT sendoff.barrier_create($1, $2::text[], $3, $4, $5, $6, $7, $8, $9, $10, $11, $12)
            $$;
            CREATE OR REPLACE FUNCTION sendoff.barrier_ack(id text, member %1$s, %2$s)
            RETURNS jsonb LANGUAGE sql VOLATILE AS $$
                SELECT sendoff.barrier_ack($1, $2::text, $3, $4, $5, $6, $7)
            $$;
            CREATE OR REPLACE FUNCTION sendoff.barrier_ack_run(id text, run text, member %1$s, %2$s)
            RETURNS jsonb LANGUAGE sql VOLATILE AS $$
                SELECT sendoff.barrier_ack_run($1, $2, $3::text, $4, $5, $6, $7, $8)
            $$
        $sql$, l_type, l_ack);
    END LOOP;
END
$overloads$;

-- Grows, seals or cancels a barrier. It runs with the caller's privileges, so the grants on the three
-- functions that it calls decide who may.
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
    IF coalesce(action, '') NOT IN ('grow', 'seal', 'cancel') THEN
        RETURN jsonb_build_object('refused', 'invalid', 'detail', 'action must be grow, seal or cancel');
    ELSIF (action = 'grow') = (members IS NULL) THEN
        RETURN jsonb_build_object('refused', 'invalid', 'detail',
            'members is required for grow, and not allowed for seal or cancel');
    ELSIF action = 'seal' THEN
        l_response := sendoff.barrier_seal(l_tenant, id);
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

-- As in version 6, with the remaining fields. The state is left out for a role that could not read it
-- before, such as an acker. Here current_user is the owner, so the session's role is checked.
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
        'expires_at', sendoff.barrier_time(s ->> 'expires_at'),
        'continue_with', s -> 'continue_with', 'on_deadline', s -> 'on_deadline',
        'parent', CASE WHEN s ->> 'parent' IS NOT NULL THEN jsonb_build_object('id', s -> 'parent',
            'member', sendoff.barrier_name_json(decode(s ->> 'parent_member', 'hex'))) END)
        || CASE WHEN EXISTS (
                SELECT FROM pg_proc p
                 WHERE p.proname = 'barrier_state' AND p.pronamespace = to_regnamespace('sendoff')
                   AND has_function_privilege(
                       coalesce(nullif(current_setting('role'), 'none')::name, session_user), p.oid, 'EXECUTE'))
            THEN jsonb_build_object('state_value', sendoff.barrier_jsonb(s ->> 'handed'))
            ELSE '{}' END
      FROM CAST(sendoff.barrier_state(coalesce($2, ''), $1) AS json) AS s WHERE s IS NOT NULL
$$;

-- Every member with its outcome, in byte order. No rows would look like an empty barrier, so a
-- missing one is an error.
CREATE OR REPLACE FUNCTION sendoff.barrier_results(
    id       text,
    after    text   DEFAULT NULL,
    max_rows bigint DEFAULT NULL,
    tenant   text   DEFAULT ''
) RETURNS TABLE (
    member text, status text, error text, result jsonb, resolved_at timestamptz, member_bytes bytea
)
    LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    l_no bigint := (SELECT b.no FROM sendoff.barrier b
                     WHERE b.tenant = coalesce(tenant, '') AND b.id = id AND NOT b.gone
                       AND NOT sendoff.barrier_is_over(b));
BEGIN
    IF l_no IS NULL THEN
        RAISE no_data_found USING MESSAGE = format(
            'not_found: there is no barrier %s: it was never created or has expired', id);
    ELSIF max_rows < 0 THEN
        RAISE invalid_parameter_value USING MESSAGE = 'barrier_results: max_rows must not be negative';
    END IF;
    RETURN QUERY
    SELECT CASE WHEN jsonb_typeof(n) = 'string' THEN n #>> '{}' END,
           CASE WHEN m.missing THEN 'missing' WHEN m.ok THEN 'ok' WHEN NOT m.ok THEN 'failed'
                ELSE 'pending' END,
           o ->> 'error', o -> 'result', CASE WHEN NOT m.missing THEN m.resolved_at END, m.name
      FROM (SELECT * FROM sendoff.barrier_member p
             WHERE p.barrier = l_no AND p.name > coalesce(convert_to(after, 'UTF8'), '')
             ORDER BY p.name LIMIT max_rows) AS m,
           sendoff.barrier_name_json(m.name) AS n, sendoff.barrier_jsonb(m.outcome) AS o
     ORDER BY m.name;
END
$$;

-- Raises an error for a refusal, so that the caller's work cannot commit without the barrier call.
CREATE OR REPLACE FUNCTION sendoff.barrier_check(response jsonb) RETURNS jsonb
    LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF response ? 'refused' THEN
        RAISE SQLSTATE 'SB000' USING MESSAGE = concat(response ->> 'refused', ': ', response ->> 'detail',
            '; did you mean ' || (response -> 'near' -> 0)::text || '?');
    END IF;
    RETURN response;
END
$$;
