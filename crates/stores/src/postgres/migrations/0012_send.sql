-- NULL for an optional argument means its default.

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
    IF id IS NULL THEN id := pg_catalog.gen_random_uuid(); END IF;
    INSERT INTO sendoff.outbox (id, source, topic, key, headers, body, due_at)
    VALUES (id, coalesce(source, 'sql'), topic, key, coalesce(headers, '{}'),
            coalesce(body, ''), due_at);
    RETURN id;
END
$$;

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
    IF id IS NULL THEN id := pg_catalog.gen_random_uuid(); END IF;
    INSERT INTO sendoff.outbox (id, source, topic, key, headers, body, due_at)
    VALUES (id, coalesce(source, 'sql'), topic, key, coalesce(headers, '{}'),
            pg_catalog.convert_to(coalesce(body, ''), 'UTF8'), due_at);
    RETURN id;
END
$$;

CREATE OR REPLACE FUNCTION sendoff.send_json(
    topic   text,
    key     text        DEFAULT NULL,
    body    jsonb       DEFAULT '{}',
    headers jsonb       DEFAULT '{}',
    source  text        DEFAULT 'sql',
    id      text        DEFAULT gen_random_uuid()::text,
    due_at  timestamptz DEFAULT NULL
) RETURNS text
    LANGUAGE plpgsql VOLATILE
AS $$
DECLARE
    typed pg_catalog.jsonb;
BEGIN
    -- The usual call evaluates only this expression.
    IF headers OPERATOR(pg_catalog.<>) '{}' OR id IS NULL THEN
        IF id IS NULL THEN id := pg_catalog.gen_random_uuid(); END IF;
        IF pg_catalog.jsonb_typeof(headers) OPERATOR(pg_catalog.<>) 'object' THEN
            RAISE invalid_parameter_value USING MESSAGE = 'headers must be a JSON object';
        END IF;
        typed := CASE
            WHEN headers OPERATOR(pg_catalog.@?)
                'strict $.keyvalue() ? (@.key like_regex "^content-type$" flag "i" && @.value.type() != "null")'
            THEN headers ELSE headers OPERATOR(pg_catalog.||) '{"content-type": "application/json"}' END;
    END IF;
    INSERT INTO sendoff.outbox (id, source, topic, key, headers, body, due_at)
    VALUES (id, coalesce(source, 'sql'), topic, key, coalesce(typed, '{"content-type": "application/json"}'),
            pg_catalog.convert_to(coalesce(body, '{}')::pg_catalog.text, 'UTF8'), due_at);
    RETURN id;
END
$$;
