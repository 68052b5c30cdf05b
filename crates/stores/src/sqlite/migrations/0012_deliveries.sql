-- Version 12 adds created_at, claimed_at and started_at to sendoff_outbox_delivery before this runs,
-- and the first and last of them to sendoff_outbox_outcome.
-- created_at: when a delayed message was sent. Its sent_at is its due time.
-- claimed_at: the time of the latest claim.
-- started_at: the time of the latest claim that led to an attempt.
CREATE INDEX IF NOT EXISTS sendoff_outbox_outcome_outcome ON sendoff_outbox_outcome (outcome)
    WHERE outcome IN ('discarded', 'skipped', 'superseded');

-- Handlers' results. Each belongs to the outcome with the same id, source, subscriber and sent_at.
CREATE TABLE IF NOT EXISTS sendoff_outbox_result (
    -- The seq that the delivery had.
    seq        INTEGER PRIMARY KEY,
    sent_at    INTEGER NOT NULL,
    kept_at    INTEGER NOT NULL,
    id         TEXT NOT NULL,
    source     TEXT NOT NULL,
    subscriber TEXT NOT NULL,
    result     TEXT NOT NULL
);
CREATE INDEX IF NOT EXISTS sendoff_outbox_result_id ON sendoff_outbox_result (id);
CREATE INDEX IF NOT EXISTS sendoff_outbox_result_kept_at ON sendoff_outbox_result (kept_at);

-- Requests to abort a message. With sent_at, each names one stored message, whose id may be used again later.
CREATE TABLE IF NOT EXISTS sendoff_outbox_abort (
    id           TEXT NOT NULL,
    source       TEXT NOT NULL,
    sent_at      INTEGER NOT NULL,
    requested_at INTEGER NOT NULL,
    -- 0 until the message has no delivery left. The row then expires with the outcomes.
    settled_at   INTEGER NOT NULL DEFAULT 0,
    -- The message's seq if it was still in the outbox, and otherwise 0.
    message_seq  INTEGER NOT NULL,
    -- 1 if the message was delayed, and so has been deleted. Its outcomes get their topic, key and due time from here.
    -- Its sent_at is then not the due time, which a later message with the same id could have too.
    is_deleted   INTEGER NOT NULL,
    due_at       INTEGER,
    topic        TEXT NOT NULL,
    key          TEXT,
    PRIMARY KEY (id, source, sent_at)
) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS sendoff_outbox_abort_settled_at ON sendoff_outbox_abort (settled_at, id);
