-- Deletes expired inbox rows, except those of deliveries that still wait: without its row, such a delivery
-- would be applied again. A give-up delivery has a consumer name of its own.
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
            SELECT i.ctid FROM sendoff.inbox i
             WHERE i.handled_at < l_before
               AND (SELECT true FROM sendoff.outbox_delivery d
                     WHERE d.id = i.id AND d.source = i.source AND (d.subscriber = i.consumer OR d.give_up IS NOT NULL)
                     LIMIT 1) IS NULL
             ORDER BY i.handled_at LIMIT max_rows FOR UPDATE OF i SKIP LOCKED));
        GET DIAGNOSTICS l_deleted = ROW_COUNT;
        RETURN l_deleted;
    EXCEPTION WHEN serialization_failure THEN
        -- Another transaction deleted them after this one took its snapshot.
        RETURN 0;
    END;
END
$$;

-- Every sweep of the inbox now calls that function, because a consumer may not read the deliveries.
DO $$
DECLARE
    sweeper regrole;
BEGIN
    FOR sweeper IN
        SELECT a.grantee::regrole FROM pg_catalog.pg_class c, aclexplode(c.relacl) AS a
         WHERE c.oid = to_regclass('sendoff.inbox') AND a.privilege_type = 'DELETE' AND a.grantee NOT IN (0, c.relowner)
    LOOP
        EXECUTE format('GRANT EXECUTE ON FUNCTION sendoff.inbox_prune TO %s', sweeper);
    END LOOP;
END $$;
