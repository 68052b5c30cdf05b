//! Statements for fetching by root, the part of a topic before its first dot.

/// The root of a row.
macro_rules! root {
    () => {
        "substr(topic, 1, instr(topic || '.', '.') - 1)"
    };
}

/// A row's due time. Ready rows sort first.
macro_rules! due {
    () => {
        "coalesce(retry_at, due_at, -9223372036854775807)"
    };
}

/// The condition of the index `sendoff_outbox_roots`.
macro_rules! is_fetchable {
    () => {
        "quarantined_at IS NULL AND NOT held"
    };
}

/// Not part of the migrations, so that only outboxes that fetch by root pay for the index.
pub(in crate::sqlite) const ROOTS_INDEX: &str = concat!(
    "CREATE INDEX IF NOT EXISTS sendoff_outbox_roots ON sendoff_outbox (",
    root!(),
    ", ",
    due!(),
    ", seq) WHERE ",
    is_fetchable!()
);

/// The first root after `?1`.
pub(in crate::sqlite) const ROOT_NEXT: &str = concat!(
    "SELECT ",
    root!(),
    " FROM sendoff_outbox INDEXED BY sendoff_outbox_roots WHERE ",
    is_fetchable!(),
    " AND ",
    root!(),
    " > ?1 ORDER BY ",
    root!(),
    " LIMIT 1"
);

/// Ready rows of the root `?1` above seq `?2`, with their size and creation time.
pub(in crate::sqlite) const ROOT_READY: &str = concat!(
    "SELECT seq, octet_length(headers) + octet_length(body), created_at, NULL, 0
       FROM sendoff_outbox INDEXED BY sendoff_outbox_roots WHERE ",
    is_fetchable!(),
    " AND ",
    root!(),
    " = ?1 AND ",
    due!(),
    " = -9223372036854775807 AND seq > ?2 ORDER BY seq"
);

/// Like [`ROOT_READY`], for waiting rows due by `?2`. The last columns are when a row on its first
/// attempt joins its key's order, and whether it has a key.
pub(in crate::sqlite) const ROOT_WAITING: &str = concat!(
    "SELECT seq, octet_length(headers) + octet_length(body), created_at,
            CASE WHEN retry_at IS NULL THEN max(due_at, created_at) END, key IS NOT NULL
       FROM sendoff_outbox INDEXED BY sendoff_outbox_roots WHERE ",
    is_fetchable!(),
    " AND ",
    root!(),
    " = ?1 AND ",
    due!(),
    " > -9223372036854775807 AND ",
    due!(),
    " <= ?2 ORDER BY ",
    due!(),
    ", seq"
);
