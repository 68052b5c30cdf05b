-- The random id that tells this outbox from every other. A repeated migration keeps it.
CREATE TABLE IF NOT EXISTS sendoff.outbox_identity (
    one              boolean NOT NULL DEFAULT true PRIMARY KEY CHECK (one),
    id               text COLLATE "C" NOT NULL,
    made_at          timestamptz NOT NULL,
    -- The last message that was in the outbox at that time. It may have been published without the id.
    last_earlier_seq bigint NOT NULL,
    CONSTRAINT replace_on_copy CHECK (sendoff.replace_on_copy(tableoid))
);

INSERT INTO sendoff.outbox_identity (id, made_at, last_earlier_seq)
SELECT right(replace(gen_random_uuid()::text, '-', ''), 16), clock_timestamp(), coalesce(max(o.seq), 0) FROM sendoff.outbox o
    -- A data-only dump of an earlier release has been loaded since the row was made.
    ON CONFLICT (one) DO UPDATE SET made_at = excluded.made_at, last_earlier_seq = excluded.last_earlier_seq
    WHERE NOT EXISTS (SELECT FROM sendoff.schema_version v WHERE v.version >= 17);

-- Relays, workers and consumers read the id, and all of them may read the schema's version.
DO $$
DECLARE
    reader regrole;
BEGIN
    FOR reader IN
        SELECT a.grantee::regrole FROM pg_catalog.pg_class c, aclexplode(c.relacl) AS a
         WHERE c.oid = to_regclass('sendoff.schema_version') AND a.privilege_type = 'SELECT' AND a.grantee <> 0
    LOOP
        EXECUTE format('GRANT SELECT ON sendoff.outbox_identity TO %s', reader);
    END LOOP;
END $$;
