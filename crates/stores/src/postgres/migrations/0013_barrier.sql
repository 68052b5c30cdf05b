-- Its body has backslashes in an ordinary string, and each session parses the body again.
ALTER FUNCTION sendoff.barrier_create(text, bytea[], text, jsonb, interval, text, bigint, text,
    boolean, boolean, boolean, text) SET standard_conforming_strings = on;

-- A handler keeps its locks while it works, so another must not fail after the usual two seconds. Handlers are
-- recognized by their cursor. The calling function restores the setting.
CREATE OR REPLACE FUNCTION sendoff.barrier_wait_longer() RETURNS void
    LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
    PERFORM set_config('lock_timeout', coalesce(nullif(current_setting('statement_timeout'), '0'), '1min'), true)
       FROM pg_catalog.pg_cursors c WHERE c.name = 'inbox_handler' OR starts_with(c.name, 'sendoff_handler');
END
$$;

-- These three only gain the call of barrier_wait_longer.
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
      FROM sendoff.barrier b
     WHERE b.tenant = p_tenant AND b.id = p_id AND NOT b.gone AND b.state = 'open' AND b.plain
       AND clock_timestamp() < b.expires_at - interval '1 hour'
       AND (p_epoch IS NULL OR p_epoch = b.epoch)
       AND NOT b.first_failure
       AND m.barrier = ANY (ARRAY[b.no]) AND m.name = p_name AND NOT m.watched
       AND coalesce(m.resolved_at, 'infinity') = 'infinity';
    IF FOUND THEN
        RETURN '{}';
    END IF;
    RETURN sendoff.barrier_resolve(p_tenant, p_id, ARRAY[p_name], ARRAY[p_ok], ARRAY[p_outcome],
                                   p_channel, false, p_epoch);
END
$$;

CREATE OR REPLACE FUNCTION sendoff.barrier_settle(
    p_no bigint, p_groups text[], p_short bigint[]
) RETURNS text
    LANGUAGE plpgsql VOLATILE
AS $$
DECLARE
    l_state text;
    l_short boolean := false;
BEGIN
    PERFORM sendoff.barrier_wait_longer();
    FOR i IN 1..cardinality(p_groups) LOOP
        p_short[i] := sendoff.barrier_hand_on_patiently(p_no, p_groups[i], p_short[i]);
    END LOOP;
    IF 0 = ALL (p_short) THEN
        RETURN 'open';
    END IF;
    UPDATE sendoff.barrier b SET version = b.version + 1 WHERE b.no = p_no
        RETURNING b.state INTO l_state;
    IF l_state <> 'open' THEN
        -- Closed meanwhile: whoever closes it completes it.
        RETURN l_state;
    END IF;
    -- Nothing was left that is not watched; unless a growth, or a watch taken back, came before the
    -- lock.
    FOR i IN 1..cardinality(p_groups) LOOP
        IF p_short[i] > 0
           AND sendoff.barrier_hand_on(p_no, p_groups[i], p_short[i], true) < p_short[i] THEN
            l_short := true;
        END IF;
    END LOOP;
    IF l_short THEN
        RETURN sendoff.barrier_evaluate(p_no, false);
    END IF;
    RETURN 'open';
END
$$;

CREATE OR REPLACE FUNCTION sendoff.barrier_lock(p_tenant text, p_id text) RETURNS sendoff.barrier
    LANGUAGE plpgsql VOLATILE
AS $$
DECLARE
    h sendoff.barrier;
BEGIN
    PERFORM sendoff.barrier_wait_longer();
    SELECT b.* INTO h FROM sendoff.barrier b
     WHERE b.tenant = p_tenant AND b.id = p_id AND NOT b.gone;
    IF h.no IS NOT NULL THEN
        UPDATE sendoff.barrier b SET version = b.version + 1 WHERE b.no = h.no RETURNING b.* INTO h;
    END IF;
    RETURN h;
END
$$;

