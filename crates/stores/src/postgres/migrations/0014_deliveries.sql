-- Deliveries are usually analyzed while there are none. The planner then takes any index that ends in seq for as
-- good as the primary key, and reads all of that index to find one row. These conditions are always true, but they
-- limit each index to the queries that name its own column.
DO $$
BEGIN
    IF EXISTS (SELECT FROM pg_catalog.pg_index i JOIN pg_catalog.pg_class c ON c.oid = i.indexrelid
                WHERE c.relnamespace = to_regnamespace('sendoff') AND i.indpred IS NULL
                  AND c.relname IN ('outbox_delivery_state', 'outbox_delivery_id', 'outbox_delivery_subscriber')) THEN
        DROP INDEX IF EXISTS sendoff.outbox_delivery_state, sendoff.outbox_delivery_id, sendoff.outbox_delivery_subscriber;
    END IF;
END $$;
CREATE INDEX IF NOT EXISTS outbox_delivery_state ON sendoff.outbox_delivery (state, seq) WHERE state IS NOT NULL;
CREATE INDEX IF NOT EXISTS outbox_delivery_id ON sendoff.outbox_delivery (id, seq) WHERE id IS NOT NULL;
CREATE INDEX IF NOT EXISTS outbox_delivery_subscriber ON sendoff.outbox_delivery (state, subscriber, seq) WHERE subscriber IS NOT NULL;

-- Whether an open transaction has recorded this message in the inbox. Only an insert can meet an uncommitted row,
-- so this tries one and undoes it. Operators may call it, although they may not insert.
CREATE OR REPLACE FUNCTION sendoff.delivery_is_running(text, text, text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1ms' AS $$
BEGIN
    INSERT INTO sendoff.inbox (consumer, source, id) VALUES ($1, $2, $3) ON CONFLICT DO NOTHING;
    RAISE no_data_found;
EXCEPTION
    WHEN lock_not_available THEN RETURN true;
    -- If the inbox refuses the row, no handler has recorded it either. An error would stop every other delivery.
    WHEN OTHERS THEN RETURN false;
END $$;

-- Existing roles get the new function without another `roles` command.
DO $$
DECLARE
    grantee regrole;
BEGIN
    FOR grantee IN
        SELECT a.grantee FROM pg_catalog.pg_class c, aclexplode(c.relacl) AS a
         WHERE c.relnamespace = to_regnamespace('sendoff') AND c.relname = 'pause' AND a.privilege_type = 'SELECT' AND a.grantee <> 0
    LOOP
        EXECUTE format('GRANT EXECUTE ON FUNCTION sendoff.delivery_is_running TO %s', grantee);
    END LOOP;
END $$;
