-- The inbox for consumers in any language.

-- Deletes up to max_rows expired admissions and returns their number. It never waits for a lock.
CREATE OR REPLACE FUNCTION sendoff.inbox_prune(max_rows integer DEFAULT 10000) RETURNS bigint
    LANGUAGE plpgsql VOLATILE SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
DECLARE
    l_before  timestamptz := now() - (SELECT r.keep_for FROM sendoff.inbox_retention r);
    l_deleted bigint;
BEGIN
    IF NOT EXISTS (SELECT FROM sendoff.inbox i WHERE i.handled_at < l_before) THEN
        RETURN 0;
    END IF;
    BEGIN
        DELETE FROM sendoff.inbox WHERE ctid = ANY (ARRAY(
            SELECT i.ctid FROM sendoff.inbox i WHERE i.handled_at < l_before
             ORDER BY i.handled_at LIMIT max_rows FOR UPDATE SKIP LOCKED));
        GET DIAGNOSTICS l_deleted = ROW_COUNT;
        RETURN l_deleted;
    EXCEPTION WHEN serialization_failure THEN
        -- Another transaction deleted them after this one took its snapshot.
        RETURN 0;
    END;
END
$$;

-- Returns true the first time for each consumer, source and id. Runs with the caller's privileges.
CREATE OR REPLACE FUNCTION sendoff.inbox_admit(consumer text, source text, id anycompatible)
    RETURNS boolean
    LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
DECLARE
    l_problem text := CASE
        WHEN coalesce(octet_length(consumer), 0) NOT BETWEEN 1 AND 255
            THEN 'consumer must have 1 to 255 bytes'
        WHEN source IS NULL OR octet_length(source) > 1024
            THEN 'source must not be null, and have at most 1024 bytes'
        WHEN coalesce(octet_length(id::text), 0) NOT BETWEEN 1 AND 1024
            THEN 'id must have 1 to 1024 bytes'
        WHEN pg_typeof(id) = 'bytea'::regtype THEN 'id must be text, a number or a UUID, not bytes'
    END;
BEGIN
    IF l_problem IS NOT NULL THEN
        RAISE invalid_parameter_value USING MESSAGE = 'inbox_admit: ' || l_problem;
    END IF;
    INSERT INTO sendoff.inbox (consumer, source, id) VALUES (consumer, source, id::text)
        ON CONFLICT ON CONSTRAINT inbox_pkey DO NOTHING;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    -- No relay may be running. At SERIALIZABLE, reading the oldest rows can conflict with concurrent
    -- admissions, so it is done rarely and in larger batches.
    IF current_setting('transaction_isolation') <> 'serializable' THEN
        PERFORM sendoff.inbox_prune(10);
    ELSIF random() < 0.01 THEN
        PERFORM sendoff.inbox_prune(1000);
    END IF;
    RETURN true;
END
$$;
