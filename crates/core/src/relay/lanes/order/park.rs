//! Parks queued rows without publishing them.

use super::Window;
use super::entry::State;
use crate::lane::Lane;
use crate::message::Message;

impl Window {
    /// Parkable rows selected by `of`, in seq order.
    pub(crate) fn queued_of(&self, of: impl Fn(usize, &Message) -> bool) -> Vec<i64> {
        let mut seqs: Vec<i64> = self
            .entries
            .iter()
            .filter(|(_, entry)| entry.is_parkable())
            .filter(|(_, entry)| {
                entry.message.as_ref().is_some_and(|message| of(entry.sink, message))
            })
            .map(|(seq, _)| *seq)
            .collect();
        seqs.sort_unstable();
        seqs
    }

    /// Parks a queued row. Later rows of its key are evicted, and refused until settlement. Returns
    /// their lanes.
    pub(crate) fn parked(&mut self, seq: i64) -> Vec<Lane> {
        let Some(entry) = self.entries.get_mut(&seq) else {
            return Vec::new();
        };
        if entry.state != State::Queued {
            return Vec::new();
        }
        let size = entry.finish();
        self.bytes -= size;
        self.queues[entry.sink].removed(size);
        self.queued.remove(entry);
        let Some(order) = self.global_key.clone().or_else(|| entry.key.clone()) else {
            return Vec::new();
        };
        entry.holds = true;
        self.streams.close(&order);
        let state = self.keys.entry(order).or_default();
        state.holding += 1;
        let behind: Vec<i64> = match state.queue.iter().position(|queued| *queued == seq) {
            Some(place) => state.queue.drain(place..).skip(1).collect(),
            None => {
                state.active = None;
                state.queue.drain(..).collect()
            }
        };
        behind.into_iter().filter_map(|queued| self.evict_entry(queued)).collect()
    }
}
