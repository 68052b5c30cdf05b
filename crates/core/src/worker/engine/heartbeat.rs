//! Keeps a worker's claims alive, reports on its handlers, and finds the claims that nobody will end.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::attempt::AttemptResult;
use super::grants::Grants;
use super::slots::{Run, Slots};
use crate::error::Result;
use crate::store::delivery::{Attempts, DeliveryRow, Running, RunningDelivery, WorkerReport};
use crate::worker::setup::Setup;

const EVERY_MAX: Duration = Duration::from_secs(2);

/// A subscriber counts as stuck for this long after its application said so, unless a handler succeeds.
const STUCK_FOR: Duration = Duration::from_secs(60);

pub(super) struct Heartbeat {
    setup: Arc<Setup>,
    /// When the next call is due. `None` while a call is running.
    pub(super) next: Option<Instant>,
    /// When the latest call began.
    began_at: Instant,
    /// When the last finished call began, if it succeeded.
    renewed_at: Option<Instant>,
    /// Since when each dead worker's claim has been seen.
    orphans: BTreeMap<(i64, Option<i64>), Instant>,
    /// Each subscriber's attempts since the last report. A failed call may have stored its report, so
    /// no attempt is reported twice.
    attempts: BTreeMap<usize, Attempts>,
    /// By subscriber, when hung handlers last made the application refuse a delivery.
    refused_at: BTreeMap<usize, Instant>,
}

impl Heartbeat {
    pub(super) fn new(setup: &Arc<Setup>, now: Instant) -> Self {
        Self {
            setup: Arc::clone(setup),
            next: Some(now),
            began_at: now,
            renewed_at: None,
            orphans: BTreeMap::new(),
            attempts: BTreeMap::new(),
            refused_at: BTreeMap::new(),
        }
    }

    fn every(&self) -> Duration {
        (self.setup.settings.lease / 5).min(EVERY_MAX)
    }

    pub(super) fn count(&mut self, run: &Run, result: &AttemptResult, now: Instant) {
        if matches!(result, AttemptResult::Stuck(_)) {
            self.refused_at.insert(run.subscriber, now);
        } else if matches!(result, AttemptResult::Applied) {
            self.refused_at.remove(&run.subscriber);
        }
        let (handled, failed) = match result {
            // A give-up handler's successes would hide that its subscriber is failing.
            _ if self.setup.subscribers[run.subscriber].is_for_give_ups() => return,
            AttemptResult::Postponed(..)
            | AttemptResult::Throttled(..)
            | AttemptResult::Cancelled
            | AttemptResult::Aborted(_)
            | AttemptResult::Duplicate => return,
            AttemptResult::Applied => (run.jobs.len() as u64, 0),
            _ => (0, run.jobs.len() as u64),
        };
        self.attempts.entry(run.subscriber).or_default().add(&Attempts {
            handled,
            failed,
            busy: now - run.started_at,
            is_incomplete: false,
        });
    }

    pub(super) fn report(&mut self, slots: &Slots, grants: &Grants, now: Instant) -> WorkerReport {
        let name = |index: usize| self.setup.subscribers[index].owner().to_owned();
        let mut running = BTreeMap::from_iter(
            (0..self.setup.subscribers.len()).map(|index| (name(index), Running::default())),
        );
        for (index, subscriber) in self.setup.subscribers.iter().enumerate() {
            if let Some(limits) = subscriber.limits.report(grants.waits_for(index, now)) {
                running.entry(name(index)).or_default().limits = Some(limits);
            }
        }
        for intake in &self.setup.intakes {
            running.entry(intake.name().to_owned()).or_default().intake = Some(intake.status());
        }
        for (index, at) in &self.refused_at {
            running.entry(name(*index)).or_default().is_stuck |= now < *at + STUCK_FOR;
        }
        for run in slots.runs() {
            let own = running.entry(name(run.subscriber)).or_default();
            own.is_stuck |= slots.is_stuck(run.subscriber);
            own.deliveries += run.jobs.len() as u64;
            let age = now - run.started_at;
            let [age_ms, overdue_ms] =
                [age, age.saturating_sub(self.setup.subscribers[run.subscriber].timeout)]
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

    /// Whether the lease is certain to be running. Other workers would take over claims made without it.
    pub(super) fn has_lease(&self, now: Instant) -> bool {
        self.renewed_at.is_some_and(|at| now < at + self.setup.settings.lease)
    }

    /// Whether the last call succeeded.
    pub(super) fn is_working(&self) -> bool {
        self.renewed_at.is_some()
    }

    pub(super) fn begin(
        &mut self,
        slots: &Slots,
        grants: &Grants,
        now: Instant,
    ) -> impl Future<Output = Result<Vec<DeliveryRow>>> + use<> {
        (self.next, self.began_at) = (None, now);
        let (setup, report) = (Arc::clone(&self.setup), self.report(slots, grants, now));
        async move { setup.deliveries.heartbeat(setup.id.as_str(), setup.settings.lease, &report).await }
    }

    /// Returns this worker's claims, and the claims to take over from dead workers.
    ///
    /// An outage or a long lock ends every worker's lease. So another worker counts as dead only once it
    /// has had time to renew its lease.
    pub(super) fn ended(
        &mut self,
        result: Result<Vec<DeliveryRow>>,
        now: Instant,
    ) -> Result<Vec<DeliveryRow>> {
        let every = self.every();
        (self.renewed_at, self.next) =
            (result.is_ok().then_some(self.began_at), Some(now + every / 4));
        let (mut rows, earlier) = (result?, std::mem::take(&mut self.orphans));
        let listed = rows.len();
        rows.retain(|row| {
            row.worker.is_some() || {
                let since = earlier.get(&(row.seq, row.claim)).copied().unwrap_or(now);
                self.orphans.insert((row.seq, row.claim), since);
                now > since + every
            }
        });
        if !self.has_lease(now) {
            self.next = Some(now);
        } else if rows.len() == listed {
            self.next = self.next.max(Some(self.began_at + every));
        }
        Ok(rows)
    }
}
