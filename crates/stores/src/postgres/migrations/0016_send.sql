-- The default id is a UUID of version 7, which begins with the time. New ids are then neighbours in each index.
-- Random ones would touch a different page each, and write its whole image to the WAL after every checkpoint.
--
-- The expression is repeated, because a function of its own would need another privilege from every sender.

CREATE OR REPLACE FUNCTION sendoff.send(
    topic   text,
    key     text        DEFAULT NULL,
    body    bytea       DEFAULT '',
    headers jsonb       DEFAULT '{}',
    source  text        DEFAULT 'sql',
    id      text        DEFAULT NULL,
    due_at  timestamptz DEFAULT NULL
) RETURNS text
    LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
    IF id IS NULL THEN
        id := pg_catalog.concat(
            pg_catalog.lpad(pg_catalog.to_hex((pg_catalog.date_part('epoch', pg_catalog.clock_timestamp())
                                               OPERATOR(pg_catalog.*) 1000)::pg_catalog.int8), 12, '0'),
            '7', pg_catalog.substr(pg_catalog.gen_random_uuid()::pg_catalog.text, 16))::pg_catalog.uuid;
    END IF;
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
    id      text        DEFAULT NULL,
    due_at  timestamptz DEFAULT NULL
) RETURNS text
    LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
    IF id IS NULL THEN
        id := pg_catalog.concat(
            pg_catalog.lpad(pg_catalog.to_hex((pg_catalog.date_part('epoch', pg_catalog.clock_timestamp())
                                               OPERATOR(pg_catalog.*) 1000)::pg_catalog.int8), 12, '0'),
            '7', pg_catalog.substr(pg_catalog.gen_random_uuid()::pg_catalog.text, 16))::pg_catalog.uuid;
    END IF;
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
    id      text        DEFAULT NULL,
    due_at  timestamptz DEFAULT NULL
) RETURNS text
    LANGUAGE plpgsql VOLATILE
AS $$
DECLARE
    typed pg_catalog.jsonb;
BEGIN
    IF id IS NULL THEN
        id := pg_catalog.concat(
            pg_catalog.lpad(pg_catalog.to_hex((pg_catalog.date_part('epoch', pg_catalog.clock_timestamp())
                                               OPERATOR(pg_catalog.*) 1000)::pg_catalog.int8), 12, '0'),
            '7', pg_catalog.substr(pg_catalog.gen_random_uuid()::pg_catalog.text, 16))::pg_catalog.uuid;
    END IF;
    IF headers OPERATOR(pg_catalog.<>) '{}' THEN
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
