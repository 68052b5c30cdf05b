-- Lets a data-only dump load into a migrated database.

-- A restore loads message_key before the outbox. pg_dump's scripts turn check_function_bodies off,
-- and testing that costs a send much less than ON CONFLICT would.
--
-- A transition table cannot be qualified. On another table `sent` could be anything, so only the
-- owner may execute this function, which attaching it requires.
CREATE OR REPLACE FUNCTION sendoff.record_keys() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
AS $$
BEGIN
    IF pg_catalog.current_setting('check_function_bodies') OPERATOR(pg_catalog.=) 'on' THEN
        INSERT INTO sendoff.message_key (id, source, seq) SELECT s.id, s.source, s.seq FROM sent s;
    ELSE
        INSERT INTO sendoff.message_key (id, source, seq) SELECT s.id, s.source, s.seq FROM sent s
         WHERE NOT EXISTS (SELECT FROM sendoff.message_key m
                            WHERE (m.id, m.source, m.seq) OPERATOR(pg_catalog.=) (s.id, s.source, s.seq));
    END IF;
    -- The result is ignored. Unlike NULL, a variable needs no expression.
    RETURN NEW;
END
$$;

-- A restored setting replaces the row that a migration inserted. This is a constraint because a
-- restore may disable triggers. It runs with the caller's privileges.
CREATE OR REPLACE FUNCTION sendoff.replace_on_copy(settings regclass) RETURNS boolean
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF strpos(replace(current_query(), '"', ''), replace(format('COPY %s ', settings), '"', '')) > 0 THEN
        EXECUTE format('DELETE FROM %s', settings);
    END IF;
    RETURN true;
END
$$;
GRANT EXECUTE ON FUNCTION sendoff.replace_on_copy(regclass) TO PUBLIC;

-- In the order in which handlers and relays use them. Senders wait from here until the commit.
LOCK TABLE sendoff.inbox_retention, sendoff.outbox, sendoff.retention;
ALTER TABLE sendoff.inbox_retention DROP CONSTRAINT IF EXISTS replace_on_copy,
    ADD CONSTRAINT replace_on_copy CHECK (sendoff.replace_on_copy(tableoid));
ALTER TABLE sendoff.retention DROP CONSTRAINT IF EXISTS replace_on_copy,
    ADD CONSTRAINT replace_on_copy CHECK (sendoff.replace_on_copy(tableoid));

