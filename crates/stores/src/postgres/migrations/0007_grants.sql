-- Existing roles get the new functions without another `roles` command: each goes to the roles that
-- can execute its model. Only relays, operators and the owner have barrier_close, and a relay's doctor
-- expects it to have every function but those that manage barriers.
DO $$
DECLARE
    g record;
BEGIN
    FOR g IN
        WITH holder AS (
            SELECT p.proname::text AS model, a.grantee
              FROM pg_catalog.pg_proc p, aclexplode(coalesce(p.proacl, acldefault('f', p.proowner))) AS a
             WHERE p.pronamespace = to_regnamespace('sendoff')
            UNION
            SELECT 'inbox', a.grantee
              FROM pg_catalog.pg_class c, aclexplode(c.relacl) AS a
             WHERE c.oid = to_regclass('sendoff.inbox') AND a.privilege_type = 'INSERT')
        SELECT DISTINCT n.oid::regprocedure AS added, h.grantee::regrole AS grantee
          FROM (VALUES ('barrier_create', '{barrier_create,barrier_check}'::text[]),
                       ('barrier_ack', '{barrier_ack,barrier_check}'),
                       ('barrier_ack_run', '{barrier_ack_run}'),
                       ('barrier_seal', '{barrier_change}'),
                       ('barrier_page', '{barrier_results}'),
                       ('inbox', '{inbox_admit,inbox_prune}'),
                       ('barrier_close', '{barrier_change,barrier_name_json,barrier_name_folded,
                                           barrier_record_refusal,inbox_admit,inbox_prune}')) AS v(model, added)
          JOIN holder h ON h.model = v.model AND h.grantee <> 0
          JOIN pg_catalog.pg_proc n
            ON n.pronamespace = to_regnamespace('sendoff') AND n.proname::text = ANY (v.added)
    LOOP
        EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %s', g.added, g.grantee);
    END LOOP;
END
$$;
