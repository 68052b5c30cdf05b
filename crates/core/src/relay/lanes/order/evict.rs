//! Evicts queued rows. They remain in the store, and their lanes are rewound to fetch them again.

use std::collections::BTreeMap;

use super::Window;
use super::entry::{Entry, State};
use crate::lane::Lane;

/// Which rows of a lane must be read again. A running fetch may have skipped them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rewind {
    /// Those of a blocked key. The fetch stays usable, because that key refuses its rows.
    Key,
    /// Any. The fetch's rows of this lane are discarded.
    Lane,
}

impl Window {
    pub(crate) fn rewind(&mut self, lane: Lane, rewind: Rewind) {
        let known = self.rewinds.entry(lane).or_insert(rewind);
        *known = rewind.max(*known);
    }

    pub(crate) fn take_rewinds(&mut self) -> BTreeMap<Lane, Rewind> {
        std::mem::take(&mut self.rewinds)
    }

    /// Evicts the queued rows of the selected lanes.
    pub(crate) fn evict_queued(&mut self, of: impl Fn(Lane) -> bool) {
        self.evict_all(|entry| of(entry.lane));
    }

    /// Like [`Window::evict_queued`], but spares rows with an unknown outcome, which pin their lane.
    pub(crate) fn evict_unsent(&mut self, of: impl Fn(Lane) -> bool) {
        self.evict_all(|entry| entry.unknown == 0 && of(entry.lane));
    }

    fn evict_all(&mut self, of: impl Fn(&Entry) -> bool) {
        let chosen = self.entries.iter().filter(|(_, entry)| entry.is_queued() && of(entry));
        for seq in chosen.map(|(seq, _)| *seq).collect::<Vec<_>>() {
            self.evict(seq);
        }
        let entries = &self.entries;
        for queue in &mut self.queues {
            queue.retain(|seq, version| {
                entries.get(&seq).is_some_and(|entry| entry.version == version)
            });
        }
    }

    /// Evicts one queued row and advances its key.
    pub(crate) fn evict(&mut self, seq: i64) {
        self.evict_row(seq, Rewind::Lane);
    }

    pub(super) fn evict_row(&mut self, seq: i64, rewind: Rewind) {
        let is_queued = self.entries.get(&seq).is_some_and(|entry| entry.state == State::Queued);
        let Some(entry) = is_queued.then(|| self.entries.remove(&seq)).flatten() else { return };
        self.bytes -= entry.size;
        self.queues[entry.sink].removed(entry.size);
        self.queued.remove(&entry);
        self.rewind(entry.lane, rewind);
        if let Some(order) = self.order(entry.key.as_ref()) {
            if entry.holds_others() {
                self.streams.close(&order);
            }
            self.leave_key(seq, &order);
        }
    }
}
