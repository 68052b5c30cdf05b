//! Ordering within a key, or across all rows in a strict window.

use std::sync::Arc;

use super::Window;
use super::entry::State;

impl Window {
    /// A window that publishes all rows in seq order.
    pub(crate) fn strict(sinks: usize) -> Self {
        Self { global_key: Some(Arc::from("")), ..Self::new(sinks) }
    }

    /// The ordering key of a row with this message key.
    pub(super) fn order(&self, key: Option<&Arc<str>>) -> Option<Arc<str>> {
        self.global_key.as_ref().or(key).map(Arc::clone)
    }

    /// Inserts by seq, so that a late commit precedes everything not yet in flight.
    pub(super) fn insert_by_seq(&mut self, order: &Arc<str>, (seq, sink): (i64, usize)) {
        let state = self.keys.entry(Arc::clone(order)).or_default();
        let Some(first) = state.active else {
            state.active = Some(seq);
            self.queues[sink].ready.push_back((seq, self.versions));
            return;
        };
        let passed = self
            .entries
            .get_mut(&first)
            .filter(|entry| seq < first && entry.state == State::Queued);
        if let Some(passed) = passed {
            // Invalidate its entry in the ready queue.
            passed.version = self.versions;
            state.active = Some(seq);
            state.queue.push_front(first);
            self.queues[sink].ready.push_back((seq, self.versions));
        } else {
            let behind = state.queue.partition_point(|queued| *queued < seq);
            state.queue.insert(behind, seq);
        }
    }

    /// In strict order, lets a late commit go before this requeued row. Returns whether one did.
    pub(super) fn yield_to_late_commit(&mut self, seq: i64) -> bool {
        let Some(state) = self.global_key.as_ref().and_then(|queue| self.keys.get_mut(queue))
        else {
            return false;
        };
        let Some(first) = state.queue.pop_front_if(|first| *first < seq) else {
            return false;
        };
        let behind = state.queue.partition_point(|queued| *queued < seq);
        state.queue.insert(behind, seq);
        state.active = Some(first);
        self.versions += 1;
        if let Some(entry) = self.entries.get_mut(&seq) {
            entry.version = self.versions;
        }
        if let Some(entry) = self.entries.get(&first) {
            self.queues[entry.sink].ready.push_front((first, entry.version));
        }
        true
    }

    /// Takes the row out of its key's order, if it has a place there.
    pub(super) fn leave_key(&mut self, seq: i64, order: &Arc<str>) {
        let Some(key) = self.keys.get_mut(order) else { return };
        if key.active == Some(seq) {
            self.advance_key(order);
        } else if let Some(place) = key.queue.iter().position(|queued| *queued == seq) {
            key.queue.remove(place);
        }
    }

    pub(super) fn advance_key(&mut self, order: &Arc<str>) {
        let Some(key) = self.keys.get_mut(order) else { return };
        key.active = key.queue.pop_front();
        key.advanced += 1;
        if let Some(next) = key.active {
            // The rows of a run are in flight already.
            if let Some(entry) = self.entries.get(&next).filter(|entry| entry.is_queued()) {
                self.queues[entry.sink].ready.push_back((next, entry.version));
            }
        } else if key.is_idle() {
            self.keys.remove(order);
        }
    }
}
