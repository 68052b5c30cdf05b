//! Read-only queries over the window.

use std::sync::Arc;

use rustc_hash::FxHashMap;
use tokio::time::Instant;

use super::Window;
use super::entry::{Entry, State};
use crate::lane::Lane;

impl Window {
    /// Seqs to exclude from a fetch that starts above `afters`. A new fetch already sees settled
    /// rows correctly.
    pub(crate) fn known(&self, afters: &FxHashMap<Lane, i64>) -> Vec<i64> {
        let is_met = |seq: i64, entry: &Entry| {
            entry.waiting || afters.get(&entry.lane).is_some_and(|after| seq > *after)
        };
        let entries = self.entries.iter();
        entries
            .filter(|(_, entry)| !matches!(entry.state, State::Settled(_)))
            .filter(|(seq, entry)| is_met(**seq, entry))
            .map(|(seq, _)| *seq)
            .collect()
    }

    /// The lowest unsettled ready seq of each lane.
    pub(crate) fn lowest(&self) -> FxHashMap<Lane, i64> {
        let mut lowest = FxHashMap::default();
        for (seq, entry) in &self.entries {
            if !entry.waiting && !matches!(entry.state, State::Settled(_)) {
                let low = lowest.entry(entry.lane).or_insert(*seq);
                *low = (*low).min(*seq);
            }
        }
        lowest
    }

    /// The keys with at least `rows_min` fetched rows behind their head: key, head, and a counter
    /// of the rows that have left it.
    pub(crate) fn long_queues(
        &self,
        rows_min: usize,
    ) -> impl Iterator<Item = (&Arc<str>, &Entry, u64)> {
        let long = self.keys.iter().filter(move |(_, state)| state.queue.len() >= rows_min);
        long.filter_map(|(key, state)| {
            Some((key, self.entries.get(&state.active?)?, state.advanced))
        })
        .filter(|(_, head, _)| !head.holds_others())
    }

    /// Whether the row's result blocks its key until it is settled.
    pub(crate) fn blocks_key(&self, seq: i64) -> bool {
        self.entries.get(&seq).is_some_and(|entry| entry.holds)
    }

    /// The sink's queued and in-flight rows.
    pub(crate) fn rows_of(&self, sink: usize) -> usize {
        self.queues[sink].rows
    }

    /// The size of those rows.
    pub(crate) fn bytes_of(&self, sink: usize) -> usize {
        self.queues[sink].bytes
    }

    pub(crate) fn in_flight_of(&self, sink: usize) -> usize {
        self.queues[sink].in_flight
    }

    /// Whether the lane has a row in flight, unsettled, or with an unknown outcome no older than
    /// `before`.
    pub(crate) fn busy(&self, lane: Lane, before: Option<Instant>) -> bool {
        self.entries.values().any(|entry| {
            entry.lane == lane
                && (matches!(entry.state, State::InFlight | State::Decided)
                    || entry.unknown_at.is_some_and(|at| before.is_none_or(|before| at >= before)))
        })
    }
}
