-- The replication slots that WAL relays read: their setup, lease and checkpoint. LSNs are byte offsets.
CREATE TABLE IF NOT EXISTS sendoff.wal_slot (
    name             text        COLLATE "C" PRIMARY KEY,
    publication      text        NOT NULL,
    publication_id   bigint      NOT NULL,
    owns_publication boolean     NOT NULL,
    table_id         bigint      NOT NULL,
    -- Identifies the catalog rows that put the table in the publication. Null until setup completes.
    definition       text,
    owner            text,
    lease_until      timestamptz,
    -- The owner's WAL sender, which its successor may terminate.
    sender_pid       integer,
    -- Fencing token, incremented by every new session and every checkpoint.
    revision         bigint      NOT NULL DEFAULT 0,
    -- The slot is never advanced beyond this. Null until an adopted slot is first read.
    confirmed_lsn    bigint,
    -- Pairs of commit LSN and ordinal. All changes before the last pair are done, except the other pairs.
    positions        bigint[]    NOT NULL DEFAULT '{}',
    complete_at      timestamptz NOT NULL DEFAULT now()
) WITH (fillfactor = 25, autovacuum_vacuum_threshold = 1000);

-- Roles that could read the status before this table existed still can.
DO $$
DECLARE
    reader oid;
BEGIN
    FOR reader IN
        SELECT a.grantee FROM pg_catalog.pg_class c CROSS JOIN LATERAL aclexplode(c.relacl) AS a
         WHERE c.oid = to_regclass('sendoff.lane') AND a.privilege_type = 'SELECT'
    LOOP
        EXECUTE format('GRANT SELECT ON sendoff.wal_slot TO %s',
                       CASE WHEN reader = 0 THEN 'PUBLIC' ELSE reader::regrole::text END);
    END LOOP;
END $$;
