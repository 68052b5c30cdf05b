-- Removing a subscriber deletes its items, and an operator may not delete those of tenants.
CREATE OR REPLACE FUNCTION sendoff.outbox_forget_subscriber(p_keys bytea[]) RETURNS void
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    DELETE FROM sendoff.item i WHERE i.tenant = '$sendoff.subscribers' AND i.key = ANY (p_keys)
$$;
REVOKE ALL ON FUNCTION sendoff.outbox_forget_subscriber(bytea[]) FROM PUBLIC;

-- Existing host and operator roles get that function and the new columns without another `roles` command.
DO $$
DECLARE
    grantee regrole;
BEGIN
    FOR grantee IN
        SELECT a.grantee FROM pg_catalog.pg_attribute t, aclexplode(t.attacl) AS a
         WHERE t.attrelid = to_regclass('sendoff.outbox_delivery') AND t.attname = 'attempts'
           AND a.privilege_type = 'UPDATE' AND a.grantee <> 0
    LOOP
        EXECUTE format('GRANT UPDATE (inherited_failures, inherited_since, overtaken) ON sendoff.outbox_delivery TO %s', grantee);
        EXECUTE format('GRANT EXECUTE ON FUNCTION sendoff.outbox_forget_subscriber TO %s', grantee);
    END LOOP;
END $$;
