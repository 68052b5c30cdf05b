-- Subscribers and their deliveries. Times are microseconds since 1970.
-- The names are long because the application may share the schema.

-- One row for each topic pattern. A name with a dot stands for the targets of relays.
CREATE TABLE IF NOT EXISTS sendoff.outbox_subscriber (
    name    text COLLATE "C" NOT NULL,
    topic   text COLLATE "C" NOT NULL,
    seen_at bigint NOT NULL,
    PRIMARY KEY (name, topic)
);

-- A worker's claims last as long as its lease.
CREATE TABLE IF NOT EXISTS sendoff.outbox_worker (
    id       text COLLATE "C" NOT NULL PRIMARY KEY,
    seen_at  bigint NOT NULL,
    lease_us bigint NOT NULL,
    -- JSON: its running handlers, by subscriber.
    running  text
) WITH (fillfactor = 25);

-- The messages in the outbox that have their deliveries.
CREATE TABLE IF NOT EXISTS sendoff.outbox_fanned_out (
    seq        bigint NOT NULL,
    created_at bigint NOT NULL,
    PRIMARY KEY (seq, created_at)
) WITH (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_threshold = 10000, vacuum_truncate = false);

-- One row for each message and subscriber, until it is handled or discarded.
CREATE TABLE IF NOT EXISTS sendoff.outbox_delivery (
    seq               bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    -- A hash of the subscriber and key. Only the first delivery of a line is ready.
    line              bigint,
    -- The earliest time of the next attempt. While the delivery can be claimed, ready_at has it too.
    run_at            bigint NOT NULL,
    ready_at          bigint,
    claim             bigint,
    attempts          bigint NOT NULL DEFAULT 0,
    disconnects       bigint NOT NULL DEFAULT 0,
    suspicion         bigint NOT NULL DEFAULT 0,
    quarantined_at    bigint,
    message_seq       bigint NOT NULL,
    sent_at           bigint NOT NULL,
    size              bigint NOT NULL,
    subscriber        text COLLATE "C" NOT NULL,
    -- The subscriber, and for a parked delivery the reason.
    queue             text COLLATE "C" NOT NULL,
    -- waiting, retrying, parked or quarantined
    state             text COLLATE "C" NOT NULL DEFAULT 'waiting',
    worker            text COLLATE "C",
    quarantine_reason text COLLATE "C",
    id                text COLLATE "C" NOT NULL,
    source            text COLLATE "C" NOT NULL,
    topic             text COLLATE "C" NOT NULL,
    key               text COLLATE "C",
    failures          text,
    stack             text,
    error_detail      text,
    -- JSON. Set in a delivery that tells its subscriber of another one's quarantine.
    give_up           text,
    headers           text NOT NULL,
    body              bytea NOT NULL
) WITH (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_threshold = 10000, vacuum_truncate = false);
CREATE INDEX IF NOT EXISTS outbox_delivery_ready ON sendoff.outbox_delivery (queue, ready_at, seq) WHERE ready_at IS NOT NULL;
CREATE INDEX IF NOT EXISTS outbox_delivery_line ON sendoff.outbox_delivery (line, seq) WHERE line IS NOT NULL;
CREATE INDEX IF NOT EXISTS outbox_delivery_claim ON sendoff.outbox_delivery (claim) WHERE claim IS NOT NULL;
CREATE INDEX IF NOT EXISTS outbox_delivery_state ON sendoff.outbox_delivery (state, seq);
CREATE INDEX IF NOT EXISTS outbox_delivery_id ON sendoff.outbox_delivery (id, seq);
CREATE INDEX IF NOT EXISTS outbox_delivery_key ON sendoff.outbox_delivery (key, seq) WHERE key IS NOT NULL;
CREATE INDEX IF NOT EXISTS outbox_delivery_subscriber ON sendoff.outbox_delivery (state, subscriber, seq);

-- What became of each delivery, without its content.
CREATE TABLE IF NOT EXISTS sendoff.outbox_outcome (
    seq        bigint NOT NULL PRIMARY KEY,
    ended_at   bigint NOT NULL,
    sent_at    bigint NOT NULL,
    attempts   bigint NOT NULL,
    -- handled, duplicate, discarded or skipped
    outcome    text COLLATE "C" NOT NULL,
    subscriber text COLLATE "C" NOT NULL,
    id         text COLLATE "C" NOT NULL,
    source     text COLLATE "C" NOT NULL,
    topic      text COLLATE "C" NOT NULL,
    key        text COLLATE "C",
    worker     text COLLATE "C",
    failures   text
) WITH (vacuum_truncate = false);
CREATE INDEX IF NOT EXISTS outbox_outcome_id ON sendoff.outbox_outcome (id, seq);
CREATE INDEX IF NOT EXISTS outbox_outcome_key ON sendoff.outbox_outcome (key, seq) WHERE key IS NOT NULL;
CREATE INDEX IF NOT EXISTS outbox_outcome_topic ON sendoff.outbox_outcome (topic, seq);
CREATE INDEX IF NOT EXISTS outbox_outcome_subscriber ON sendoff.outbox_outcome (subscriber, seq);

-- Without a row, outcomes are kept for a day.
CREATE TABLE IF NOT EXISTS sendoff.outbox_outcome_retention (
    one     bigint NOT NULL PRIMARY KEY,
    keep_us bigint NOT NULL
);

-- Each subscriber's attempts, summed over all workers, in periods of several lengths.
CREATE TABLE IF NOT EXISTS sendoff.outbox_activity (
    length_us     bigint NOT NULL,
    start_at      bigint NOT NULL,
    handled       bigint NOT NULL,
    failed        bigint NOT NULL,
    busy_us       bigint NOT NULL,
    -- The failures since the last success, and the time of the first.
    streak        bigint NOT NULL,
    failing_since bigint,
    subscriber    text COLLATE "C" NOT NULL,
    PRIMARY KEY (length_us, start_at, subscriber)
);

-- Starts a handler's transaction: has the server end it after limit_ms, unless its own limits are lower, and records
-- its messages in the inbox. The names are the consumer and each message's source and id, as hexadecimal UTF-8, so
-- that a call needs no parameters and can share the round trip of BEGIN. Returns 1 for each new message, or else 0.
CREATE OR REPLACE FUNCTION sendoff.delivery_begin(names text[], limit_ms integer) RETURNS text
LANGUAGE plpgsql AS $$
DECLARE
    setting text;
    added text := '';
BEGIN
    FOREACH setting IN ARRAY '{statement_timeout,idle_in_transaction_session_timeout}'::text[] LOOP
        IF current_setting(setting)::interval NOT BETWEEN '1ms' AND limit_ms * interval '1ms' THEN
            setting := set_config(setting, limit_ms::text, true);
        END IF;
    END LOOP;
    IF version() LIKE ANY ('{%linux%,%darwin%,%bsd%}') THEN
        setting := set_config('client_connection_check_interval', '250', true);
    END IF;
    FOR n IN 2..cardinality(names) BY 2 LOOP
        INSERT INTO sendoff.inbox (consumer, source, id)
        VALUES (convert_from(decode(names[1], 'hex'), 'UTF8'), convert_from(decode(names[n], 'hex'), 'UTF8'),
                convert_from(decode(names[n + 1], 'hex'), 'UTF8'))
        ON CONFLICT DO NOTHING;
        added := added || FOUND::integer::text;
    END LOOP;
    RETURN added;
END $$;

-- Fails a handler's transaction if its delivery was taken over or discarded. The lock keeps the row from
-- being deleted until the commit.
CREATE OR REPLACE FUNCTION sendoff.delivery_check_claim(seq bigint, claim bigint) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
BEGIN
    PERFORM FROM sendoff.outbox_delivery d WHERE d.seq = $1 AND coalesce(d.claim, 0) = $2 FOR KEY SHARE;
    IF NOT FOUND THEN
        RAISE object_not_in_prerequisite_state USING MESSAGE = 'the delivery was taken over or discarded';
    END IF;
    RETURN true;
END $$;

-- Lets a subscriber handle a retained message again. Operators may delete no other row of the inbox.
CREATE OR REPLACE FUNCTION sendoff.delivery_allow_again(subscriber text, source text, id text) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    DELETE FROM sendoff.inbox i
     WHERE i.consumer = $1 AND i.source = $2 AND i.id = $3
       AND EXISTS (SELECT FROM sendoff.outbox_subscriber s WHERE s.name = $1)
       AND EXISTS (SELECT FROM sendoff.kept k WHERE k.source = $2 AND k.id = $3);
END
$$;

-- A barrier is kept while its continuation waits, for a subscriber too.
CREATE OR REPLACE FUNCTION sendoff.barrier_has_left(p_message text) RETURNS boolean
    LANGUAGE sql STABLE
AS $$
    SELECT NOT EXISTS (
        SELECT FROM sendoff.message_key k, LATERAL (
            SELECT FROM sendoff.outbox o
             WHERE o.seq = k.seq AND o.id = k.id AND o.source = k.source OFFSET 0) AS o
         WHERE k.id = $1 AND k.source = 'sendoff.barrier')
       AND NOT EXISTS (SELECT FROM sendoff.outbox_delivery d WHERE d.id = $1 AND d.source = 'sendoff.barrier')
$$;

-- Whether a worker of 0.1.3 has run since its copies were converted. Relays may not read items.
CREATE OR REPLACE FUNCTION sendoff.outbox_has_copies() RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN EXISTS (SELECT FROM sendoff.item i
                    WHERE i.tenant = '$sendoff.subscribers' AND i.expires_at IS NULL AND i.value LIKE '%}');
END $$;

-- An older relay that is no worker would take the subscribers' messages, so it gets no lease. After a
-- rollback, `subscribers remove` deletes only the item.
CREATE OR REPLACE FUNCTION sendoff.outbox_refuse_old_relay() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF EXISTS (SELECT FROM sendoff.item i JOIN sendoff.outbox_subscriber s ON i.key = convert_to(s.name, 'UTF8')
                WHERE i.tenant = '$sendoff.subscribers') THEN
        RAISE 'the outbox has subscribers, so relays need Sendoff 0.1.4 or later';
    END IF;
    RETURN NEW;
END $$;
CREATE OR REPLACE TRIGGER outbox_refuse_old_relay BEFORE INSERT ON sendoff.relay FOR EACH ROW
    WHEN (NEW.version ~ '^0[.]1[.][0-3]$' AND strpos(coalesce(NEW.target, ''), ' (worker:') = 0)
    EXECUTE FUNCTION sendoff.outbox_refuse_old_relay();

-- Existing roles get what they need without another `roles` command. Each kind of role is recognized by
-- a privilege that it has.
DO $$
DECLARE
    g record;
BEGIN
    FOR g IN
        SELECT v.added, a.grantee::regrole AS grantee
          FROM (VALUES ('pause', 'SELECT', 'read'), ('pause', 'INSERT', 'act'), ('tally', 'INSERT', 'publish'),
                       ('tally', 'INSERT', 'read'), ('item', 'INSERT', 'work'), ('inbox', 'INSERT', 'handle')) AS v (object, privilege_type, added)
          JOIN pg_catalog.pg_class c ON c.relnamespace = to_regnamespace('sendoff') AND c.relname = v.object
          JOIN aclexplode(c.relacl) AS a ON a.privilege_type = v.privilege_type AND a.grantee <> 0
    LOOP
        IF g.added = 'read' THEN
            EXECUTE format('GRANT SELECT ON sendoff.outbox_subscriber, sendoff.outbox_worker, sendoff.outbox_fanned_out TO %s', g.grantee);
            EXECUTE format('GRANT SELECT ON sendoff.outbox_delivery, sendoff.outbox_delivery_seq_seq TO %s', g.grantee);
            EXECUTE format('GRANT SELECT ON sendoff.outbox_outcome, sendoff.outbox_outcome_retention, sendoff.outbox_activity TO %s', g.grantee);
            EXECUTE format('GRANT EXECUTE ON FUNCTION sendoff.outbox_has_copies() TO %s', g.grantee);
        ELSIF g.added = 'publish' THEN
            EXECUTE format('GRANT INSERT, UPDATE, DELETE ON sendoff.outbox_subscriber TO %s', g.grantee);
            EXECUTE format('GRANT INSERT, DELETE ON sendoff.outbox_fanned_out TO %s', g.grantee);
            EXECUTE format('GRANT INSERT, UPDATE (run_at, ready_at) ON sendoff.outbox_delivery TO %s', g.grantee);
            EXECUTE format('GRANT DELETE ON sendoff.outbox_worker, sendoff.outbox_outcome, sendoff.outbox_activity TO %s', g.grantee);
        ELSIF g.added = 'act' THEN
            EXECUTE format('GRANT DELETE ON sendoff.outbox_subscriber TO %s', g.grantee);
            EXECUTE format('GRANT INSERT, UPDATE ON sendoff.outbox_outcome_retention TO %s', g.grantee);
        ELSIF g.added = 'work' THEN
            EXECUTE format('GRANT INSERT, UPDATE ON sendoff.outbox_worker, sendoff.outbox_activity TO %s', g.grantee);
        END IF;
        IF g.added IN ('act', 'publish') THEN
            EXECUTE format('GRANT EXECUTE ON FUNCTION sendoff.delivery_allow_again TO %s', g.grantee);
        END IF;
        IF g.added IN ('act', 'work') THEN
            EXECUTE format('GRANT INSERT ON sendoff.outbox_outcome TO %s', g.grantee);
            EXECUTE format('GRANT INSERT, DELETE, UPDATE (line, run_at, ready_at, claim, attempts, disconnects, suspicion,
                quarantined_at, queue, state, worker, quarantine_reason, failures, stack, error_detail) ON sendoff.outbox_delivery TO %s', g.grantee);
        ELSIF g.added IN ('read', 'handle') THEN
            EXECUTE format('GRANT EXECUTE ON FUNCTION sendoff.delivery_begin, sendoff.delivery_check_claim TO %s', g.grantee);
        END IF;
    END LOOP;
END $$;
