-- As in version 11, but a non-empty error without ok is a failure. The other overloads call this one.
CREATE OR REPLACE FUNCTION sendoff.barrier_ack(
    id      text,
    member  bytea,
    ok      boolean DEFAULT NULL,
    error   text    DEFAULT NULL,
    result  jsonb   DEFAULT NULL,
    channel text    DEFAULT 'sql',
    tenant  text    DEFAULT ''
) RETURNS jsonb
    LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
DECLARE
    l_ok       boolean := coalesce(ok, coalesce(error, '') = '');
    l_tenant   text := coalesce(tenant, '');
    l_channel  text := left(coalesce(channel, ''), 64);
    l_outcome  text;
    l_response json;
    l_row      json;
    l_winner   jsonb;
    l_near     jsonb;
BEGIN
    l_outcome := sendoff.barrier_outcome(l_ok, error, result);
    IF octet_length(l_outcome) > 8192 THEN
        RETURN jsonb_build_object('refused', 'too_large', 'detail', 'the outcome has '
            || octet_length(l_outcome) || ' bytes as JSON, the limit is 8192');
    ELSIF l_ok AND sendoff.barrier_json_problem(result) IS NOT NULL THEN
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
