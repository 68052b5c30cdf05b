//! The running handlers, and how subscribers share them.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::{Instant, timeout};

use super::buffer::Job;
use super::handler::{Delivery, Outcome};
use super::parts::Parts;
use super::suspects;
use crate::consumer::DeliveryClaim;
use crate::publisher::{PublishClass, PublishError};
use crate::store::delivery::{Change, DeliveryRow, Update};

/// How long the store may take to show that it is up.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// One transaction.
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

    /// It has the fewest runs. The last slots are kept for subscribers that have none.
    fn next_with(
        &self,
        shares: &[(usize, u64)],
        is_waiting: impl Fn(usize) -> bool,
    ) -> Option<usize> {
        let concurrency = self.parts.concurrency;
        let free = concurrency - shares.iter().map(|(runs, _)| runs).sum::<usize>();
        let next =
            (0..shares.len()).filter(|one| is_waiting(*one)).min_by_key(|one| shares[*one])?;
        let idle = shares.iter().filter(|(runs, _)| *runs == 0).count();
        let reserved = if shares[next].0 == 0 { 0 } else { idle.min(concurrency.div_ceil(4)) };
        (free > reserved).then_some(next)
    }

    /// How many of the free slots each of the waiting subscribers would get.
    pub(super) fn free_for(&self, is_waiting: impl Fn(usize) -> bool) -> Vec<usize> {
        let mut shares = self.shares.clone();
        while let Some(next) = self.next_with(&shares, &is_waiting) {
            shares[next].0 += 1;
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
        let (id, parts, subscriber) = (self.last, Arc::clone(&self.parts), run.subscriber);
        self.shares[subscriber] = (self.of(subscriber) + 1, id);
        let suspect = run.jobs.first().map(|job| &job.row).filter(|row| suspects::is_suspect(row));
        self.alone = suspect.filter(|_| self.runs.is_empty()).map(|_| id);
        let suspicion = |row| Change::Suspect(suspects::while_running(row, self.alone.is_some()));
        let before = suspect.map(|row| Update::new(row, suspicion(row)));
        let delivery = |Job { row, message, .. }: &Job| Delivery {
            message: message.clone(),
            claim: DeliveryClaim::new(row.seq, row.claim.unwrap_or_default()),
        };
        let deliveries = Vec::from_iter(run.jobs.iter().map(delivery));
        parts.progress.begun(deliveries.len() as u64);
        self.runs.insert(id, run);
        async move { (id, call(&parts, subscriber, deliveries, before).await) }
    }

    pub(super) fn end(&mut self, id: u64) -> Option<Run> {
        self.runs.remove(&id).inspect(|run| self.shares[run.subscriber].0 -= 1)
    }

    pub(super) fn ids(&self) -> Vec<u64> {
        self.runs.keys().copied().collect()
    }
}

async fn call(
    parts: &Parts,
    subscriber: usize,
    deliveries: Vec<Delivery>,
    before: Option<Update>,
) -> Outcome {
    if let Some(update) = before
        && !parts.deliveries.update(&[update]).await.is_ok_and(|found| found == [true])
    {
        return Outcome::Cancelled;
    }
    let one = &parts.subscribers[subscriber];
    let handle = async { one.handler.handle(&one.name, deliveries, one.timeout).await };
    match AssertUnwindSafe(handle).catch_unwind().await {
        Ok(Outcome::Failed(error)) if error.class() == PublishClass::Lost => {
            let is_up =
                matches!(timeout(PROBE_TIMEOUT, parts.deliveries.queues()).await, Ok(Ok(_)));
            Outcome::Failed(if is_up { error } else { PublishError::unreachable(error.detail()) })
        }
        Ok(outcome) => outcome,
        Err(_) => Outcome::Failed(PublishError::failed("the handler panicked")),
    }
}
