//! Requests to read a key's held rows in place.

use std::sync::Arc;

use crate::lane::Lane;

/// A request for [`super::OutboxStore::fetch_held`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct HeldRequest {
    /// The keys to read, each at most once.
    pub keys: Vec<KeyCursor>,
    /// Maximum bytes of bodies and headers. The first row is always returned.
    pub bytes_max: usize,
}

impl HeldRequest {
    /// A request for these keys.
    #[must_use]
    pub fn new(keys: Vec<KeyCursor>, bytes_max: usize) -> Self {
        Self { keys, bytes_max }
    }
}

/// The starting point of a fetch in one key.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct KeyCursor {
    /// The key's lane.
    pub lane: Lane,
    /// The key.
    pub key: Arc<str>,
    /// Rows with a seq above this one.
    pub after: i64,
    /// At most this many rows.
    pub rows_max: usize,
}

impl KeyCursor {
    /// A cursor for up to `rows_max` rows above `after`.
    #[must_use]
    pub fn new(lane: Lane, key: Arc<str>, after: i64, rows_max: usize) -> Self {
        Self { lane, key, after, rows_max }
    }
}
