-- Subscribers and their deliveries. Times are microseconds since 1970.

-- One row for each topic pattern. A name with a dot stands for the targets of relays.
CREATE TABLE IF NOT EXISTS sendoff_outbox_subscriber (
    name    TEXT NOT NULL,
    topic   TEXT NOT NULL,
    seen_at INTEGER NOT NULL,
    PRIMARY KEY (name, topic)
) WITHOUT ROWID;

-- A worker's claims last as long as its lease.
CREATE TABLE IF NOT EXISTS sendoff_outbox_worker (
    id       TEXT NOT NULL PRIMARY KEY,
    seen_at  INTEGER NOT NULL,
    lease_us INTEGER NOT NULL,
    -- JSON: its running handlers, by subscriber.
    running  TEXT
) WITHOUT ROWID;

-- The messages in the outbox that have their deliveries.
CREATE TABLE IF NOT EXISTS sendoff_outbox_fanned_out (
    seq        INTEGER NOT NULL,
    created_at INTEGER NOT NULL,
    PRIMARY KEY (seq, created_at)
) WITHOUT ROWID;

-- One row for each message and subscriber, until it is handled or discarded.
CREATE TABLE IF NOT EXISTS sendoff_outbox_delivery (
    seq               INTEGER PRIMARY KEY AUTOINCREMENT,
    -- A hash of the subscriber and key. Only the first delivery of a line is ready.
    line              INTEGER,
    -- The earliest time of the next attempt. While the delivery can be claimed, ready_at has it too.
    run_at            INTEGER NOT NULL,
    ready_at          INTEGER,
    claim             INTEGER,
    attempts          INTEGER NOT NULL DEFAULT 0,
    disconnects       INTEGER NOT NULL DEFAULT 0,
    suspicion         INTEGER NOT NULL DEFAULT 0,
    quarantined_at    INTEGER,
    message_seq       INTEGER NOT NULL,
    sent_at           INTEGER NOT NULL,
    size              INTEGER NOT NULL,
    subscriber        TEXT NOT NULL,
    -- The subscriber, and for a parked delivery the reason.
    queue             TEXT NOT NULL,
    -- waiting, retrying, parked or quarantined
    state             TEXT NOT NULL DEFAULT 'waiting',
    worker            TEXT,
    quarantine_reason TEXT,
    id                TEXT NOT NULL,
    source            TEXT NOT NULL,
    topic             TEXT NOT NULL,
    key               TEXT,
    failures          TEXT,
    stack             TEXT,
    error_detail      TEXT,
    -- JSON. Set in a delivery that tells its subscriber of another one's quarantine.
    give_up           TEXT,
    headers           TEXT NOT NULL,
    body              BLOB NOT NULL
);
CREATE INDEX IF NOT EXISTS sendoff_outbox_delivery_ready ON sendoff_outbox_delivery (queue, ready_at) WHERE ready_at IS NOT NULL;
CREATE INDEX IF NOT EXISTS sendoff_outbox_delivery_line ON sendoff_outbox_delivery (line) WHERE line IS NOT NULL;
CREATE INDEX IF NOT EXISTS sendoff_outbox_delivery_claim ON sendoff_outbox_delivery (claim) WHERE claim IS NOT NULL;
CREATE INDEX IF NOT EXISTS sendoff_outbox_delivery_state ON sendoff_outbox_delivery (state);
CREATE INDEX IF NOT EXISTS sendoff_outbox_delivery_id ON sendoff_outbox_delivery (id);
CREATE INDEX IF NOT EXISTS sendoff_outbox_delivery_key ON sendoff_outbox_delivery (key) WHERE key IS NOT NULL;
CREATE INDEX IF NOT EXISTS sendoff_outbox_delivery_subscriber ON sendoff_outbox_delivery (state, subscriber);

-- What became of each delivery, without its content.
CREATE TABLE IF NOT EXISTS sendoff_outbox_outcome (
    seq        INTEGER PRIMARY KEY,
    ended_at   INTEGER NOT NULL,
    sent_at    INTEGER NOT NULL,
    attempts   INTEGER NOT NULL,
    -- handled, duplicate, discarded or skipped
    outcome    TEXT NOT NULL,
    subscriber TEXT NOT NULL,
    id         TEXT NOT NULL,
    source     TEXT NOT NULL,
    topic      TEXT NOT NULL,
    key        TEXT,
    worker     TEXT,
    failures   TEXT
);
CREATE INDEX IF NOT EXISTS sendoff_outbox_outcome_id ON sendoff_outbox_outcome (id);
CREATE INDEX IF NOT EXISTS sendoff_outbox_outcome_key ON sendoff_outbox_outcome (key) WHERE key IS NOT NULL;
CREATE INDEX IF NOT EXISTS sendoff_outbox_outcome_topic ON sendoff_outbox_outcome (topic);
CREATE INDEX IF NOT EXISTS sendoff_outbox_outcome_subscriber ON sendoff_outbox_outcome (subscriber);

-- Without a row, outcomes are kept for a day.
CREATE TABLE IF NOT EXISTS sendoff_outbox_outcome_retention (
    one     INTEGER NOT NULL PRIMARY KEY,
    keep_us INTEGER NOT NULL
) WITHOUT ROWID;

-- Each subscriber's attempts, summed over all workers, in periods of several lengths.
CREATE TABLE IF NOT EXISTS sendoff_outbox_activity (
    length_us     INTEGER NOT NULL,
    start_at      INTEGER NOT NULL,
    handled       INTEGER NOT NULL,
    failed        INTEGER NOT NULL,
    busy_us       INTEGER NOT NULL,
    -- The failures since the last success, and the time of the first.
    streak        INTEGER NOT NULL,
    failing_since INTEGER,
    subscriber    TEXT NOT NULL,
    PRIMARY KEY (length_us, start_at, subscriber)
) WITHOUT ROWID;

-- The results of a batch's handlers, until their members are resolved.
CREATE TABLE IF NOT EXISTS sendoff_barrier_result (
    barrier    TEXT NOT NULL,
    name       TEXT NOT NULL,
    subscriber TEXT NOT NULL,
    result     TEXT NOT NULL,
    PRIMARY KEY (barrier, name, subscriber)
) WITHOUT ROWID;

-- Workers skip a batch's members even before its cancellation is applied.
CREATE INDEX IF NOT EXISTS sendoff_outbox_cancel ON sendoff_outbox (key) WHERE topic = '$sendoff.barrier.cancel';

-- An older relay that is no worker would take the subscribers' messages, so it gets no lease. After a
-- rollback, `subscribers remove` deletes only the item.
CREATE TRIGGER IF NOT EXISTS sendoff_outbox_refuse_old_relay BEFORE INSERT ON sendoff_relay
WHEN NEW.version GLOB '0.1.[0-3]' AND instr(coalesce(NEW.target, ''), ' (worker:') = 0
BEGIN
    SELECT RAISE(ABORT, 'the outbox has subscribers, so relays need Sendoff 0.1.4 or later')
      FROM sendoff_item i JOIN sendoff_outbox_subscriber s ON CAST(i.key AS TEXT) = s.name
     WHERE i.tenant = '$sendoff.subscribers';
END;
