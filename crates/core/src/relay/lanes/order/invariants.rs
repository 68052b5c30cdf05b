//! What holds for the window between events.

use super::Window;
use super::entry::{Entry, Source, State};

/// A check reads every row, so larger windows are not checked.
const ROWS_MAX: usize = 48;

impl Window {
    /// Panics if a counter disagrees with the rows, or if a queued row would never get its turn.
    pub(crate) fn assert_invariants(&self) {
        if self.entries.len() > ROWS_MAX {
            return;
        }
        let (mut queued, mut fetched, mut in_flight, mut settled, mut bytes) = (0, 0, 0, 0, 0);
        let mut reported = 0;
        for (seq, entry) in &self.entries {
            bytes += entry.size;
            match entry.state {
                State::Queued => {
                    queued += 1;
                    fetched += usize::from(entry.source == Source::Fetch);
                    assert!(self.has_turn(*seq, entry), "row {seq} is in no queue");
                }
                State::InFlight => in_flight += 1,
                State::Decided => reported += entry.size,
                State::Settled => settled += 1,
            }
        }
        assert_eq!((self.settled.len(), self.bytes), (settled, bytes));
        assert_eq!(self.queued.total(), fetched);
        let sinks = self.queues.iter().fold((0, 0, 0), |(rows, in_flight, bytes), queue| {
            (rows + queue.rows, in_flight + queue.in_flight, bytes + queue.bytes)
        });
        assert_eq!(sinks, (queued + in_flight, in_flight, bytes - reported));
        let blocking: u32 = self.keys.values().map(|key| key.blocking).sum();
        assert_eq!(blocking as usize, self.entries.values().filter(|entry| entry.blocks).count());
        for key in self.keys.values() {
            let mut rows = key.rows().chain(key.held.iter().copied());
            assert!(!key.is_idle() && rows.all(|seq| self.entries.contains_key(&seq)), "{key:?}");
        }
    }

    /// Whether the row waits behind its key's head, or else in one of its sink's queues.
    fn has_turn(&self, seq: i64, entry: &Entry) -> bool {
        if let Some(order) = self.global_key.as_ref().or(entry.key.as_ref()) {
            let Some(key) = self.keys.get(order) else { return false };
            if key.active != Some(seq) {
                return key.active.is_some() && key.queue.contains(&seq);
            }
        }
        let (queue, place) = (&self.queues[entry.sink], (seq, entry.version));
        [&queue.ready, &queue.suspects, &queue.retries].iter().any(|rows| rows.contains(&place))
    }
}
