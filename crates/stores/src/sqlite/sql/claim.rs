//! Statements for claims.

/// Due rows that are not quarantined, oldest first. Retry times and holds are ignored.
pub(in crate::sqlite) const CLAIMABLE: &str = concat!(
    "SELECT ",
    fetch_columns!(),
    " FROM sendoff_outbox WHERE seq > ?2 AND quarantined_at IS NULL
        AND (due_at IS NULL OR due_at <= ?3) ORDER BY seq"
);

/// The seq of the first row above ?1, up to ?2, that is due at ?3.
pub(in crate::sqlite) const FIRST_DUE: &str = "SELECT seq FROM sendoff_outbox
    WHERE seq > ?1 AND seq <= ?2 AND quarantined_at IS NULL AND (due_at IS NULL OR due_at <= ?3)
    ORDER BY seq LIMIT 1";

/// The topics and keys of due rows.
pub(in crate::sqlite) const DUE_KEYS: &str = "SELECT topic, key FROM sendoff_outbox
    WHERE key IS NOT NULL AND quarantined_at IS NULL AND (due_at IS NULL OR due_at <= ?1)";

/// Records a failure, leaving the row claimable at once.
pub(in crate::sqlite) const FAILED: &str = "UPDATE sendoff_outbox
    SET attempts = attempts + ?2, last_error = ?3 WHERE seq = ?1";
