-- Debezium's table, with further columns of every supported type and of each kind of default.
CREATE TYPE urgency AS ENUM ('low', 'high');
CREATE TABLE outboxevent (
    id uuid PRIMARY KEY DEFAULT gen_random_uuid(), aggregatetype varchar(255) NOT NULL,
    aggregateid varchar(2000), type varchar(255), payload jsonb,
    serial bigserial, "Route" text, document text, blob bytea, part int, small smallint DEFAULT -3,
    flag boolean DEFAULT true, ratio float8, tenant text DEFAULT 'it''s', code char(4), urgency urgency DEFAULT 'low',
    day date, micros timestamp NOT NULL DEFAULT now(), millis timestamp(3), seconds timestamp(0),
    zoned timestamptz DEFAULT CURRENT_TIMESTAMP, zoned3 timestamptz(3), zoned0 timestamptz(0), extra json DEFAULT '{}',
    unmapped numeric
);

CREATE TABLE samples (n serial, document text, is_json boolean DEFAULT true);
INSERT INTO samples (document) VALUES
    ('{"item":"tent","n":2,"x":null}'), (NULL), ('{}'), ('[]'), ('[{"a":1}]'), ('"text"'), ('null'), ('7'),
    ('{"text":"Zoë 🦀 \" \\ / \n\t\b\f\r \u001f \u007f \u2028","🦀 é":true}'),
    ('{"a":1.0,"b":19.90,"c":1e7,"d":0.001,"e":0.00012,"f":12345678.9,"g":-0.0,"h":-0,"i":3000000000,"j":1.5e-30}'),
    ('{"big":9223372036854775808}'), ('{"huge":1e400}'), ('{"a":1,"b":2,"a":3}'), ('{"":1}'), (' {"indented":1}'),
    ('{"empty":[],"object":{},"deep":{"deeper":{"none":null,"list":["a",null]}}}'),
    ('{"mixed":[1,"a"]}'), ('{"mixed":[1,2.5]}'), ('{"mixed":[1,3000000000]}'), ('{"nulls":[null]}'),
    ('{"lines":[{"a":1,"b":"x"},null,{"a":2,"b":null},{"a":3}]}'), ('{"lines":[{"price":1},{"price":1.5}]}'),
    ('{"lines":[{"tags":[]},{"tags":["a"]}]}'), ('{"grid":[[1],[],[2,3]]}'), ('{"grid":[[],[1]]}'),
    ('{"grid":[[{"a":{"b":1}}],[{"c":2}]]}'), ('{"lines":[{"a":1},null,{"a":2}]}'),
    ('{"lines":[{"a":1,"b":null},{"a":2,"b":"x"},{"a":3}]}'),
    ((SELECT json_build_object('toasted', string_agg(md5(n::text), '')) FROM generate_series(1, 400) n));
INSERT INTO samples (document, is_json)
SELECT unnest(ARRAY['', E' \n', 'plain', '{"cut":', '{"a":1} trailing', '{"a":01}']), false;

CREATE FUNCTION write_events() RETURNS bigint LANGUAGE sql AS $$
    INSERT INTO outboxevent
    SELECT gen_random_uuid(), current_database(),
        CASE n WHEN 3 THEN NULL WHEN 4 THEN '' WHEN 5 THEN repeat('k', 1500) ELSE 'ké"y-' || n END,
        (ARRAY['Created', E'two\nlines é', '', NULL])[n % 4 + 1], CASE WHEN is_json THEN document::jsonb END,
        n, current_database() || repeat('-eu', n % 2), document,
        CASE WHEN document = '' THEN '' ELSE '\xff00'::bytea || convert_to(document, 'UTF8') END,
        nullif(n % 6, 5), odd, odd > 9, odd * 1234567.25, odd, odd, CASE WHEN odd > 0 THEN 'high'::urgency END,
        date '1969-12-20' + odd, at, at, at, at + odd * interval '1 day', at, at, to_json(odd), n
    FROM samples, LATERAL (SELECT CASE WHEN n % 2 = 1 THEN n END,
        timestamp '2024-02-29 23:59:00' + n % 3 * interval '0.12 s' + n % 5 * interval '1 us') AS derived (odd, at);
    UPDATE outboxevent SET type = 'Updated' WHERE serial = 1;
    DELETE FROM outboxevent;
    SELECT count(*) FROM samples;
$$;
