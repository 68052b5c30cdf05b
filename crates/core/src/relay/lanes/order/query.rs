//! Read-only queries over the window.

use std::sync::Arc;

use rustc_hash::FxHashMap;
use tokio::time::Instant;

use super::Window;
use super::entry::{Entry, State};
use crate::lane::Lane;
use crate::message::Message;

impl Window {
    /// Seqs to exclude from a fetch that starts above `afters`.
    pub(crate) fn known(&self, afters: &FxHashMap<Lane, i64>) -> Vec<i64> {
        let met = self.entries.iter().filter(|(seq, entry)| {
            entry.waiting || afters.get(&entry.lane).is_some_and(|after| *seq > after)
        });
        met.map(|(seq, _)| *seq).chain(self.skipped.rows().map(|(seq, _)| seq)).collect()
    }

    /// The lowest ready seq of each lane that fetches exclude.
    pub(crate) fn lowest(&self) -> FxHashMap<Lane, i64> {
        let ready = self.entries.iter().filter(|(_, entry)| !entry.waiting);
        let mut lowest = FxHashMap::default();
        for (seq, lane) in ready.map(|(seq, entry)| (*seq, entry.lane)).chain(self.skipped.rows()) {
            let low = lowest.entry(lane).or_insert(seq);
            *low = seq.min(*low);
        }
        lowest
    }

    /// The parkable rows that `of` selects by sink and message, in seq order.
    pub(crate) fn parkable(&self, of: impl Fn(usize, &Message) -> bool) -> Vec<i64> {
        let chosen = self.entries.iter().filter(|(_, entry)| {
            entry.is_parkable() && entry.message.as_ref().is_some_and(|one| of(entry.sink, one))
        });
        let mut seqs: Vec<i64> = chosen.map(|(seq, _)| *seq).collect();
        seqs.sort_unstable();
        seqs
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

    /// The rows that were settled during the running read.
    pub(crate) fn settled_rows(&self) -> usize {
        self.settled.len()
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
