-- The position of each schedule. Times are microseconds since 1970.
CREATE TABLE IF NOT EXISTS sendoff.outbox_schedule (
    name       text COLLATE "C" NOT NULL PRIMARY KEY,
    definition text NOT NULL,
    next_at    bigint NOT NULL,
    -- The period of the last tick.
    last_at    bigint,
    since      bigint NOT NULL,
    -- A write must name the version that it has read, so only one worker makes each tick.
    version    bigint NOT NULL
) WITH (fillfactor = 50);

-- Existing roles get the table without another `roles` command. A role that may delete deliveries may make ticks.
DO $$
DECLARE
    g record;
BEGIN
    FOR g IN
        SELECT a.grantee::regrole AS grantee, a.privilege_type FROM pg_catalog.pg_class c, aclexplode(c.relacl) AS a
         WHERE c.relnamespace = to_regnamespace('sendoff') AND c.relname = 'outbox_delivery' AND a.grantee <> 0
    LOOP
        IF g.privilege_type = 'SELECT' THEN
            EXECUTE format('GRANT SELECT ON sendoff.outbox_schedule TO %s', g.grantee);
        ELSIF g.privilege_type = 'DELETE' THEN
            EXECUTE format('GRANT INSERT, UPDATE, DELETE ON sendoff.outbox_schedule TO %s', g.grantee);
        END IF;
    END LOOP;
END $$;
