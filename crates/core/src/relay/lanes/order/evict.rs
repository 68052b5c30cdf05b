//! Evicts queued rows. They remain in the store and are fetched again.

use super::Window;
use super::entry::State;
use crate::lane::Lane;

impl Window {
    /// Evicts the queued rows of the lanes selected by `of` and returns the affected lanes.
    /// `keep_unknown` spares rows with an unknown outcome, which pin their lane.
    pub(crate) fn evict_queued(
        &mut self,
        keep_unknown: bool,
        of: impl Fn(Lane) -> bool,
    ) -> Vec<Lane> {
        let seqs: Vec<i64> = self
            .entries
            .iter()
            .filter(|(_, entry)| entry.state == State::Queued && of(entry.lane))
            .filter(|(_, entry)| !keep_unknown || entry.unknown == 0)
            .map(|(seq, _)| *seq)
            .collect();
        let mut lanes: Vec<Lane> = seqs.into_iter().filter_map(|seq| self.evict(seq)).collect();
        lanes.sort_unstable();
        lanes.dedup();
        let entries = &self.entries;
        for queue in &mut self.queues {
            queue.retain(|seq, version| {
                entries.get(&seq).is_some_and(|entry| entry.version == version)
            });
        }
        lanes
    }

    /// Evicts one queued row and advances its key.
    pub(crate) fn evict(&mut self, seq: i64) -> Option<Lane> {
        let order = self.order(self.entries.get(&seq)?.key.as_ref());
        let lane = self.evict_entry(seq)?;
        if let Some(order) = order
            && let Some(state) = self.keys.get_mut(&order)
        {
            match state.queue.iter().position(|queued| *queued == seq) {
                Some(behind) => drop(state.queue.remove(behind)),
                None => self.advance_key(&order),
            }
        }
        Some(lane)
    }

    /// Evicts a queued row without updating its key.
    pub(super) fn evict_entry(&mut self, seq: i64) -> Option<Lane> {
        let entry = self.entries.get(&seq).filter(|entry| entry.state == State::Queued)?;
        let (lane, size) = (entry.lane, entry.size);
        self.bytes -= size;
        self.queues[entry.sink].removed(size);
        self.queued.remove(entry);
        if let Some(key) = entry.key.as_ref().filter(|_| entry.holds_others()) {
            self.streams.close(key);
        }
        self.entries.remove(&seq);
        Some(lane)
    }
}
