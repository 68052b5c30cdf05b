-- A row that is inserted while triggers are disabled gets the lane -1. A relay that meets one calls
-- lanes_assign and fetches again, so no later message of its key overtakes it.

-- Does for the oldest such rows what check_message would have done. A row that it would have refused
-- is quarantined, with names that fit. Returns the number of rows.
CREATE OR REPLACE FUNCTION sendoff.lanes_assign(rows_max bigint) RETURNS integer
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
DECLARE
    seqs bigint[] := ARRAY(SELECT seq FROM sendoff.outbox WHERE lane < 0 ORDER BY seq LIMIT rows_max FOR NO KEY UPDATE);
BEGIN
    UPDATE sendoff.outbox
       SET quarantined_at = now(), quarantine_reason = 'undecodable', holds = false,
           last_error = 'its id, source, topic or key was empty or too long, and has been changed to fit',
           id = CASE WHEN octet_length(id) BETWEEN 1 AND 255 THEN id ELSE left(id, 60) || '...' END,
           source = CASE WHEN octet_length(source) BETWEEN 1 AND 255 THEN source ELSE left(source, 60) || '...' END,
           topic = CASE WHEN octet_length(topic) BETWEEN 1 AND 255 THEN topic ELSE left(topic, 60) || '...' END,
           key = CASE WHEN octet_length(key) <= 1024 THEN key ELSE left(key, 250) || '...' END
     WHERE seq = ANY (seqs) AND (greatest(octet_length(id), octet_length(source), octet_length(topic)) > 255
           OR least(id, source, topic) = '' OR octet_length(key) > 1024);
    UPDATE sendoff.outbox SET lane = get_byte(decode(md5(coalesce(key, id)), 'hex'), 3) & 63 WHERE seq = ANY (seqs);
    RETURN cardinality(seqs);
END
$$;

-- Existing relays get it without another `roles` command.
DO $$
DECLARE
    relay regrole;
BEGIN
    FOR relay IN
        SELECT a.grantee FROM pg_catalog.pg_class c, aclexplode(c.relacl) AS a
         WHERE c.oid = to_regclass('sendoff.lane') AND a.privilege_type = 'UPDATE' AND a.grantee <> 0
    LOOP
        EXECUTE format('GRANT EXECUTE ON FUNCTION sendoff.lanes_assign(bigint) TO %s', relay);
    END LOOP;
END $$;

ALTER TABLE sendoff.outbox ALTER COLUMN lane SET DEFAULT '-1';
CREATE INDEX IF NOT EXISTS outbox_lane_missing ON sendoff.outbox (seq) WHERE lane < 0;
