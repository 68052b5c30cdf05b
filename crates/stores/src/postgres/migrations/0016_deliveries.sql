-- created_at: when a delayed message was sent. Its sent_at is its due time.
-- claimed_at: the time of the latest claim.
-- started_at: the time of the latest claim that led to an attempt.
ALTER TABLE sendoff.outbox_delivery
    ADD COLUMN IF NOT EXISTS created_at bigint,
    ADD COLUMN IF NOT EXISTS claimed_at bigint,
    ADD COLUMN IF NOT EXISTS started_at bigint;
ALTER TABLE sendoff.outbox_outcome
    ADD COLUMN IF NOT EXISTS created_at bigint,
    ADD COLUMN IF NOT EXISTS started_at bigint;
CREATE INDEX IF NOT EXISTS outbox_outcome_outcome ON sendoff.outbox_outcome (outcome, seq)
    WHERE outcome IN ('discarded', 'skipped', 'superseded');

-- Handlers' results. Each belongs to the outcome with the same id, source, subscriber and sent_at.
CREATE TABLE IF NOT EXISTS sendoff.outbox_result (
    -- The seq that the delivery had.
    seq        bigint NOT NULL PRIMARY KEY,
    sent_at    bigint NOT NULL,
    kept_at    bigint NOT NULL,
    id         text COLLATE "C" NOT NULL,
    source     text COLLATE "C" NOT NULL,
    subscriber text COLLATE "C" NOT NULL,
    result     text NOT NULL
) WITH (vacuum_truncate = false);
CREATE INDEX IF NOT EXISTS outbox_result_id ON sendoff.outbox_result (id);
CREATE INDEX IF NOT EXISTS outbox_result_kept_at ON sendoff.outbox_result (kept_at);

-- Requests to abort a message. With sent_at, each names one stored message, whose id may be used again later.
CREATE TABLE IF NOT EXISTS sendoff.outbox_abort (
    sent_at      bigint NOT NULL,
    requested_at bigint NOT NULL,
    -- 0 until the message has no delivery left. The row then expires with the outcomes.
    settled_at   bigint NOT NULL DEFAULT 0,
    -- The message's seq if it was still in the outbox, and otherwise 0.
    message_seq  bigint NOT NULL,
    -- 1 if the message was delayed, and so has been deleted. Its outcomes get their topic, key and due time from here.
    -- Its sent_at is then not the due time, which a later message with the same id could have too.
    is_deleted   bigint NOT NULL,
    due_at       bigint,
    id           text COLLATE "C" NOT NULL,
    source       text COLLATE "C" NOT NULL,
    topic        text COLLATE "C" NOT NULL,
    key          text COLLATE "C",
    PRIMARY KEY (id, source, sent_at)
) WITH (vacuum_truncate = false);
-- The condition limits the index to the queries that name its first column.
CREATE INDEX IF NOT EXISTS outbox_abort_settled_at ON sendoff.outbox_abort (settled_at, id) WHERE settled_at >= 0;

-- Refuses an invalid filter, and a request for bodies from a role that may not select them.
CREATE OR REPLACE FUNCTION sendoff.outbox_check_listing(state text, after text, max_rows integer, with_bodies boolean) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    caller name := coalesce(nullif(current_setting('role'), 'none')::name, session_user);
BEGIN
    IF state <> ALL ('{quarantined,retrying,running,waiting,delayed,discarded,skipped,superseded,handled}') THEN
        RAISE invalid_parameter_value USING MESSAGE =
            'state must be quarantined, retrying, running, waiting, delayed, discarded, skipped, superseded or handled';
    ELSIF after !~ '^[0-9]{1,18}-[0-9]{1,18}-[0-9]{1,18}$' THEN
        RAISE invalid_parameter_value USING MESSAGE = 'after must be the next of an earlier page';
    ELSIF max_rows IS NULL OR max_rows NOT BETWEEN 1 AND 1000 THEN
        RAISE invalid_parameter_value USING MESSAGE = 'max_rows must be between 1 and 1000';
    END IF;

    IF with_bodies AND (SELECT bool_and(has_column_privilege(caller, t.oid, c.name, 'SELECT'))
                          FROM (VALUES (to_regclass('sendoff.outbox')), (to_regclass('sendoff.outbox_delivery'))) AS t (oid),
                               (VALUES ('headers'), ('body')) AS c (name)) IS NOT TRUE THEN
        RAISE insufficient_privilege USING MESSAGE =
            'reading bodies needs SELECT on the columns headers and body of the tables outbox and outbox_delivery';
    END IF;
END $$;
