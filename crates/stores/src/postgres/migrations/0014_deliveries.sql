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

-- As in version 13, with fewer expressions. PL/pgSQL sets up each expression again in every transaction.
CREATE OR REPLACE FUNCTION sendoff.delivery_begin(names text[], limit_ms integer) RETURNS text
LANGUAGE plpgsql AS $$
DECLARE
    settings text[];
    added text;
BEGIN
    settings := ARRAY[
        CASE WHEN current_setting('statement_timeout') = '0' OR current_setting('statement_timeout')::interval > limit_ms * interval '1ms'
             THEN set_config('statement_timeout', limit_ms::text, true) END,
        CASE WHEN current_setting('idle_in_transaction_session_timeout') = '0'
               OR current_setting('idle_in_transaction_session_timeout')::interval > limit_ms * interval '1ms'
             THEN set_config('idle_in_transaction_session_timeout', limit_ms::text, true) END,
        CASE WHEN version() LIKE ANY ('{%linux%,%darwin%,%bsd%}') THEN set_config('client_connection_check_interval', '250', true) END];
    FOR n IN 2..cardinality(names) BY 2 LOOP
        INSERT INTO sendoff.inbox (consumer, source, id)
        VALUES (convert_from(decode(names[1], 'hex'), 'UTF8'), convert_from(decode(names[n], 'hex'), 'UTF8'),
                convert_from(decode(names[n + 1], 'hex'), 'UTF8'))
        ON CONFLICT DO NOTHING;
        added := coalesce(added, '') || CASE WHEN FOUND THEN '1' ELSE '0' END;
    END LOOP;
    RETURN coalesce(added, '');
END $$;

-- As in version 13. Every name is qualified, because setting the search path costs more than the query.
CREATE OR REPLACE FUNCTION sendoff.delivery_check_claim(seq bigint, claim bigint) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET enable_seqscan = off AS $$
BEGIN
    PERFORM FROM sendoff.outbox_delivery d
      WHERE d.seq OPERATOR(pg_catalog.=) $1 AND coalesce(d.claim, 0) OPERATOR(pg_catalog.=) $2 FOR KEY SHARE;
    IF FOUND THEN
        RETURN FOUND;
    END IF;
    RAISE object_not_in_prerequisite_state USING MESSAGE = 'the delivery was taken over or discarded';
END $$;

-- Whether an open transaction has recorded this message in the inbox. Only an insert can meet an uncommitted row,
-- so this tries one and undoes it. Operators may call it, although they may not insert.
CREATE OR REPLACE FUNCTION sendoff.delivery_is_running(text, text, text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1ms' AS $$
BEGIN
    INSERT INTO sendoff.inbox (consumer, source, id) VALUES ($1, $2, $3) ON CONFLICT DO NOTHING;
    RAISE no_data_found;
EXCEPTION
    WHEN no_data_found THEN RETURN false;
    WHEN lock_not_available THEN RETURN true;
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
