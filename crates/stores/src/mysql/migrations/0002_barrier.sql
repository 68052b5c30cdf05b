-- Barriers. Only Sendoff writes these tables.

-- The row that every change to a barrier locks first. It names the current incarnation.
CREATE TABLE IF NOT EXISTS sendoff_barrier_lock (
    lock_tenant VARBINARY(255) NOT NULL,
    lock_id     VARBINARY(255) NOT NULL,
    barrier     BIGINT,
    PRIMARY KEY (lock_tenant, lock_id)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

CREATE TABLE IF NOT EXISTS sendoff_barrier (
    no              BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY,
    tenant          VARBINARY(255) NOT NULL,
    id              VARBINARY(255) NOT NULL,
    incarnation     VARBINARY(255) NOT NULL,
    epoch           BIGINT NOT NULL,
    state           VARBINARY(32) NOT NULL,
    reason          VARBINARY(32),
    sealed          BOOLEAN NOT NULL,
    digest          VARBINARY(255) NOT NULL,
    continue_with   VARBINARY(255),
    policy          LONGBLOB NOT NULL,
    deadline_at     BIGINT,
    on_deadline     VARBINARY(32) NOT NULL,
    parent_id       VARBINARY(255),
    parent_member   VARBINARY(1024),
    probe           LONGBLOB,
    created_at      BIGINT NOT NULL,
    completed_at    BIGINT,
    expires_at      BIGINT NOT NULL,
    continuation_id VARBINARY(255),

    -- Incrementing it marks all pending members as missing; see sendoff_barrier_member.state.
    generation      BIGINT NOT NULL DEFAULT 0,
    last_ack_at     BIGINT,
    -- JSON: each group's numbers of pending, successful, failed and missing members.
    tallies         LONGBLOB,
    -- The connection that changed the row last.
    writer          BIGINT UNSIGNED NOT NULL DEFAULT 0,

    INDEX by_id (tenant, id),
    INDEX by_state (state),
    INDEX by_expiry (expires_at)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Separate from the barrier's row, which the binary log copies for each acknowledgement.
CREATE TABLE IF NOT EXISTS sendoff_barrier_state (
    barrier     BIGINT NOT NULL PRIMARY KEY,
    state_value LONGBLOB
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Each barrier's members are followed by a sentinel row, (barrier + 1, ''). A gap lock taken at
-- REPEATABLE READ ends there, so it cannot block the creation of later barriers.
CREATE TABLE IF NOT EXISTS sendoff_barrier_member (
    barrier     BIGINT NOT NULL,
    name        VARBINARY(1024) NOT NULL,
    grp         VARBINARY(255) NOT NULL,
    -- -1: succeeded. -2: failed. The barrier's generation: pending. An earlier one: missing.
    state       BIGINT NOT NULL,
    resolved_at BIGINT,
    channel     LONGBLOB,
    outcome     BLOB,
    PRIMARY KEY (barrier, name),
    INDEX by_state (barrier, state, name)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

CREATE TABLE IF NOT EXISTS sendoff_barrier_evidence (
    seq     BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY,
    barrier BIGINT NOT NULL,
    at      BIGINT NOT NULL,
    kind    VARBINARY(32) NOT NULL,
    member  VARBINARY(1024) NOT NULL,
    near    LONGBLOB NOT NULL,
    ok      BOOLEAN NOT NULL,
    channel LONGBLOB NOT NULL,
    INDEX by_barrier (barrier, seq)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;
