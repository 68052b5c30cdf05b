-- Its body has backslashes in an ordinary string, and each session parses the body again.
ALTER FUNCTION sendoff.barrier_create(text, bytea[], text, jsonb, interval, text, bigint, text,
    boolean, boolean, boolean, text) SET standard_conforming_strings = on;

-- A handler keeps its locks while it works, so another must not fail after the usual two seconds. Handlers are
-- recognized by their cursor. The calling function restores the setting.
CREATE OR REPLACE FUNCTION sendoff.barrier_wait_longer() RETURNS void
    LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
    PERFORM set_config('lock_timeout', coalesce(nullif(current_setting('statement_timeout'), '0'), '1min'), true)
       FROM pg_catalog.pg_cursors c WHERE c.name = 'inbox_handler' OR c.is_holdable AND strpos(c.name, '_handler') > 0;
END
$$;

-- The functions that wait for locks begin with that call, and are otherwise unchanged.
DO $$
DECLARE
    f record;
BEGIN
    FOR f IN SELECT p.oid, p.prosrc, strpos(p.prosrc, chr(10) || 'BEGIN') + 6 AS body FROM pg_catalog.pg_proc p
              WHERE p.pronamespace = to_regnamespace('sendoff') AND strpos(p.prosrc, 'barrier_wait_longer') = 0
                AND p.proname IN ('barrier_resolve', 'barrier_resolve_one', 'barrier_lock')
    LOOP
        EXECUTE replace(pg_get_functiondef(f.oid), f.prosrc,
                        overlay(f.prosrc PLACING ' PERFORM sendoff.barrier_wait_longer();' FROM f.body FOR 0));
    END LOOP;
END
$$;

