//! Ordered runs: a key's queued rows follow its head into flight, and return to its queue.

use std::sync::Arc;

use super::Window;
use super::entry::{Answered, State};
use crate::message::Message;

impl Window {
    /// The keys and keyless rows that wait for the sink's capacity.
    pub(crate) fn ready_of(&self, sink: usize) -> usize {
        self.queues[sink].ready.len()
    }

    /// The messages that may form a run, from `head` on; `None` if its key has fewer than `min`.
    pub(crate) fn run_candidates(
        &self,
        head: i64,
        min: usize,
    ) -> Option<impl Iterator<Item = &Arc<Message>>> {
        let first = self.entries.get(&head)?;
        let queue = &self.keys.get(self.global_key.as_ref().or(first.key.as_ref())?)?.queue;
        let seqs = std::iter::once(head).chain(queue.iter().copied());
        (queue.len() + 1 >= min).then_some(seqs.map_while(move |seq| {
            let entry = self.entries.get(&seq)?;
            // A blocker has failed before, or has no successors here.
            let is_single = entry.blocker || entry.declined || entry.unknown > 0;
            entry.message.as_ref().filter(|_| !is_single && entry.sink == first.sink)
        }))
    }

    /// Marks the `count` rows after `head` in flight and returns them.
    pub(crate) fn begin_followers(&mut self, head: i64, count: usize) -> Vec<(i64, Arc<Message>)> {
        let Some(key) = self.order_of(head).and_then(|order| self.keys.get_mut(&order)) else {
            return Vec::new();
        };
        let begin = |seq| {
            let entry = self.entries.get_mut(&seq)?;
            let message = entry.message.clone()?;
            entry.state = State::InFlight;
            self.queues[entry.sink].in_flight += 1;
            self.queued.remove(entry);
            Some((seq, message))
        };
        key.queue.drain(..count).filter_map(begin).collect()
    }

    /// Returns a finished run to its key. The confirmed rows and the next stay in flight, to become
    /// the head in turn and get their results. The rest are queued again.
    pub(crate) fn end_run(&mut self, seqs: &[i64], confirmed: usize, answered: Answered) {
        let (ahead, rest) = seqs.split_at(seqs.len().min(confirmed + 1));
        for seq in rest {
            self.mark_queued(*seq, answered);
        }
        let Some(key) = self.order_of(seqs[0]).and_then(|order| self.keys.get_mut(&order)) else {
            return;
        };
        rest.iter().rev().for_each(|seq| key.queue.push_front(*seq));
        if self.global_key.is_some() && !rest.is_empty() {
            // Late commits may have been queued during the run.
            key.queue.make_contiguous().sort_unstable();
        }
        ahead[1..].iter().rev().for_each(|seq| key.queue.push_front(*seq));
    }

    /// Keeps the rows out of further runs.
    pub(crate) fn declined(&mut self, seqs: &[i64]) {
        for seq in seqs {
            self.entries.entry(*seq).and_modify(|entry| entry.declined = true);
        }
    }

    fn order_of(&self, seq: i64) -> Option<Arc<str>> {
        self.order(self.entries.get(&seq)?.key.as_ref())
    }
}
