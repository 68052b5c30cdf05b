//! What operators' actions ask of relays. `ARCHITECTURE.md` describes the protocol.

use std::sync::Arc;
use std::time::Duration;

use crate::lane::Lane;
use crate::time::Timestamp;

/// A *handover request* asks relays to let go of a row, so that an operator can remove it. A
/// *notice* says that an operator has changed a row, so backoff kept in memory is out of date.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ActionRequest {
    /// The row.
    pub seq: i64,
    /// Its lane.
    pub lane: Lane,
    /// Its key.
    pub key: Option<Arc<str>>,
    /// When the request ends, by the database's clock.
    pub expires_at: Timestamp,
    /// The mark to park the row with; `None` for a notice.
    pub mark: Option<Arc<str>>,
    /// It asks for a handover, and the row is not parked yet.
    pub is_pending: bool,
}

impl ActionRequest {
    /// How long a handover request lasts. It outlasts the attempt in flight.
    pub const HANDOVER_FOR: Duration = Duration::from_secs(120);
    /// How long a notice lasts.
    pub const NOTICE_FOR: Duration = Duration::from_secs(30);
    /// How many requests a relay reads at once.
    pub const READ_MAX: u32 = 5_000;

    /// Creates a notice. Set the other fields for a handover request.
    #[must_use]
    pub fn new(seq: i64, lane: Lane, key: Option<Arc<str>>, expires_at: Timestamp) -> Self {
        Self { seq, lane, key, expires_at, mark: None, is_pending: false }
    }

    /// Returns the notices that are newer than `latest`, and advances it.
    pub(crate) fn new_notices<'a>(all: &'a [Self], latest: &mut Timestamp) -> Vec<&'a Self> {
        let is_new = |one: &&Self| one.mark.is_none() && one.expires_at > *latest;
        let notices: Vec<&Self> = all.iter().filter(is_new).collect();
        *latest = notices.iter().map(|one| one.expires_at).max().unwrap_or(*latest);
        notices
    }
}
