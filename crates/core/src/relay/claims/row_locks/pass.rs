//! Schedules passes. A pass repeats the claim cycle until no row is left or something fails.

use std::future::pending;
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use super::Parts;
use super::floor::Floor;
use super::housekeeping::Housekeeping;
use super::requests::Requests;
use crate::backoff::Backoff;
use crate::error::{Error, ErrorKind};
use crate::relay::claims::cycle::{Aborted, Cycle, Retry, Summary, size_bytes};
use crate::relay::claims::pipeline::lock;
use crate::relay::claims::retry;
use crate::relay::claims::stop::Stop;
use crate::relay::gate;
use crate::relay::limit::Limit;
use crate::relay::pace::Pace;
use crate::relay::periodic::Periodic;
use crate::relay::policy::Hold;
use crate::relay::report::{RelayCounters, Report};
use crate::relay::stall::Watchdog;
use crate::store::ClaimedRow;

/// The least interval between claims from 0.
const FULL_EVERY: Duration = Duration::from_secs(1);
/// The delay between passes while sweeps have more to delete.
const SWEEP_AGAIN: Duration = Duration::from_millis(20);
const MARK_BACKOFF: Backoff =
    Backoff { first: Duration::from_millis(200), max: Duration::from_secs(30) };

/// Why a pass ended.
enum PassEnd {
    Empty,
    /// With the delay before the next pass, if it may exceed the poll interval.
    Failed(Option<Duration>),
    Stopped,
}

struct Scheduler<'a> {
    parts: &'a Parts,
    cycle: &'a Cycle,
    housekeeping: Housekeeping,
    requests: Requests,
    floor: Floor,
    /// Rows for the next claim. It restarts at one after a failure and then doubles, so that a row
    /// that cannot be locked or marked neither blocks nor duplicates the rows before it for long.
    rows_max: usize,
    /// Keeps a claim from arriving too late to start its publishes.
    rows_in_time: Limit,
    full_scans: Periodic,
    /// Consecutive failures to write marks.
    marks_failed: u32,
    /// Consecutive batches that the target asked to retry later, without a confirmation.
    batches_postponed: u32,
    reported_waiting: bool,
    pace: Pace,
    /// A wake-up started this pass.
    woken: bool,
    /// The duration of the last claim.
    claim_took: Duration,
}

/// Runs passes until `stop` completes, then one more if a drain is configured.
///
/// The boxes let this crate compile the loop once. Otherwise each caller would compile its own copy.
pub(super) fn run(parts: Parts, stop: BoxFuture<'_, ()>) -> BoxFuture<'_, RelayCounters> {
    Box::pin(run_loop(parts, stop))
}

async fn run_loop(mut parts: Parts, stop: BoxFuture<'_, ()>) -> RelayCounters {
    let _receiving = parts.readiness.receiving();
    let _watchdog = Watchdog::spawn(
        parts.detector(),
        &mut parts.report,
        parts.progress.clone(),
        parts.readiness.clone(),
        parts.gate.clone(),
    );
    let mut stop = Stop::new(stop, parts.settings.cancel_after);
    let (cycle, now) = (parts.cycle(), Instant::now());
    let mut scheduler = Scheduler {
        parts: &parts,
        cycle: &cycle,
        housekeeping: Housekeeping::new(&parts, now),
        requests: Requests::new(now),
        floor: Floor::default(),
        rows_max: parts.settings.batch,
        rows_in_time: Limit::default(),
        full_scans: Periodic::new(FULL_EVERY, now),
        marks_failed: 0,
        batches_postponed: 0,
        reported_waiting: false,
        pace: Pace::default(),
        woken: false,
        claim_took: Duration::ZERO,
    };
    while !stop.is_asked() {
        let end = scheduler.pass(&mut stop).await;
        if !stop.is_asked() {
            scheduler.housekeeping.sweep(&parts, &mut stop).await;
            scheduler.woken = scheduler.wait(&end, &mut stop).await;
        }
    }
    if parts.settings.drain > Duration::ZERO {
        stop.drain(parts.settings.drain);
        scheduler.full_scans.due = Instant::now();
        scheduler.pass(&mut stop).await;
    }
    // No store calls without the gate: if it is taken, let the registration expire.
    let hold = parts.gate.as_ref().map(|gate| gate::ask(gate.as_ref()).now_or_never());
    if matches!(hold, None | Some(Some(Ok(_)))) {
        cycle.leave().await;
    }
    parts.progress.tally()
}

impl Scheduler<'_> {
    async fn pass(&mut self, stop: &mut Stop<'_>) -> PassEnd {
        loop {
            let _hold = match &self.parts.gate {
                None => None,
                Some(gate) => match stop.while_claiming(gate::ask(gate.as_ref())).await {
                    None => return PassEnd::Stopped,
                    Some(Ok(hold)) => Some(hold),
                    Some(Err(error)) => {
                        self.cycle.report(&Report::GateFailed(error));
                        return PassEnd::Failed(None);
                    }
                },
            };
            self.housekeeping.count_backlog(self.parts, stop).await;
            stop.while_claiming(self.requests.follow(self.parts, self.cycle)).await;
            let Parts { store, settings, .. } = self.parts;
            stop.while_claiming(self.floor.raise(store.as_ref(), settings.publish_timeout)).await;
            if let Break(end) = self.batch(stop).await {
                return end;
            }
        }
    }

    async fn batch(&mut self, stop: &mut Stop<'_>) -> ControlFlow<PassEnd> {
        let started = Instant::now();
        let is_full = started >= self.full_scans.due;
        let after = if is_full { 0 } else { self.floor.seq() };
        let rows_max = std::mem::replace(&mut self.rows_max, 1).min(self.rows_in_time.get());
        let rows_max = match &lock(&self.cycle.pacing).turns {
            Some(turns) => turns.limit(rows_max),
            None => rows_max,
        };
        let claimed = stop.while_claiming(self.cycle.claim(after, rows_max)).await;
        let claimed = match claimed {
            None => {
                self.rows_max = rows_max;
                return Break(PassEnd::Stopped);
            }
            Some(Err(error)) if error.kind() == ErrorKind::Locked => {
                return Break(self.locked_out(error));
            }
            Some(Err(error)) => {
                if error.kind() == ErrorKind::Timeout {
                    self.rows_in_time.timed_out(rows_max);
                }
                return Break(self.claim_failed(error, started, stop));
            }
            Some(Ok(claimed)) => claimed,
        };
        self.reported_waiting = false;
        self.claim_took = started.elapsed();
        self.parts.progress.looks(1);
        if is_full {
            self.full_scans.ended(self.claim_took, Instant::now());
        }
        let Some(claimed) = claimed else {
            self.rows_max = self.parts.settings.batch;
            return self.on_empty(is_full, stop).await;
        };
        self.floor.claimed(claimed.rows());
        let budget = self.parts.settings.publish_timeout / 3;
        self.rows_in_time.fit(claimed.rows().len(), self.claim_took, budget);
        let grown = self.grown(rows_max, claimed.rows());
        match self.cycle.process(claimed, started, rows_max, stop).await {
            Ok(batch) => {
                self.requests.has_failed &= batch.confirmed == 0;
                self.requests.has_failed |= !batch.retries.is_empty();
                // In total order, one row is enough to retry a failure.
                let is_stuck = batch.confirmed == 0 && !batch.retries.is_empty();
                if !is_stuck || self.parts.hold == Hold::Key {
                    self.rows_max = grown;
                }
                self.on_marked(batch, stop)
            }
            Err(Aborted::SlowClaim(error)) => Break(self.claim_failed(error, started, stop)),
            Err(Aborted::Expired) => Break(PassEnd::Failed(None)),
            Err(Aborted::MarkFailed(error)) => Break(self.mark_failed(error, stop)),
        }
    }

    /// The next claim's size. Rows beyond the byte limit would be read and locked for nothing.
    fn grown(&self, rows_max: usize, rows: &[ClaimedRow]) -> usize {
        let settings = &self.parts.settings;
        let average = size_bytes(rows) / rows.len().max(1);
        let fitting = settings.batch_bytes / average.max(1);
        (rows_max.min(fitting).max(1) * 2).min(settings.batch)
    }

    async fn on_empty(&mut self, is_full: bool, stop: &mut Stop<'_>) -> ControlFlow<PassEnd> {
        self.parts.readiness.set(true);
        if let Some(turns) = &mut lock(&self.cycle.pacing).turns {
            if turns.found_nothing(self.claim_took) {
                return Continue(());
            }
            if !turns.is_empty() {
                return Break(PassEnd::Failed(None));
            }
        }
        if is_full && let Some(only_paused) = &self.parts.only_paused {
            let paused = stop.while_claiming(self.parts.store.has_pauses()).await;
            only_paused.store(matches!(paused, Some(Ok(true))), Ordering::Relaxed);
        }
        if stop.is_draining() && !is_full {
            // Only a full scan proves that the drain is complete.
            self.full_scans.due = Instant::now();
            return Continue(());
        }
        self.requests.has_failed = false;
        Break(PassEnd::Empty)
    }

    fn on_marked(&mut self, batch: Summary, stop: &Stop<'_>) -> ControlFlow<PassEnd> {
        let by_key = self.parts.hold == Hold::Key;
        let before = if batch.confirmed > 0 { 0 } else { self.batches_postponed };
        let is_postponed = batch.retries.iter().any(|one| one.class.requested_delay().is_some());
        self.batches_postponed = before.saturating_add(u32::from(is_postponed));
        if batch.settled > 0 && !self.woken {
            self.pace.found(Instant::now());
        }
        if batch.rejected.is_none() || batch.settled > 0 {
            self.marks_failed = 0;
        }
        match (batch.rejected, batch.retries.last()) {
            (Some(error), _) => Break(self.mark_failed(error, stop)),
            (None, _) if batch.reaches_further => Continue(()),
            (None, _) if by_key && batch.confirmed + batch.quarantined > 0 => Continue(()),
            (None, _) if by_key => Break(PassEnd::Failed(None)),
            (None, Some(retry)) => Break(PassEnd::Failed(self.retry_delay(retry))),
            (None, None) => Continue(()),
        }
    }

    /// The delay in total order. It doubles while the target asks to wait. With an attempt limit it
    /// doubles too, so that a target that briefly rejects everything does not get one message after
    /// another quarantined.
    fn retry_delay(&self, retry: &Retry) -> Option<Duration> {
        let settings = &self.parts.settings;
        if let Some(wait) = retry.class.requested_delay() {
            return Some(wait.max(retry::doubled(settings.poll, self.batches_postponed)));
        }
        (retry.counts && settings.attempts_max.is_some())
            .then(|| retry::doubled(settings.poll, retry.failed_before.saturating_add(1)))
    }

    /// Another relay or transaction holds the next rows. The store itself is healthy.
    fn locked_out(&mut self, error: Error) -> PassEnd {
        self.parts.readiness.set(true);
        if !std::mem::replace(&mut self.reported_waiting, true) {
            self.cycle.report(&Report::Waiting(error));
        }
        PassEnd::Failed(None)
    }

    fn claim_failed(&mut self, error: Error, started: Instant, stop: &Stop<'_>) -> PassEnd {
        if let Some(turns) = &mut lock(&self.cycle.pacing).turns {
            turns.failed(started.elapsed());
        }
        self.store_failed(error, stop)
    }

    /// Backs off, because every pass publishes the unmarked rows again.
    fn mark_failed(&mut self, error: Error, stop: &Stop<'_>) -> PassEnd {
        self.marks_failed = self.marks_failed.saturating_add(1);
        self.store_failed(error, stop);
        PassEnd::Failed(Some(MARK_BACKOFF.wait_with_jitter(self.marks_failed)))
    }

    fn store_failed(&mut self, error: Error, stop: &Stop<'_>) -> PassEnd {
        // After a failover, seqs may have gone back. Starting over would not help a slow scan.
        if error.kind() != ErrorKind::Timeout {
            self.floor = Floor::default();
        }
        // Failures during shutdown do not affect readiness.
        if !stop.is_asked() {
            self.parts.readiness.set(false);
        }
        self.parts.progress.store_failures(1);
        self.cycle.report(&Report::StoreFailed(error));
        PassEnd::Failed(None)
    }

    /// Waits for the next pass and returns whether it was woken. Wake-ups and recent messages
    /// shorten the wait only after an empty pass.
    async fn wait(&mut self, end: &PassEnd, stop: &mut Stop<'_>) -> bool {
        let poll = self.parts.settings.poll;
        let delay = match end {
            PassEnd::Failed(Some(delay)) => poll.max(*delay),
            PassEnd::Empty if self.housekeeping.is_sweep_due() => poll.min(SWEEP_AGAIN),
            PassEnd::Empty => self.pace.delay(Instant::now(), self.claim_took, poll),
            _ => poll,
        };
        let (parts, is_backing_off) =
            (self.parts, matches!(end, PassEnd::Failed(_)) && delay > poll);
        let woken = async {
            tokio::select! {
                biased;
                () = parts.wake.woken() => {}
                notified = parts.store.news() => if notified.is_err() {
                    // Polling covers lost notifications.
                    pending().await
                }
            }
        };
        tokio::select! {
            biased;
            () = stop.asked() => false,
            () = woken, if matches!(end, PassEnd::Empty) => true,
            () = tokio::time::sleep(delay) => false,
            () = self.requests.arrived(parts, self.cycle), if is_backing_off => {
                // Otherwise each early retry would double the delay after it.
                self.batches_postponed = 0;
                false
            }
        }
    }
}
