-- A line has no delivery at or below any of its floors. Searches start at the highest, and so skip the dead rows
-- that an open snapshot keeps. Rows are never updated, because that would leave dead rows here too. Any may be deleted.
CREATE TABLE IF NOT EXISTS sendoff.outbox_floor (
    seq       bigint NOT NULL PRIMARY KEY,
    line      bigint NOT NULL,
    raised_at bigint NOT NULL
) WITH (vacuum_truncate = false);
-- The condition limits the index to the queries that name a line.
CREATE INDEX IF NOT EXISTS outbox_floor_line ON sendoff.outbox_floor (line, seq) WHERE line IS NOT NULL;

-- After a restore or TRUNCATE the sequence may issue its numbers again, and a floor would hide the new deliveries.
CREATE OR REPLACE FUNCTION sendoff.outbox_lower_floors() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
BEGIN
    DELETE FROM sendoff.outbox_floor f
     WHERE f.seq > (SELECT coalesce(pg_sequence_last_value(to_regclass('sendoff.outbox_delivery_seq_seq')), 0));
    RETURN NULL;
END $$;
CREATE OR REPLACE TRIGGER outbox_lower_floors BEFORE INSERT ON sendoff.outbox_delivery
    FOR EACH STATEMENT EXECUTE FUNCTION sendoff.outbox_lower_floors();

-- Existing roles get what they need without another `roles` command.
DO $$
DECLARE
    g record;
BEGIN
    FOR g IN
        SELECT v.privilege_type, a.grantee::regrole AS grantee
          FROM (VALUES ('outbox_delivery', 'SELECT'), ('outbox_worker', 'INSERT'), ('outbox_outcome', 'DELETE')) AS v (object, privilege_type)
          JOIN pg_catalog.pg_class c ON c.relnamespace = to_regnamespace('sendoff') AND c.relname = v.object
          JOIN aclexplode(c.relacl) AS a ON a.privilege_type = v.privilege_type AND a.grantee <> 0
    LOOP
        EXECUTE format('GRANT %s ON sendoff.outbox_floor TO %s', g.privilege_type, g.grantee);
    END LOOP;
END $$;
