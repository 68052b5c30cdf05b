//! The running handlers, and their limits: each subscriber's own, and the transactions that all share.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::FutureExt;
use tokio::time::Instant;

use super::buffer::Job;
use super::call::call;
use super::handler::Outcome;
use super::parts::Parts;
use super::suspects;
use crate::store::delivery::{Change, DeliveryRow, Update};

/// One call of a handler.
pub(super) struct Run {
    pub(super) subscriber: usize,
    pub(super) jobs: Vec<Job>,
    pub(super) started_at: Instant,
}

pub(super) struct Slots {
    parts: Arc<Parts>,
    /// Oldest first.
    runs: BTreeMap<u64, Run>,
    /// By subscriber: its number of runs, and its latest one.
    shares: Vec<(usize, u64)>,
    last: u64,
    /// The suspect's run that no other has joined.
    alone: Option<u64>,
}

impl Slots {
    pub(super) fn new(parts: &Arc<Parts>) -> Self {
        let shares = vec![(0, 0); parts.subscribers.len()];
        Self { parts: Arc::clone(parts), runs: BTreeMap::new(), shares, last: 0, alone: None }
    }

    pub(super) fn len(&self) -> usize {
        self.runs.len()
    }

    pub(super) fn of(&self, subscriber: usize) -> usize {
        self.shares[subscriber].0
    }

    pub(super) fn runs(&self) -> impl DoubleEndedIterator<Item = &Run> {
        self.runs.values()
    }

    /// The waiting subscriber that gets the next free slot.
    pub(super) fn next(&self, is_waiting: impl Fn(usize) -> bool) -> Option<usize> {
        self.next_with(&self.shares, is_waiting)
    }

    /// Whether one more of its handlers may run, if it took a reserved transaction.
    pub(super) fn has_room(&self, subscriber: usize) -> bool {
        let one = &self.parts.subscribers[subscriber];
        self.of(subscriber) < one.handlers_max()
            && (!one.holds_transaction() || self.transactions(&self.shares).0 > 0)
    }

    /// How many transactions are free, and how many are kept for the subscribers that have none.
    fn transactions(&self, shares: &[(usize, u64)]) -> (usize, usize) {
        let sharing =
            self.parts.subscribers.iter().zip(shares).filter(|(one, _)| one.holds_transaction());
        let used: usize = sharing.clone().map(|(_, (runs, _))| runs).sum();
        let idle = sharing.filter(|(one, (runs, _))| *runs == 0 && !one.is_for_give_ups()).count();
        (self.parts.concurrency - used, idle.min(self.parts.concurrency.div_ceil(4)))
    }

    /// It has the fewest runs.
    fn next_with(
        &self,
        shares: &[(usize, u64)],
        is_waiting: impl Fn(usize) -> bool,
    ) -> Option<usize> {
        let (free, reserved) = self.transactions(shares);
        let may_start = |index: &usize| {
            let (one, runs) = (&self.parts.subscribers[*index], shares[*index].0);
            is_waiting(*index)
                && runs < one.handlers_max()
                && (!one.holds_transaction() || free > reserved * usize::from(runs > 0))
        };
        (0..shares.len()).filter(may_start).min_by_key(|index| shares[*index])
    }

    /// How many of the free slots each of the waiting subscribers would get.
    pub(super) fn free_for(&self, is_waiting: impl Fn(usize) -> bool) -> Vec<usize> {
        let mut shares = self.shares.clone();
        while let Some(next) = self.next_with(&shares, &is_waiting) {
            let one = &self.parts.subscribers[next];
            shares[next].0 =
                if one.holds_transaction() { shares[next].0 + 1 } else { one.handlers_max() };
        }
        shares.iter().zip(&self.shares).map(|(then, now)| then.0 - now.0).collect()
    }

    /// Until when nothing starts, because a suspect is alone or is waiting to be.
    pub(super) fn closed_until(&self, has_suspect: bool, now: Instant) -> Option<Instant> {
        let (id, oldest) = self.runs.first_key_value()?;
        let wait = match self.alone == Some(*id) {
            true => suspects::ALONE_FOR,
            false => has_suspect.then_some(suspects::WAITS_FOR)?,
        };
        Some(oldest.started_at + wait).filter(|until| now < *until)
    }

    /// The suspect that was alone until now.
    pub(super) fn join(&mut self) -> Option<&DeliveryRow> {
        Some(&self.runs.get(&self.alone.take()?)?.jobs.first()?.row)
    }

    pub(super) fn start(&mut self, run: Run) -> impl Future<Output = (u64, Outcome)> + use<> {
        self.last += 1;
        let (id, subscriber) = (self.last, run.subscriber);
        self.shares[subscriber] = (self.of(subscriber) + 1, id);
        let suspect = run.jobs.first().map(|job| &job.row).filter(|row| suspects::is_suspect(row));
        self.alone = suspect.filter(|_| self.runs.is_empty()).map(|_| id);
        let suspicion = |row| Change::Suspect(suspects::while_running(row, self.alone.is_some()));
        let before = suspect.map(|row| Update::new(row, suspicion(row)));
        let running = call(&self.parts, subscriber, &run.jobs, before);
        self.runs.insert(id, run);
        running.map(move |outcome| (id, outcome))
    }

    pub(super) fn end(&mut self, id: u64) -> Option<Run> {
        self.runs.remove(&id).inspect(|run| self.shares[run.subscriber].0 -= 1)
    }

    pub(super) fn ids(&self) -> Vec<u64> {
        self.runs.keys().copied().collect()
    }
}
