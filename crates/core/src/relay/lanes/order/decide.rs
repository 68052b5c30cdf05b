//! From a row's result to its settlement.
//!
//! A result that blocks its key evicts the key's later rows. The key then refuses fetched rows,
//! which may be from before the result was stored, until the row is dropped from the window.

use std::sync::Arc;

use super::Window;
use super::entry::State;
use super::evict::Rewind;
use crate::relay::report::Report;
use crate::store::{Outcome, PublishFailure, PublishResult};

/// What to store for a row.
#[derive(Debug)]
pub(crate) struct Decision {
    pub(crate) outcome: Outcome,
    /// Emitted once the outcome is stored.
    pub(crate) report: Option<Box<Report>>,
    /// For the row's history.
    pub(crate) failure: Option<Box<PublishFailure>>,
}

impl From<Outcome> for Decision {
    fn from(outcome: Outcome) -> Self {
        Self { outcome, report: None, failure: None }
    }
}

/// A [`Decision`] that awaits settlement.
#[derive(Debug)]
pub(crate) struct Decided {
    pub(crate) result: PublishResult,
    pub(crate) report: Option<Box<Report>>,
    pub(crate) failure: Option<Box<PublishFailure>>,
}

impl Window {
    /// Records a confirmation and advances the key. If the row was its last blocker, the key stays
    /// blocked until settlement has released or promoted the held rows.
    pub(crate) fn confirm(&mut self, seq: i64) {
        let Some(entry) = self.entries.get(&seq) else { return };
        let (lane, epoch, key) = (entry.lane, entry.epoch, entry.key.clone());
        let mut releases = entry.holds_others();
        let id = entry.message.as_ref().map(|message| message.id().into());
        if let Some(order) = self.finish(seq) {
            self.advance_key(&order);
            if !releases {
                self.streams.released(&order);
            } else if self.continues_stream(&order) {
                releases = false;
            } else {
                releases = !self.stream_after(&order, seq);
                // In strict order the held rows may precede any queued row.
                let is_strict = self.global_key.is_some();
                self.block_key(seq, &order, |_, queued| is_strict && queued > seq);
            }
        }
        let outcome = Outcome::Published { releases };
        let result = PublishResult { seq, lane, epoch, key, id, outcome };
        self.decided.push(Decided { result, report: None, failure: None });
    }

    pub(crate) fn park(&mut self, seq: i64, mark: Arc<str>) {
        self.decide(seq, Outcome::Parked { mark }.into());
    }

    /// Records any result but a confirmation, for a row that is queued, in flight, or was just
    /// offered without a message.
    pub(crate) fn decide(&mut self, seq: i64, Decision { outcome, report, failure }: Decision) {
        let order = self.finish(seq);
        let Some(entry) = self.entries.get_mut(&seq) else { return };
        // A report keeps the message in memory.
        entry.size = report.as_deref().map_or(0, Report::message_bytes);
        self.bytes += entry.size;
        let (lane, epoch, key) = (entry.lane, entry.epoch, entry.key.clone());
        match (order, &outcome) {
            (None, _) => {}
            // A delayed row joins the end of its key's order, and a retry blocks the key itself.
            (Some(_), Outcome::Held) if entry.waiting => {}
            (Some(order), Outcome::Held) => {
                self.keys.entry(order).or_default().held.insert(seq);
            }
            (Some(order), Outcome::Retry { holds, .. } | Outcome::Quarantined { holds, .. })
                if !holds && !entry.holds_others() =>
            {
                self.leave_key(seq, &order);
            }
            (Some(order), _) => self.block_from(seq, &order),
        }
        let result = PublishResult { seq, lane, epoch, key, id: None, outcome };
        self.decided.push(Decided { result, report, failure });
    }

    /// Drops the row's message, and returns its ordering key.
    fn finish(&mut self, seq: i64) -> Option<Arc<str>> {
        let entry = self.entries.get_mut(&seq)?;
        let queue = &mut self.queues[entry.sink];
        match std::mem::replace(&mut entry.state, State::Decided) {
            State::Queued => self.queued.remove(entry),
            State::InFlight => queue.completed(seq),
            State::Decided | State::Settled => {}
        }
        if entry.message.take().is_some() {
            queue.removed(entry.size);
        }
        self.bytes -= std::mem::take(&mut entry.size);
        (entry.unknown, entry.unknown_at) = (0, None);
        self.global_key.as_ref().or(entry.key.as_ref()).cloned()
    }

    /// Blocks the key, and evicts the rows that are queued behind this one or, if it has no place
    /// in the queue, have higher seqs.
    fn block_from(&mut self, seq: i64, order: &Arc<str>) {
        self.streams.close(order);
        let own = self.keys.get(order).and_then(|key| key.rows().position(|row| row == seq));
        let is_strict = self.global_key.is_some();
        self.block_key(seq, order, |place, queued| match own {
            Some(own) => place > own,
            None => queued > seq && (place > 0 || is_strict),
        });
        self.leave_key(seq, order);
    }

    /// `evicts` gets the place and seq of each of the key's rows.
    fn block_key(&mut self, seq: i64, order: &Arc<str>, evicts: impl Fn(usize, i64) -> bool) {
        self.entries.entry(seq).and_modify(|entry| entry.blocks = true);
        let key = self.keys.entry(Arc::clone(order)).or_default();
        key.blocking += 1;
        let mut behind: Vec<_> =
            key.rows().enumerate().filter(|(at, row)| evicts(*at, *row)).collect();
        // The head goes last, or each row would become the head in turn.
        behind.sort_by_key(|(place, _)| *place == 0);
        behind.into_iter().for_each(|(_, row)| self.evict_row(row, Rewind::Key));
    }

    pub(crate) fn has_decided(&self) -> bool {
        !self.decided.is_empty()
    }

    /// The new results, in the order in which they must be stored.
    ///
    /// While `is_reading`, a stream's last row waits for the refill. Settling it would make the next
    /// row the key's blocker, which a refill cannot load.
    pub(crate) fn take_decided(&mut self, is_reading: bool) -> impl Iterator<Item = Decided> {
        let streams = &self.streams;
        self.decided.extract_if(.., move |one| !(is_reading && streams.ends_at(&one.result)))
    }

    /// The store has rejected the result, so later ones may be settled first.
    pub(crate) fn rejected(&mut self, PublishResult { seq, key, outcome, .. }: &PublishResult) {
        let blocks = self.entries.get(seq).is_some_and(|entry| entry.blocks);
        if !blocks && *outcome != Outcome::Held {
            return;
        }
        // Releasing the key would miss a row that is not marked as held yet.
        if let Some(order) = self.order(key.as_ref()).filter(|_| !blocks) {
            self.block_from(*seq, &order);
        }
        key.iter().for_each(|key| self.skipped.block(key, *seq));
    }

    /// The row's result is stored or abandoned. It stays until [`Window::drop_settled`].
    pub(crate) fn settled(&mut self, seq: i64) {
        let Some(entry) = self.entries.get_mut(&seq) else { return };
        debug_assert_eq!(entry.state, State::Decided);
        entry.state = State::Settled;
        self.bytes -= std::mem::take(&mut entry.size);
        self.settled.push(seq);
        if entry.blocks && self.skipped.unblock(entry.key.as_deref(), seq) {
            let lane = entry.lane;
            self.rewind(lane, Rewind::Key);
        }
    }

    /// Drops the settled rows and unblocks their keys. No read may be running, since it could show
    /// them as they were. Returns whether there were any.
    pub(crate) fn drop_settled(&mut self) -> bool {
        let had_any = !self.settled.is_empty();
        while let Some(seq) = self.settled.pop() {
            let entry = self.entries.remove(&seq).filter(|entry| entry.blocks || entry.is_unsent);
            if let Some(entry) = entry
                && let Some(order) = self.order(entry.key.as_ref())
                && let Some(key) = self.keys.get_mut(&order)
            {
                key.blocking -= u32::from(entry.blocks);
                key.held.remove(&seq);
                if key.is_idle() {
                    self.keys.remove(&order);
                }
            }
        }
        had_any
    }
}
