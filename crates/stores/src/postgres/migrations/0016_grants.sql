REVOKE ALL ON FUNCTION sendoff.outbox_check_listing, sendoff.outbox_list_messages, sendoff.outbox_count_messages,
    sendoff.outbox_message_details, sendoff.outbox_abort, sendoff.delivery_keep_result FROM PUBLIC;

-- Existing roles get what they need without another `roles` command. Each kind of role is recognized by
-- a privilege that it has.
DO $$
DECLARE
    g record;
BEGIN
    FOR g IN
        SELECT v.added, a.grantee::regrole AS grantee
          FROM (VALUES ('outbox_delivery', 'SELECT', 'SELECT ON sendoff.outbox_result, sendoff.outbox_abort, sendoff.outbox_limit'),
                       ('outbox_outcome', 'DELETE', 'DELETE ON sendoff.outbox_result, sendoff.outbox_abort, sendoff.outbox_limit'),
                       ('outbox_worker', 'INSERT', 'UPDATE (settled_at) ON sendoff.outbox_abort'),
                       ('outbox_worker', 'INSERT', 'INSERT, UPDATE ON sendoff.outbox_limit'),
                       ('outbox_delivery', 'DELETE', 'UPDATE (claimed_at, started_at, group_name) ON sendoff.outbox_delivery'),
                       ('outbox_delivery', 'DELETE', 'EXECUTE ON FUNCTION sendoff.outbox_abort')) AS v (object, privilege_type, added)
          JOIN pg_catalog.pg_class c ON c.relnamespace = to_regnamespace('sendoff') AND c.relname = v.object
          JOIN aclexplode(c.relacl) AS a ON a.privilege_type = v.privilege_type AND a.grantee <> 0
        UNION ALL
        SELECT v.added, a.grantee::regrole
          FROM (VALUES ('delivery_check_claim', 'EXECUTE ON FUNCTION sendoff.delivery_keep_result'),
                       ('outbox_message_status', 'EXECUTE ON FUNCTION sendoff.outbox_list_messages'),
                       ('outbox_message_status', 'EXECUTE ON FUNCTION sendoff.outbox_count_messages'),
                       ('outbox_message_status', 'EXECUTE ON FUNCTION sendoff.outbox_message_details')) AS v (object, added)
          JOIN pg_catalog.pg_proc p ON p.pronamespace = to_regnamespace('sendoff') AND p.proname = v.object
          JOIN aclexplode(p.proacl) AS a ON a.grantee <> 0
    LOOP
        EXECUTE format('GRANT %s TO %s', g.added, g.grantee);
    END LOOP;
END $$;
