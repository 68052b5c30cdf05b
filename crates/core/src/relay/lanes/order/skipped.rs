//! Refused rows of keys whose blocking result the store has rejected. That may take long to settle,
//! so fetches skip these rows to reach the lane's other keys.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use crate::lane::Lane;
use crate::relay::bounds::bound;

/// Beyond this many rows, a stuck key delays its lane.
const ROWS_MAX: usize = 16_384;

#[derive(Debug, Default)]
pub(super) struct Skipped {
    /// The seq of each key's rejected result.
    keys: HashMap<Arc<str>, i64>,
    rows: BTreeMap<i64, SkippedRow>,
}

#[derive(Debug)]
struct SkippedRow {
    lane: Lane,
    waits_for: i64,
}

impl Skipped {
    pub(super) fn block(&mut self, key: &Arc<str>, seq: i64) {
        self.keys.entry(Arc::clone(key)).or_insert(seq);
    }

    /// Returns whether the refused row is skipped from now on.
    pub(super) fn skip(&mut self, key: Option<&str>, seq: i64, lane: Lane) -> bool {
        let Some(&waits_for) = key.and_then(|key| self.keys.get(key)) else { return false };
        self.rows.len() < bound(ROWS_MAX)
            && self.rows.insert(seq, SkippedRow { lane, waits_for }).is_none()
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = (i64, Lane)> {
        self.rows.iter().map(|(seq, row)| (*seq, row.lane))
    }

    /// Returns whether rows may have been skipped for this settled one.
    pub(super) fn unblock(&mut self, key: Option<&str>, seq: i64) -> bool {
        let Some(key) = key.filter(|key| self.keys.get(*key) == Some(&seq)) else { return false };
        self.keys.remove(key);
        self.rows.retain(|_, row| row.waits_for != seq);
        true
    }
}
