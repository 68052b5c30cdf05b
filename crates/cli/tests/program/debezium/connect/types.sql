-- A column of each type that Debezium relays, with and without defaults.
CREATE EXTENSION citext; CREATE EXTENSION hstore; CREATE EXTENSION ltree; CREATE EXTENSION isn;
CREATE TYPE mood AS ENUM ('calm', 'wild');
CREATE TYPE pair AS (x int, y text);
CREATE DOMAIN ulid AS text; CREATE DOMAIN nested AS ulid; CREATE DOMAIN price AS numeric(8, 2);
CREATE DOMAIN instant AS timestamp(3); CREATE DOMAIN temper AS mood; CREATE DOMAIN counts AS int[];
CREATE DOMAIN amount AS int NOT NULL DEFAULT 4; CREATE DOMAIN blob AS bytea;
CREATE TABLE outboxevent (
    id serial PRIMARY KEY, aggregatetype citext DEFAULT current_database(), aggregateid ulid, payload text,
    ci citext DEFAULT 'Ab', dom ulid DEFAULT 'x', dom2 nested, dom_num price, dom_time instant, dom_enum temper,
    dom_array counts, dom_int amount, dom_bytes blob,
    whole numeric(19), cents numeric(8, 2) DEFAULT 1.5, free numeric DEFAULT 2.50, tiny numeric(20, 12),
    drawn numeric(8, 2) DEFAULT random() * 0, cash money DEFAULT 3, single real DEFAULT 1.5, object oid, label name,
    letter "char", doc xml DEFAULT '<a/>',
    t6 time, t3 time(3), t0 time(0) DEFAULT '01:02:03', zoned_time timetz, span interval DEFAULT '1 day',
    day date DEFAULT '2024-01-01', micros timestamp, millis timestamp(3), zoned timestamptz DEFAULT '2024-01-01 00:00+02',
    flag bit(1) DEFAULT B'1', bits bit(10), varbits varbit DEFAULT B'101', bytes bytea DEFAULT '\x01',
    ip inet DEFAULT '1.2.3.4', net cidr, mac macaddr, mac8 macaddr8,
    r4 int4range, r8 int8range, r_num numrange, r_time tsrange, r_zoned tstzrange, r_day daterange,
    pairs hstore, tree ltree, words tsvector, book isbn,
    spot point, frame box, trail path, area polygon, segment lseg, ray line, ring circle,
    ints int[] DEFAULT '{1}', texts text[], chars char(2)[], bools bool[], prices numeric(5, 2)[], frees numeric[],
    singles real[], doubles float8[], uuids uuid[], jsons jsonb[], days date[], stamps timestamp(3)[],
    zoneds timestamptz[], times time[], zoned_times timetz[], moods mood[], blobs bytea[], ranges int4range[],
    maps hstore[],
    unknown_pair pair, unknown_lsn pg_lsn,
    far_day date, far_micros timestamp, far_millis timestamp(3), far_zoned timestamptz, far_number numeric
);

CREATE FUNCTION write_events() RETURNS bigint LANGUAGE sql AS $$
    INSERT INTO outboxevent VALUES (
        DEFAULT, DEFAULT, 'k', 'p', 'Hi', 'a', 'b', 12.5, '2024-01-02 03:04:05.678', 'wild', '{1,2}', 3, '\x01ff',
        123456789012, -1.28, 12.3400, 0.000000012, 7, -1234.56, 1.1, 77, 'name', 'c', '<b/>',
        '01:02:03.000456', '01:02:03.45', '23:00', '01:02:03.45+02', '1 year 2 mons 3 days 04:05:06.78',
        '2024-02-29', '2024-02-29 01:02:03.000456', '1969-12-31 23:59:59.5', '2024-02-29 01:02:03+00',
        B'0', B'1000000011', B'000000001', '\xfbff01', '10.0.0.1/8', '10.0.0.0/8', '08:00:2b:01:02:03',
        '08:00:2b:01:02:03:04:05', '[1,5)', '[1,5)', '[1.5,2)', '[2024-01-01,2024-01-02)', '[2024-01-01,)', 'empty',
        'zeta=>1,"a b"=>NULL,k=>"q\"é",alpha=>2', 'a.b', 'fat cat', '978-0-393-04002-9',
        '(1.5,2)', '((1,2),(3,4))', '[(1,2),(3,4)]', '((1,2),(3,4),(5,9))', '[(1,2),(3,4)]', '{1,2,3}', '<(1,2),3>',
        '{1,NULL}', '{"a b","q\"\\",NULL,"NULL",""}', '{a}', '{t,f}', '{1.5}', '{1.50,-128}', '{1.1}', '{1e10}',
        '{406c07f3-26f0-4eea-a50c-109940064b8f}', '{"{\"a\": 1}"}', '{2024-02-29}', '{"2024-02-29 01:02:03.4"}',
        '{"2024-02-29 01:02:03.4+00"}', '{01:02:03.000456}', '{23:00:00-05:30}', '{calm,wild}', '{"\\x01"}',
        '{"[1,2)"}', '{"a=>1"}', '(1,x)', '0/16', '0044-03-15 BC', '12000-01-01', '0044-03-15 BC', '0044-03-15 BC', 1e30);
    INSERT INTO outboxevent (aggregateid, whole, cents, free, tiny, single, span, varbits, pairs, trail, ints, texts, t6,
                             far_day, far_micros, far_millis, far_zoned, far_number)
    VALUES ('k', 0, 'NaN', 100, 0, 'NaN', '-1 days +02:00:00.000001', B'', '', '((1,2),(3,4))', '{}', '[2:3]={a,b}', '00:00',
            'infinity', 'infinity', '-infinity', 'infinity', 'Infinity'),
           ('k', -129, NULL, -0.10, 1, 1e10, '-1 year -2 mons -00:00:01.5', NULL,
            (SELECT hstore(array_agg('k' || n * 37), array_agg(n::text)) FROM generate_series(1, 14) n),
            NULL, NULL, NULL, '23:59:59.9999', '-infinity', '-infinity', 'infinity', '-infinity', 1e-8),
           ('k', NULL, 0, 0.00, NULL, NULL, NULL, B'1000000011', NULL, NULL, NULL, NULL, NULL,
            '12000-01-01', '1500-01-01', '2100-02-28', '12000-01-01', 'NaN');
    INSERT INTO outboxevent (aggregateid, ci, dom, cash, doc, t0, day, zoned, flag, bytes, ip, drawn)
    VALUES ('k', NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
    SELECT count(*) FROM outboxevent;
$$;
