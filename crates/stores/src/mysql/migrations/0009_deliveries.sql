-- Subscribers and their deliveries. Times are microseconds since 1970.

-- One row for each topic pattern. A name with a dot stands for the targets of relays.
CREATE TABLE IF NOT EXISTS sendoff_outbox_subscriber (
    name    VARBINARY(64) NOT NULL,
    topic   VARBINARY(255) NOT NULL,
    seen_at BIGINT NOT NULL,
    PRIMARY KEY (name, topic)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- A worker's claims last as long as its lease. The row without an id is the lock of all writers.
CREATE TABLE IF NOT EXISTS sendoff_outbox_worker (
    id       VARBINARY(255) NOT NULL PRIMARY KEY,
    seen_at  BIGINT NOT NULL,
    lease_us BIGINT NOT NULL,
    -- JSON: its running handlers, by subscriber.
    running  LONGBLOB
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- The messages in the outbox that have their deliveries.
CREATE TABLE IF NOT EXISTS sendoff_outbox_fanned_out (
    seq        BIGINT NOT NULL,
    created_at BIGINT NOT NULL,
    PRIMARY KEY (seq, created_at)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- One row for each message and subscriber, until it is handled or discarded.
CREATE TABLE IF NOT EXISTS sendoff_outbox_delivery (
    seq               BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY,
    -- A hash of the subscriber and key. Only the first delivery of a line is ready.
    line              BIGINT,
    -- The earliest time of the next attempt. While the delivery can be claimed, ready_at has it too.
    run_at            BIGINT NOT NULL,
    ready_at          BIGINT,
    claim             BIGINT,
    attempts          BIGINT NOT NULL DEFAULT 0,
    disconnects       BIGINT NOT NULL DEFAULT 0,
    suspicion         BIGINT NOT NULL DEFAULT 0,
    quarantined_at    BIGINT,
    message_seq       BIGINT NOT NULL,
    sent_at           BIGINT NOT NULL,
    size              BIGINT NOT NULL,
    subscriber        VARBINARY(80) NOT NULL,
    -- The subscriber, and for a parked delivery the reason.
    queue             VARBINARY(1200) NOT NULL,
    -- waiting, retrying, parked or quarantined
    state             VARBINARY(16) NOT NULL DEFAULT 'waiting',
    worker            VARBINARY(255),
    quarantine_reason VARBINARY(64),
    id                VARBINARY(256) NOT NULL,
    source            VARBINARY(256) NOT NULL,
    topic             VARBINARY(256) NOT NULL,
    `key`             VARBINARY(1025),
    failures          LONGBLOB,
    stack             LONGBLOB,
    error_detail      LONGBLOB,
    -- JSON. Set in a delivery that tells its subscriber of another one's quarantine.
    give_up           LONGBLOB,
    headers           LONGBLOB NOT NULL,
    body              LONGBLOB NOT NULL,
    INDEX by_ready (queue, ready_at),
    INDEX by_line (line),
    INDEX by_claim (claim),
    INDEX by_state (state),
    INDEX by_id (id),
    INDEX by_key (`key`),
    INDEX by_subscriber (state, subscriber)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- What became of each delivery, without its content.
CREATE TABLE IF NOT EXISTS sendoff_outbox_outcome (
    seq        BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY,
    ended_at   BIGINT NOT NULL,
    sent_at    BIGINT NOT NULL,
    attempts   BIGINT NOT NULL,
    -- handled, duplicate, discarded or skipped
    outcome    VARBINARY(80) NOT NULL,
    subscriber VARBINARY(80) NOT NULL,
    id         VARBINARY(256) NOT NULL,
    source     VARBINARY(256) NOT NULL,
    topic      VARBINARY(256) NOT NULL,
    `key`      VARBINARY(1025),
    worker     VARBINARY(256),
    failures   LONGBLOB,
    INDEX by_id (id),
    INDEX by_key (`key`),
    INDEX by_topic (topic),
    INDEX by_subscriber (subscriber)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Without a row, outcomes are kept for a day.
CREATE TABLE IF NOT EXISTS sendoff_outbox_outcome_retention (
    one     BIGINT NOT NULL PRIMARY KEY,
    keep_us BIGINT NOT NULL
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Each subscriber's attempts, summed over all workers, in periods of several lengths.
CREATE TABLE IF NOT EXISTS sendoff_outbox_activity (
    length_us     BIGINT NOT NULL,
    start_at      BIGINT NOT NULL,
    handled       BIGINT NOT NULL,
    failed        BIGINT NOT NULL,
    busy_us       BIGINT NOT NULL,
    -- The failures since the last success, and the time of the first.
    streak        BIGINT NOT NULL,
    failing_since BIGINT,
    subscriber    VARBINARY(80) NOT NULL,
    PRIMARY KEY (length_us, start_at, subscriber)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- The results of a batch's handlers, until their members are resolved.
CREATE TABLE IF NOT EXISTS sendoff_barrier_result (
    barrier    VARBINARY(255) NOT NULL,
    name       VARBINARY(255) NOT NULL,
    subscriber VARBINARY(80) NOT NULL,
    result     LONGBLOB NOT NULL,
    PRIMARY KEY (barrier, name, subscriber)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;
