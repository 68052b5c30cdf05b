//! Rows that were fetched as blocked and are about to be marked as held.
//!
//! Their blocker can vanish first: an operator discards it, or a former owner of the lane deletes
//! it. The store then returns the key's later rows unblocked, and fetches skip these because they
//! are buffered.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

#[derive(Debug, Default)]
pub(super) struct PendingHolds {
    /// By key and seq, the last fetch that may skip the row.
    rows: HashMap<Arc<str>, BTreeMap<i64, u64>>,
    /// Settled rows, in the order of that fetch.
    settled: VecDeque<(u64, Arc<str>, i64)>,
}

impl PendingHolds {
    pub(super) fn insert(&mut self, key: Arc<str>, seq: i64) {
        self.rows.entry(key).or_default().insert(seq, u64::MAX);
    }

    /// Whether `fetch` may have skipped a row of the key below `seq`.
    pub(super) fn precedes(&self, key: &str, seq: i64, fetch: u64) -> bool {
        self.rows.get(key).is_some_and(|rows| rows.range(..seq).any(|(_, last)| fetch <= *last))
    }

    pub(super) fn settled(&mut self, key: Arc<str>, seq: i64, fetches_started: u64) {
        if let Some(last) = self.rows.get_mut(&key).and_then(|rows| rows.get_mut(&seq)) {
            *last = fetches_started;
            self.settled.push_back((fetches_started, key, seq));
        }
    }

    pub(super) fn fetches_ended(&mut self, ended: u64) {
        while let Some((last, key, seq)) = self.settled.pop_front_if(|(last, ..)| *last <= ended) {
            let Some(rows) = self.rows.get_mut(&key) else { continue };
            // The row may have been fetched again since.
            if rows.get(&seq) == Some(&last) {
                rows.remove(&seq);
            }
            if rows.is_empty() {
                self.rows.remove(&key);
            }
        }
    }

    /// Settled rows that running fetches may still skip.
    pub(super) fn settled_rows(&self) -> usize {
        self.settled.len()
    }
}
