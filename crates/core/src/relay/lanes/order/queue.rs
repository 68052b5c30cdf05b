//! The queue of publishable rows for one sink.

use std::collections::VecDeque;

#[derive(Debug, Default)]
pub(super) struct Queue {
    /// Seq and version of each publishable row, in order.
    pub(super) ready: VecDeque<(i64, u64)>,
    /// Rows to publish in isolation because their outcome is repeatedly unknown.
    pub(super) suspects: VecDeque<(i64, u64)>,
    /// Rows that have failed before, least recently tried first.
    pub(super) retries: VecDeque<(i64, u64)>,
    pub(super) in_flight: usize,
    /// The suspect in flight.
    pub(super) alone: Option<i64>,
    /// Rows and bytes that are queued or in flight.
    pub(super) rows: usize,
    pub(super) bytes: usize,
}

impl Queue {
    pub(super) fn has_next(&self) -> bool {
        !self.ready.is_empty() || !self.suspects.is_empty() || !self.retries.is_empty()
    }

    pub(super) fn completed(&mut self, seq: i64) {
        self.in_flight -= 1;
        self.alone = self.alone.filter(|alone| *alone != seq);
    }

    /// A row is no longer queued or in flight.
    pub(super) fn removed(&mut self, size: usize) {
        self.rows -= 1;
        self.bytes -= size;
    }

    pub(super) fn retain(&mut self, keeps: impl Fn(i64, u64) -> bool) {
        for queue in [&mut self.ready, &mut self.suspects, &mut self.retries] {
            queue.retain(|(seq, version)| keeps(*seq, *version));
        }
    }
}
