
-- `sendoff roles --barrier-commands coordinator` creates the trigger outbox_barrier_guard with this function.
-- It turns the commands and members of any other role into ordinary messages.
-- Every name is qualified, because setting the search path would add to the cost of every send.
CREATE OR REPLACE FUNCTION sendoff.barrier_guard() RETURNS trigger
    LANGUAGE plpgsql
AS $$
BEGIN
    IF pg_catalog.jsonb_exists(NEW.headers, 'sendoff-batch') OR pg_catalog.starts_with(NEW.topic, '$sendoff.barrier') THEN
        IF NOT pg_catalog.has_function_privilege(
                pg_catalog.format('%I.barrier_seal(pg_catalog.text, pg_catalog.text)', TG_TABLE_SCHEMA), 'EXECUTE') THEN
            NEW.headers := NEW.headers OPERATOR(pg_catalog.-) 'sendoff-batch'::pg_catalog.text;
            NEW.topic := CASE WHEN pg_catalog.starts_with(NEW.topic, '$sendoff.barrier')
                              THEN pg_catalog.substr(NEW.topic, 2) ELSE NEW.topic END;
        END IF;
    END IF;
    RETURN NEW;
END
$$;

-- As before, but with that trigger only a coordinator cancels a member.
CREATE OR REPLACE FUNCTION sendoff.cancel(id text, source text DEFAULT 'sql') RETURNS boolean
    LANGUAGE plpgsql VOLATILE SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
DECLARE
    locked bigint;
    batch  text;
BEGIN
    SELECT o.seq, o.headers ->> 'sendoff-batch' INTO locked, batch FROM sendoff.outbox o
     WHERE o.seq = (SELECT m.seq FROM sendoff.message_key m WHERE m.id = $1 AND m.source = $2)
       AND o.id = $1 AND o.source = $2
       AND o.due_at > clock_timestamp() AND left(o.topic, 9) <> '$sendoff.'
       FOR UPDATE OF o;
    IF batch IS NOT NULL AND EXISTS (
        SELECT FROM pg_trigger t, pg_proc p
         WHERE t.tgrelid = to_regclass('sendoff.outbox') AND t.tgname = 'outbox_barrier_guard'
           AND p.pronamespace = to_regnamespace('sendoff') AND p.proname = 'barrier_seal'
           AND NOT has_function_privilege(coalesce(nullif(current_setting('role'), 'none')::name, session_user), p.oid, 'EXECUTE')) THEN
        RAISE insufficient_privilege USING MESSAGE = 'only a coordinator may cancel a member of a batch';
    END IF;
    DELETE FROM sendoff.outbox o WHERE o.seq = locked AND o.due_at > clock_timestamp()
    RETURNING o.headers ->> 'sendoff-batch' INTO batch;
    IF octet_length(batch) BETWEEN 1 AND 255 THEN
        PERFORM sendoff.barrier_report(batch, json_build_object('error', 'cancelled', 'members', ARRAY[$1])::text);
    END IF;
    RETURN FOUND;
END
$$;

-- Existing roles get each new function if they have its nearest older one.
DO $$
DECLARE
    g record;
BEGIN
    FOR g IN
        SELECT p.proname, a.grantee::regrole AS grantee FROM pg_catalog.pg_proc p, aclexplode(p.proacl) AS a
         WHERE p.pronamespace = to_regnamespace('sendoff') AND p.proname IN ('barrier_cancel', 'barrier_sweep') AND a.grantee <> 0
    LOOP
        EXECUTE format(CASE g.proname
            WHEN 'barrier_cancel' THEN 'GRANT EXECUTE ON FUNCTION sendoff.barrier_abort, sendoff.barrier_answered_by TO %s'
            ELSE 'GRANT EXECUTE ON FUNCTION sendoff.barrier_renew, sendoff.barrier_name_text, sendoff.barrier_is_batch TO %s' END, g.grantee);
    END LOOP;
END $$;
