-- A relay adds the outbox's id to a default source.

-- A message that is older than the outbox's id keeps the source that it was first published with.
CREATE OR REPLACE FUNCTION sendoff.resend(
    published timestamptz[], seqs bigint[], OUT sent bigint, OUT waiting bigint, OUT gone bigint
)
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    found_at  timestamptz[];
    found     bigint[];
    chosen_at timestamptz[];
    chosen    bigint[];
BEGIN
    SELECT array_agg(k.published_at), array_agg(k.seq) INTO found_at, found
      FROM (SELECT DISTINCT u.at, u.seq FROM unnest(published, seqs) AS u (at, seq)) AS u
     CROSS JOIN LATERAL (SELECT k.published_at, k.seq FROM sendoff.kept k
                          WHERE k.published_at = u.at AND k.seq = u.seq LIMIT 1) AS k;
    gone := cardinality(seqs) - coalesce(cardinality(found), 0);
    -- Whoever sends or sweeps one of these pairs now is waited for, and waits.
    PERFORM 1 FROM unnest(found_at, found) AS u (at, seq)
     CROSS JOIN LATERAL (SELECT k.id, k.source FROM sendoff.kept k
                          WHERE k.published_at = u.at AND k.seq = u.seq LIMIT 1) AS k
      JOIN sendoff.message_key m ON m.id = k.id AND m.source = k.source
     ORDER BY m.id, m.source FOR UPDATE OF m;
    -- The first publish of each pair that is not in the outbox now.
    SELECT array_agg(c.published_at), array_agg(c.seq) INTO chosen_at, chosen
      FROM (SELECT DISTINCT ON (k.id, k.source) k.published_at, k.seq
              FROM unnest(found_at, found) AS u (at, seq)
             CROSS JOIN LATERAL (SELECT k.* FROM sendoff.kept k
                                  WHERE k.published_at = u.at AND k.seq = u.seq LIMIT 1) AS k
             WHERE NOT EXISTS (SELECT 1 FROM sendoff.message_key m
                                 JOIN sendoff.outbox o ON o.seq = m.seq AND o.id = m.id AND o.source = m.source
                                WHERE m.id = k.id AND m.source = k.source)
             ORDER BY k.id, k.source, k.published_at, k.n) AS c;
    DELETE FROM sendoff.message_key m
     USING unnest(chosen_at, chosen) AS u (at, seq)
     CROSS JOIN LATERAL (SELECT k.id, k.source FROM sendoff.kept k
                          WHERE k.published_at = u.at AND k.seq = u.seq LIMIT 1) AS k
     WHERE m.id = k.id AND m.source = k.source;
    INSERT INTO sendoff.outbox (id, source, topic, key, headers, body)
    SELECT k.id, k.source, k.topic, k.key,
           CASE WHEN k.source IN ('app', 'sendoff', 'sql') AND jsonb_typeof(k.headers) = 'object'
                 AND k.created_at < (SELECT i.made_at FROM sendoff.outbox_identity i)
                THEN k.headers || '{"sendoff-plain-source": "true"}' ELSE k.headers END,
           k.body
      FROM unnest(chosen_at, chosen) AS u (at, seq)
     CROSS JOIN LATERAL (SELECT k.* FROM sendoff.kept k
                          WHERE k.published_at = u.at AND k.seq = u.seq LIMIT 1) AS k
     ORDER BY k.published_at, k.n, k.seq;
    INSERT INTO sendoff.resent (seq)
    SELECT m.seq
      FROM unnest(chosen_at, chosen) AS u (at, seq)
     CROSS JOIN LATERAL (SELECT k.id, k.source FROM sendoff.kept k
                          WHERE k.published_at = u.at AND k.seq = u.seq LIMIT 1) AS k
      JOIN sendoff.message_key m ON m.id = k.id AND m.source = k.source
        ON CONFLICT DO NOTHING;
    sent := coalesce(cardinality(chosen), 0);
    waiting := coalesce(cardinality(found), 0) - sent;
END
$$;

-- An emitted message gets a version 7 UUID, as a sent one does.
CREATE OR REPLACE FUNCTION sendoff.emit_bytes(
    topic   text,
    key     text        DEFAULT NULL,
    body    bytea       DEFAULT '',
    headers jsonb       DEFAULT '{}',
    source  text        DEFAULT 'sql',
    id      text        DEFAULT concat(lpad(to_hex((date_part('epoch', clock_timestamp()) * 1000)::bigint), 12, '0'),
                                       '7', substr(gen_random_uuid()::text, 16))::uuid::text,
    due_at  timestamptz DEFAULT NULL
) RETURNS text
    LANGUAGE plpgsql VOLATILE SECURITY DEFINER
AS $$
DECLARE
    slot    pg_catalog.name;
    secret  pg_catalog.text;
    deleter pg_catalog.xid;
    lsn     pg_catalog.pg_lsn;
BEGIN
    -- One short test passes the usual message. A NULL makes it unknown.
    IF (due_at IS NULL AND headers OPERATOR(pg_catalog.@>) '{}'
        AND least(topic, source, id COLLATE pg_catalog."C") OPERATOR(pg_catalog.<>) ''
        AND pg_catalog.octet_length(topic OPERATOR(pg_catalog.||) source OPERATOR(pg_catalog.||) id
                                    OPERATOR(pg_catalog.||) coalesce(key, '')) OPERATOR(pg_catalog.<=) 255) IS NOT TRUE
    THEN
        id := coalesce(id, pg_catalog.concat(
            pg_catalog.lpad(pg_catalog.to_hex((pg_catalog.date_part('epoch', pg_catalog.clock_timestamp())
                                               OPERATOR(pg_catalog.*) 1000)::pg_catalog.int8), 12, '0'),
            '7', pg_catalog.substr(pg_catalog.gen_random_uuid()::pg_catalog.text, 16))::pg_catalog.uuid::pg_catalog.text);
        source := coalesce(source, 'sql');
        headers := coalesce(headers, '{}');
        DECLARE
            allowed pg_catalog.int4range := '[1,255]';
            problem pg_catalog.text := CASE
                WHEN NOT pg_catalog.octet_length(id) OPERATOR(pg_catalog.<@) allowed THEN 'id must have 1 to 255'
                WHEN pg_catalog.octet_length(key) OPERATOR(pg_catalog.>) 1024 THEN 'key must have at most 1024'
                WHEN NOT pg_catalog.octet_length(source) OPERATOR(pg_catalog.<@) allowed THEN 'source must have 1 to 255'
                WHEN NOT pg_catalog.octet_length(topic) OPERATOR(pg_catalog.<@) allowed THEN 'topic must have 1 to 255' END;
        BEGIN
            IF topic IS NULL THEN
                RAISE not_null_violation USING MESSAGE = 'topic must not be null';
            ELSIF NOT headers OPERATOR(pg_catalog.@>) '{}' THEN
                RAISE invalid_parameter_value USING MESSAGE = 'headers must be a JSON object';
            ELSIF problem IS NOT NULL THEN
                RAISE '% bytes', problem USING ERRCODE = 'check_violation';
            ELSIF due_at IS NOT NULL THEN
                RAISE invalid_parameter_value
                    USING MESSAGE = 'due_at must be null: an emitted message cannot have a due time',
                          HINT = 'Use a send function.';
            END IF;
        END;
    END IF;
    -- The slot is not dropped while this transaction is open.
    LOCK TABLE sendoff.emit_slot IN ROW SHARE MODE;
    SELECT e.name, e.prefix, e.xmax INTO slot, secret, deleter FROM sendoff.emit_slot e;
    -- A logical slot implies wal_level = logical. A restored copy of this database has the row, but
    -- not the slot. The database's name comes from the catalog cache, which is cheaper than a join.
    PERFORM FROM pg_catalog.pg_get_replication_slots() s
      WHERE s.slot_name OPERATOR(pg_catalog.=) slot
        AND s.confirmed_flush_lsn IS NOT NULL AND s.wal_status OPERATOR(pg_catalog.<>) 'lost'
        AND (pg_catalog.pg_identify_object_as_address('pg_catalog.pg_database'::pg_catalog.regclass, s.datoid, 0)).object_names[1]
            OPERATOR(pg_catalog.=) pg_catalog.current_database();
    IF NOT FOUND OR deleter OPERATOR(pg_catalog.<>) '0' THEN
        IF NOT FOUND THEN
            RAISE object_not_in_prerequisite_state
                USING MESSAGE = 'no replication slot would receive the message',
                      HINT = 'The command "wal init", run without a layout, sets one up or says what is wrong.';
        ELSIF pg_catalog.current_setting('transaction_isolation') OPERATOR(pg_catalog.<>) 'read committed' THEN
            -- An old snapshot may show a deleted row, while the slot of that name is a new one that
            -- ignores this prefix. Locking such a row raises a serialization failure.
            PERFORM FROM sendoff.emit_slot FOR KEY SHARE;
        END IF;
    END IF;
    -- json_object is cheaper than json_build_object. Every release also reads the headers as a string.
    lsn := pg_catalog.pg_logical_emit_message(true, secret, pg_catalog.convert_to(
        pg_catalog.json_object('{topic,key,id,source,headers}', ARRAY[topic, key, id, source, headers::pg_catalog.text])::pg_catalog.text
            OPERATOR(pg_catalog.||) pg_catalog.chr(10), 'UTF8') OPERATOR(pg_catalog.||) coalesce(body, ''));
    RETURN id;
END
$$;

-- Emits a JSON value, as send_json sends it. The planner inlines this function.
CREATE OR REPLACE FUNCTION sendoff.emit(
    topic   text,
    key     text        DEFAULT NULL,
    body    jsonb       DEFAULT '{}',
    headers jsonb       DEFAULT '{}',
    source  text        DEFAULT 'sql',
    id      text        DEFAULT concat(lpad(to_hex((date_part('epoch', clock_timestamp()) * 1000)::bigint), 12, '0'),
                                       '7', substr(gen_random_uuid()::text, 16))::uuid::text,
    due_at  timestamptz DEFAULT NULL
) RETURNS text
    LANGUAGE sql VOLATILE
RETURN sendoff.emit_bytes(topic, key, convert_to(coalesce(body, '{}')::text, 'UTF8'),
    CASE WHEN jsonb_typeof(headers) <> 'object'
           OR headers @? 'strict $.keyvalue() ? (@.key like_regex "^content-type$" flag "i" && @.value.type() != "null")'
         THEN headers ELSE coalesce(headers, '{}') || '{"content-type": "application/json"}' END,
    source, id, due_at);
