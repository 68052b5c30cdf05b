//! Keeps a worker's claims alive, reports on its handlers, and finds the claims that nobody will end.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::handler::Outcome;
use super::parts::Parts;
use super::slots::{Run, Slots};
use crate::error::Result;
use crate::publisher::PublishClass::{Postponed, Throttled};
use crate::store::delivery::{
    Attempts, DeliveryRow, Running, RunningDelivery, WorkerReport, queue,
};

const EVERY_MAX: Duration = Duration::from_secs(2);

pub(super) struct Heartbeat {
    parts: Arc<Parts>,
    /// `None` while a call is running.
    pub(super) next: Option<Instant>,
    /// The last call succeeded.
    pub(super) is_live: bool,
    /// Since when each dead worker's claim has been seen.
    orphans: BTreeMap<(i64, Option<i64>), Instant>,
    /// By subscriber, since the last report. A failed call loses them, since it may have stored them.
    attempts: BTreeMap<usize, Attempts>,
}

impl Heartbeat {
    pub(super) fn new(parts: &Arc<Parts>, now: Instant) -> Self {
        Self {
            parts: Arc::clone(parts),
            next: Some(now),
            is_live: false,
            orphans: BTreeMap::new(),
            attempts: BTreeMap::new(),
        }
    }

    fn every(&self) -> Duration {
        (self.parts.settings.lease / 5).min(EVERY_MAX)
    }

    pub(super) fn count(&mut self, run: &Run, outcome: &Outcome, now: Instant) {
        let (handled, failed) = match outcome {
            // Its successes would hide that its subscriber is failing.
            _ if self.parts.subscribers[run.subscriber].is_for_give_ups() => return,
            Outcome::Failed(error)
                if matches!(error.class(), Postponed { .. } | Throttled { .. }) =>
            {
                return;
            }
            Outcome::Cancelled | Outcome::Duplicate => return,
            Outcome::Applied => (run.jobs.len() as u64, 0),
            Outcome::Failed(_) | Outcome::Crashed => (0, run.jobs.len() as u64),
        };
        self.attempts.entry(run.subscriber).or_default().add(&Attempts {
            handled,
            failed,
            busy: now - run.started_at,
        });
    }

    pub(super) fn report(&mut self, slots: &Slots, now: Instant) -> WorkerReport {
        let name =
            |index: usize| queue::owner(self.parts.subscribers[index].name.as_str()).to_owned();
        let mut running = BTreeMap::from_iter(
            (0..self.parts.subscribers.len()).map(|index| (name(index), Running::default())),
        );
        for run in slots.runs() {
            let own = running.entry(name(run.subscriber)).or_default();
            own.deliveries += run.jobs.len() as u64;
            let age = now - run.started_at;
            let [age_ms, overdue_ms] =
                [age, age.saturating_sub(self.parts.subscribers[run.subscriber].timeout)]
                    .map(|time| time.as_millis().try_into().unwrap_or(u64::MAX));
            let listed = run.jobs.iter().take(Running::LISTED_MAX - own.oldest.len());
            own.oldest.extend(listed.map(|job| RunningDelivery {
                id: job.message.id().to_owned(),
                topic: job.message.topic().to_owned(),
                attempt: job.row.attempts.saturating_add(1),
                age_ms,
                overdue_ms,
            }));
        }
        let attempts = std::mem::take(&mut self.attempts).into_iter();
        WorkerReport {
            running,
            attempts: attempts.map(|(index, one)| (name(index), one)).collect(),
        }
    }

    pub(super) fn begin(
        &mut self,
        slots: &Slots,
        now: Instant,
    ) -> Option<impl Future<Output = Result<Vec<DeliveryRow>>> + use<>> {
        self.next.take_if(|at| *at <= now)?;
        let (parts, report) = (Arc::clone(&self.parts), self.report(slots, now));
        Some(async move {
            parts.deliveries.heartbeat(parts.id.as_str(), parts.settings.lease, &report).await
        })
    }

    /// Returns this worker's claims, and those to take from dead workers. An outage or a long write
    /// lock ends every lease, so a worker counts as dead only once it has had time to renew its own.
    pub(super) fn ended(
        &mut self,
        result: Result<Vec<DeliveryRow>>,
        now: Instant,
    ) -> Result<Vec<DeliveryRow>> {
        let every = self.every();
        (self.is_live, self.next) = (result.is_ok(), Some(now + every / 4));
        let (mut rows, earlier) = (result?, std::mem::take(&mut self.orphans));
        rows.retain(|row| {
            row.worker.is_some() || {
                let since = earlier.get(&(row.seq, row.claim)).copied().unwrap_or(now);
                self.orphans.insert((row.seq, row.claim), since);
                now > since + every
            }
        });
        if self.orphans.is_empty() {
            self.next = Some(now + every);
        }
        Ok(rows)
    }
}
