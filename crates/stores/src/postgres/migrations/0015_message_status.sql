-- What has become of a message. The first row describes the message as a whole.
CREATE OR REPLACE FUNCTION sendoff.outbox_message_status(id text, source text DEFAULT 'sql')
    RETURNS TABLE (subscriber text, state text, attempts bigint, error text)
    LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
SELECT subscriber, state, attempts, error FROM (
    SELECT records.*, row_number() OVER (PARTITION BY subscriber ORDER BY has_ended, seq DESC) AS recency FROM (
        SELECT '' AS subscriber, 0 AS has_ended, seq, 0 AS attempts, last_error AS error,
               CASE WHEN quarantined_at IS NOT NULL THEN 'quarantined'
                    WHEN CASE WHEN o.due_at IS NOT NULL THEN (extract(epoch FROM least(greatest(o.due_at, 'epoch'), '9999-12-01 00:00+00')) * 1000000)::bigint END > (SELECT (extract(epoch FROM statement_timestamp()) * 1000000)::bigint) THEN 'delayed'
                    ELSE 'waiting' END AS state
          FROM sendoff.outbox o
         WHERE seq = (SELECT seq FROM sendoff.message_key WHERE id = $1 AND source = $2)
           AND id = $1 AND source = $2
           AND (SELECT 1 FROM sendoff.outbox_fanned_out m WHERE m.seq = o.seq AND m.created_at = (extract(epoch FROM o.created_at) * 1000000)::bigint) IS NULL
        UNION ALL
        SELECT subscriber, 0, seq, attempts, failures::json -> 0 ->> 'error',
               CASE WHEN claim IS NOT NULL THEN 'running' WHEN state = 'parked' THEN 'waiting' ELSE state END
          FROM sendoff.outbox_delivery AS d WHERE id = $1 AND source = $2 AND give_up IS NULL
        UNION ALL
        SELECT subscriber, 1, seq,
               CASE WHEN outcome IN ('handled', 'duplicate') THEN attempts + 1 ELSE attempts END,
               CASE WHEN outcome NOT IN ('handled', 'duplicate') THEN failures::json -> 0 ->> 'error' END,
               CASE outcome WHEN 'duplicate' THEN 'handled' ELSE outcome END
          FROM sendoff.outbox_outcome AS e WHERE id = $1 AND source = $2
        UNION ALL
        SELECT '', 1, 0, 0, NULL, 'unknown'
    ) records
) latest WHERE recency = 1
ORDER BY CASE latest.state WHEN 'quarantined' THEN 0 WHEN 'retrying' THEN 1 WHEN 'running' THEN 2 WHEN 'waiting' THEN 3 WHEN 'delayed' THEN 4 WHEN 'discarded' THEN 5 WHEN 'skipped' THEN 6 WHEN 'superseded' THEN 7 WHEN 'handled' THEN 8 WHEN 'unknown' THEN 9 END, latest.subscriber
$$;
REVOKE ALL ON FUNCTION sendoff.outbox_message_status(text, text) FROM PUBLIC;

-- Existing consumer roles get the function without another `roles` command.
DO $$
DECLARE
    grantee regrole;
BEGIN
    FOR grantee IN
        SELECT a.grantee FROM pg_catalog.pg_proc p, aclexplode(p.proacl) AS a
         WHERE p.oid = to_regproc('sendoff.delivery_check_claim') AND a.grantee <> 0
    LOOP
        EXECUTE format('GRANT EXECUTE ON FUNCTION sendoff.outbox_message_status TO %s', grantee);
    END LOOP;
END $$;
