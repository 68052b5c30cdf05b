-- The send functions, version 6. They run with the caller's privileges and read nothing from the table.
--
-- PL/pgSQL keeps the INSERT's plan for the session; a SQL function plans it at every call. Setting
-- search_path has a cost per call too, so functions that use only qualified names omit it.

CREATE OR REPLACE FUNCTION sendoff.send(
    topic   text,
    key     text        DEFAULT NULL,
    body    bytea       DEFAULT '',
    headers jsonb       DEFAULT '{}',
    source  text        DEFAULT 'sql',
    id      text        DEFAULT gen_random_uuid()::text,
    due_at  timestamptz DEFAULT NULL
) RETURNS text
    LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
    INSERT INTO sendoff.outbox (id, source, topic, key, headers, body, due_at)
    VALUES (id, source, topic, key, headers, body, due_at);
    RETURN id;
END
$$;

-- Sends text as UTF-8, unchanged. A string passed to send() is parsed as bytea, with backslash escapes.
CREATE OR REPLACE FUNCTION sendoff.send_text(
    topic   text,
    key     text        DEFAULT NULL,
    body    text        DEFAULT '',
    headers jsonb       DEFAULT '{}',
    source  text        DEFAULT 'sql',
    id      text        DEFAULT gen_random_uuid()::text,
    due_at  timestamptz DEFAULT NULL
) RETURNS text
    LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
    INSERT INTO sendoff.outbox (id, source, topic, key, headers, body, due_at)
    VALUES (id, source, topic, key, headers, pg_catalog.convert_to(body, 'UTF8'), due_at);
    RETURN id;
END
$$;

-- Sends a JSON value, as application/json unless the headers name a content type.
CREATE OR REPLACE FUNCTION sendoff.send_json(
    topic   text,
    key     text        DEFAULT NULL,
    body    jsonb       DEFAULT '{}',
    headers jsonb       DEFAULT '{}',
    source  text        DEFAULT 'sql',
    id      text        DEFAULT gen_random_uuid()::text,
    due_at  timestamptz DEFAULT NULL
) RETURNS text
    LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF jsonb_typeof(headers) <> 'object' THEN
        RAISE invalid_parameter_value USING MESSAGE = 'headers must be a JSON object';
    END IF;
    IF NOT headers @? 'strict $.keyvalue() ? (@.key like_regex "^content-type$" flag "i" && @.value.type() != "null")' THEN
        headers := headers || '{"content-type": "application/json"}';
    END IF;
    INSERT INTO sendoff.outbox (id, source, topic, key, headers, body, due_at)
    VALUES (id, source, topic, key, headers, convert_to(body::text, 'UTF8'), due_at);
    RETURN id;
END
$$;

-- Copy send()'s grants, which an administrator may have narrowed from PUBLIC to named roles.
REVOKE ALL ON FUNCTION
    sendoff.send_text(text, text, text, jsonb, text, text, timestamptz),
    sendoff.send_json(text, text, jsonb, jsonb, text, text, timestamptz)
FROM PUBLIC;
DO $$
DECLARE
    granted record;
BEGIN
    FOR granted IN
        SELECT a.grantee, a.is_grantable
          FROM pg_catalog.pg_proc p
         CROSS JOIN LATERAL aclexplode(coalesce(p.proacl, acldefault('f', p.proowner))) AS a
         WHERE p.pronamespace = to_regnamespace('sendoff') AND p.proname = 'send'
           AND p.proargtypes[2] = 'bytea'::regtype
    LOOP
        EXECUTE format(
            'GRANT EXECUTE ON FUNCTION
                 sendoff.send_text(text, text, text, jsonb, text, text, timestamptz),
                 sendoff.send_json(text, text, jsonb, jsonb, text, text, timestamptz)
             TO %s %s',
            CASE WHEN granted.grantee = 0 THEN 'PUBLIC' ELSE granted.grantee::regrole::text END,
            CASE WHEN granted.is_grantable THEN 'WITH GRANT OPTION' END);
    END LOOP;
END $$;
