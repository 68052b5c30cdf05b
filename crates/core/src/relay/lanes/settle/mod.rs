//! Stage 6, settle: writes publish results in batches, one batch at a time. Settling is idempotent,
//! so a failed batch is retried until it succeeds. `rejected` isolates rows that fail on their own.

mod rejected;

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use self::rejected::Rejected;
use super::classify::decision::{Decided, PendingReport, releases};
use super::control::gate::GateState;
use super::order::{Entry, Window};
use super::{Engine, Event, STORE_BACKOFF};
use crate::error::{Error, ErrorKind, Result, Retry};
use crate::relay::report::Report;
use crate::store::{Outcome, PublishFailure, PublishResult, Settled};

/// The least wait for a batch to fill. Unsettled messages are delivered again after a crash.
const LINGER: Duration = Duration::from_millis(3);

/// Conflicts retried without backoff.
const CONFLICTS_AT_ONCE: u32 = 5;

/// How long a batch waits for a lock. A lease renewal holds the lanes for one commit.
const LOCK_WAIT: Duration = Duration::from_millis(500);
/// The same while rows are known to be locked, when each wait delays the other results.
const LOCK_WAIT_SHORT: Duration = Duration::from_millis(10);

/// Batches shrink after a timeout, and grow back while they take less than [`QUICK`].
const HALVINGS_MAX: u32 = 8;
const QUICK: Duration = Duration::from_secs(1);

pub(crate) struct Settles {
    pub(crate) running: bool,
    /// The running settlement releases held rows and lowers their lanes' floors.
    pub(crate) releasing: bool,
    pub(crate) failures: u32,
    /// Bytes of the messages in reports that await settlement.
    pub(crate) report_bytes: usize,
    pub(crate) rejected: Rejected,
    /// Failed publishes that the next batch adds to their rows' histories.
    pub(crate) history: Vec<PublishFailure>,
    /// The latest batch came from `rejected`. Those alternate with new results.
    retrying: bool,
    /// How often the batch size is halved, after timeouts.
    halvings: u32,
    started_at: Instant,
    not_before: Instant,
    first_decided: Option<Instant>,
}

impl Settles {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            running: false,
            releasing: false,
            failures: 0,
            report_bytes: 0,
            rejected: Rejected::default(),
            history: Vec::new(),
            retrying: false,
            halvings: 0,
            started_at: now,
            not_before: now,
            first_decided: None,
        }
    }

    pub(crate) fn decided(&mut self) {
        self.first_decided.get_or_insert_with(Instant::now);
    }
}

/// How many results, up to `max`, can be written together. A row is held only if its key has a
/// blocker, so holds are not mixed with publishes that replace one.
fn batch_len(queue: &VecDeque<Decided>, max: usize, window: &Window) -> usize {
    let results = || queue.iter().take(max).map(|one| &one.decision);
    let Some(hold) = results().position(|one| one.outcome == Outcome::Held) else {
        return max.min(queue.len());
    };
    let replaces = results().position(|one| {
        matches!(one.outcome, Outcome::Published { .. })
            && window.get(one.seq).is_some_and(Entry::holds_others)
    });
    replaces.map_or(max.min(queue.len()), |replaces| replaces.max(hold))
}

impl Engine {
    pub(crate) fn is_settled(&self) -> bool {
        self.decisions.is_empty() && self.settles.rejected.is_empty() && !self.settles.running
    }

    /// When the waiting results have gathered for long enough.
    fn gathered_at(&self) -> Option<Instant> {
        self.settles.first_decided.map(|first| first + LINGER.max(self.fetches.linger))
    }

    pub(crate) fn settle_deadline(&self, now: Instant) -> Option<Instant> {
        let gathered = self.gathered_at().filter(|_| !self.decisions.is_empty());
        let due = gathered.into_iter().chain(self.settles.rejected.due(now)).min()?;
        (!self.settles.running).then(|| due.max(self.settles.not_before))
    }

    pub(crate) fn begin_settle(&mut self, now: Instant) {
        if self.settles.running || now < self.settles.not_before {
            return;
        }
        let rows_max = (self.parts.settings.settle_rows_max >> self.settles.halvings).max(1);
        let gathered = self.gathered_at().is_none_or(|at| now >= at);
        let has_new = !self.decisions.is_empty()
            && (self.decisions.len() >= rows_max || gathered || self.stop_by.is_some());
        let rejected = &mut self.settles.rejected;
        let lock_wait = if rejected.is_empty() { LOCK_WAIT } else { LOCK_WAIT_SHORT };
        let retrying =
            rejected.due(now).is_some_and(|due| due <= now) && !(has_new && self.settles.retrying);
        let (queue, count) = match (retrying, has_new) {
            (true, _) => rejected.next_batch(),
            (false, true) => (&mut self.decisions, rows_max),
            (false, false) => return,
        };
        let count = batch_len(queue, count.min(rows_max), &self.window);
        let releasing = queue.iter().take(count).any(|one| releases(&one.decision));
        if releasing && self.leases.running {
            // The running renewal would write back the old floors.
            self.settles.not_before = now + LINGER;
            return;
        }
        let (results, reports): (Vec<PublishResult>, Vec<PendingReport>) =
            queue.drain(..count).map(|one| (one.decision, one.report)).unzip();
        self.settles.retrying = retrying;
        self.settles.running = true;
        self.settles.started_at = now;
        self.settles.releasing = releasing;
        if !retrying {
            self.settles.first_decided = (!self.decisions.is_empty()).then_some(now);
        }
        let store = self.parts.store.clone();
        let relay = self.parts.id.clone();
        self.parts.progress.settlements(1);
        let history = std::mem::take(&mut self.settles.history);
        self.tasks.spawn(async move {
            if !history.is_empty()
                && let Err(error) = store.record_failures(&history).await
            {
                tracing::warn!(%error, "failed to record the history of failed attempts");
            }
            let result = store.try_settle(&relay, &results, lock_wait).await;
            Event::Settled(results, reports, result)
        });
    }

    pub(crate) fn on_settled(
        &mut self,
        results: Vec<PublishResult>,
        reports: Vec<PendingReport>,
        result: Result<Settled>,
        now: Instant,
    ) {
        let batch = results.into_iter().zip(reports);
        let batch: Vec<_> = batch.map(|(decision, report)| Decided { decision, report }).collect();
        self.settles.running = false;
        self.settles.releasing = false;
        match result {
            Err(error) if matches!(error.kind(), ErrorKind::Locked | ErrorKind::Invalid) => {
                self.settles.failures = 0;
                self.on_rejected(batch, error, now);
            }
            Err(error) => {
                self.settles.failures += 1;
                self.lanes.assume_crash();
                if error.kind() == ErrorKind::Timeout {
                    self.settles.halvings = (self.settles.halvings + 2).min(HALVINGS_MAX);
                }
                let at_once =
                    error.retry() == Retry::Now && self.settles.failures <= CONFLICTS_AT_ONCE;
                if !at_once {
                    self.settles.not_before =
                        now + STORE_BACKOFF.wait_with_jitter(self.settles.failures);
                    self.work_failed(error, now);
                }
                // The write may have succeeded. Lower the floors now, or the next renewal would
                // store floors above the released rows.
                self.lower_floors(&batch);
                // Retry in the same order, ahead of newer results.
                for decided in batch.into_iter().rev() {
                    self.decisions.push_front(decided);
                }
                self.settles.first_decided = Some(now);
            }
            Ok(settled) => {
                self.settles.failures = 0;
                self.store_succeeded();
                if now < self.settles.started_at + QUICK {
                    self.settles.halvings = self.settles.halvings.saturating_sub(1);
                }
                if self.settles.retrying {
                    self.settles.rejected.accepted(batch.len());
                }
                self.parts.progress.set_duplicates(self.parts.routes.duplicates());
                self.record(batch, &settled, now);
                self.window.fetches_ended(self.fetches.ended());
            }
        }
    }

    /// The store works, but a row of the batch is locked or violates a constraint.
    fn on_rejected(&mut self, batch: Vec<Decided>, error: Error, now: Instant) {
        let started = self.fetches.started;
        for Decided { decision, .. } in &batch {
            // Releasing the key would miss a row that is not marked as held yet.
            if decision.outcome == Outcome::Held && !self.window.blocks_key(decision.seq) {
                for lane in self.window.refused(decision.seq) {
                    self.lanes.rewind_for_key(lane, started);
                }
            }
            if let Some(key) =
                decision.key.as_ref().filter(|_| self.window.blocks_key(decision.seq))
            {
                self.settles.rejected.block(key, decision.seq);
            }
        }
        if self.settles.rejected.push(batch, now) {
            self.report(&Report::Waiting(error));
        }
        // Dropping a result is as safe as a crash: the row is fetched and published again.
        let is_leaving = self.stop_by.is_some() || self.gate != GateState::Open;
        let is_given_up =
            |lane| is_leaving || self.lanes.get(lane).is_none_or(|owned| owned.vacating);
        for Decided { decision, report } in self.settles.rejected.abandon(now, is_given_up) {
            self.forget(&decision, report.as_deref());
            self.window.dismissed(decision.seq, started);
            self.lanes.rewind_for_key(decision.lane, started);
        }
    }

    fn forget(&mut self, decision: &PublishResult, report: Option<&Report>) {
        self.settles.report_bytes -= report.map_or(0, Report::message_bytes);
        if self.settles.rejected.forget(decision.seq, decision.key.as_deref()) {
            self.lanes.rewind_for_key(decision.lane, self.fetches.started);
        }
    }

    /// Makes fetches find the rows that the batch releases, and returns their keys. They start above
    /// the key's first row in the batch, since a stream may have passed a late commit.
    fn lower_floors(&mut self, batch: &[Decided]) -> HashSet<Arc<str>> {
        let results = || batch.iter().map(|decided| &decided.decision);
        let keys: HashSet<_> =
            results().filter(|one| releases(one)).filter_map(|one| one.key.clone()).collect();
        for one in results() {
            if releases(one) || one.key.as_ref().is_some_and(|key| keys.contains(key)) {
                self.lanes.release_above(one.lane, one.seq, self.fetches.started);
            }
        }
        keys
    }

    fn record(&mut self, batch: Vec<Decided>, settled: &Settled, now: Instant) {
        let started = self.fetches.started;
        self.roots.settled += batch.len();
        // Ignore `settled.released`: an earlier attempt whose response was lost may have released
        // the rows.
        let released = self.lower_floors(&batch);
        for Decided { decision, report } in batch {
            self.forget(&decision, report.as_deref());
            let fenced = !settled.fenced.is_empty() && settled.fenced.contains(&decision.seq);
            match &decision.outcome {
                Outcome::Published { releases } => {
                    self.parts.progress.settled(1);
                    if *releases {
                        self.fetches.want();
                        self.fetches.waiting_in(now, Duration::ZERO);
                    } else if self.window.ended_stream(decision.seq) {
                        // The store has promoted the key's next row.
                        self.fetches.waiting_in(now, Duration::ZERO);
                    }
                }
                // The row stays ready for the next owner, which may be this relay.
                _ if fenced => self.lanes.rewind_for_key(decision.lane, started),
                Outcome::Retry { after, .. } => self.fetches.waiting_in(now, *after),
                Outcome::Quarantined { .. } => self.parts.progress.quarantined(1),
                Outcome::Parked { .. } => self.parts.progress.parked(1),
                Outcome::Held => {
                    self.parts.progress.held(1);
                    // The row stays ready if its blocker has gone in the meantime.
                    self.lanes.rewind_for_key(decision.lane, started);
                }
            }
            if fenced || decision.outcome == Outcome::Held {
                self.window.dismissed(decision.seq, started);
            } else {
                self.window.settled(decision.seq, started);
            }
            if let Some(report) = report.filter(|_| !fenced) {
                self.report(&report);
            }
        }
        self.rejoin(&released);
        // A key that was blocked until now may have refused rows.
        self.fetches.want_if_refused();
        if !settled.fenced.is_empty() {
            self.parts.progress.fenced(settled.fenced.len() as u64);
            self.report(&Report::Fenced { seqs: settled.fenced.clone() });
        }
    }
}
