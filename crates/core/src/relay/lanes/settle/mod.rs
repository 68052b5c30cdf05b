//! Stage 6, settle: writes publish results in batches, one batch at a time. Settling is idempotent,
//! so a failed batch is retried until it succeeds. `rejected` isolates rows that fail on their own.

mod rejected;

use std::borrow::Cow;
use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use self::rejected::Rejected;
use super::config::STORE_BACKOFF;
use super::order::{Decided, Entry, Rewind, Window};
use super::tables::Tables;
use super::watermark::Lanes;
use crate::error::{Error, ErrorKind, Result, Retry};
use crate::relay::Parts;
use crate::relay::bounds::bound;
use crate::relay::limit::{Limit, STORE_BUDGET};
use crate::relay::report::Report;
use crate::store::{Outcome, PublishResult, Settled};

/// The least wait for a batch to fill. Unsettled messages are delivered again after a crash.
const LINGER: Duration = Duration::from_millis(3);

/// Conflicts retried without backoff.
const CONFLICTS_AT_ONCE: u32 = 5;

/// How long a batch waits for a lock. A lease renewal holds the lanes for one commit.
const LOCK_WAIT: Duration = Duration::from_millis(500);
/// The same while rows are known to be locked, when each wait delays the other results.
const LOCK_WAIT_SHORT: Duration = Duration::from_millis(10);

/// A key's next failure would hold its released rows again. So after a release of more than this many rows a key,
/// retried keys are streamed for [`STREAM_FOR`] instead.
const LARGE_RELEASE: usize = 256;
const STREAM_FOR: Duration = Duration::from_secs(600);

pub(super) struct Settler {
    parts: Arc<Parts>,
    queue: VecDeque<Decided>,
    /// Since when the queue has been gathering results.
    since: Instant,
    rejected: Rejected,
    is_running: bool,
    /// The running settlement releases held rows.
    is_lowering_floors: bool,
    /// The latest batch came from `rejected`. Those alternate with new results.
    is_retrying: bool,
    failures: u32,
    rows: Limit,
    not_before: Instant,
    /// Until when a successful retry promotes its key's next row, which starts a stream.
    streams_until: Instant,
}

/// A finished call.
pub(super) struct Settlement {
    batch: Vec<Decided>,
    took: Duration,
    result: Result<Settled>,
}

/// What a settlement means for fetches.
pub(super) struct Written {
    pub(super) rows: usize,
    /// The keys whose held rows it released.
    pub(super) released: HashSet<Arc<str>>,
    /// When it makes the first row due.
    pub(super) due_at: Option<Instant>,
}

fn releases(result: &PublishResult) -> bool {
    result.outcome == Outcome::Published { releases: true }
}

/// How many results, up to `max`, can be written together. A row is held only if its key has a
/// blocker, so holds are not mixed with publishes that replace one.
fn batch_len(queue: &VecDeque<Decided>, max: usize, window: &Window) -> usize {
    let results = || queue.iter().take(max).map(|one| &one.result);
    let Some(hold) = results().position(|one| one.outcome == Outcome::Held) else {
        return max.min(queue.len());
    };
    let replaces = results().position(|one| {
        matches!(one.outcome, Outcome::Published { .. })
            && window.get(one.seq).is_some_and(Entry::holds_others)
    });
    replaces.map_or(max.min(queue.len()), |replaces| replaces.max(hold))
}

/// The indexes of the results whose keys could be streamed instead of released.
fn retried_blockers(batch: &[Decided], window: &Window) -> Vec<usize> {
    let can_stream =
        |result: &PublishResult| releases(result) && window.can_stream_after_retry(result.seq);
    (0..batch.len()).filter(|index| can_stream(&batch[*index].result)).collect()
}

impl Settler {
    pub(super) fn new(parts: &Arc<Parts>, now: Instant) -> Self {
        Self {
            parts: Arc::clone(parts),
            queue: VecDeque::new(),
            since: now,
            rejected: Rejected::default(),
            is_running: false,
            is_lowering_floors: false,
            is_retrying: false,
            failures: 0,
            rows: Limit::default(),
            not_before: now,
            streams_until: now,
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.queue.is_empty() && self.rejected.is_empty() && !self.is_running
    }

    pub(super) fn is_failing(&self) -> bool {
        self.failures > 0
    }

    /// A renewal must not overlap such a settlement: it would write back the old floors.
    pub(super) fn is_lowering_floors(&self) -> bool {
        self.is_lowering_floors
    }

    fn rows_max(&self) -> usize {
        self.parts.settings.settle_rows_max.min(self.rows.get())
    }

    /// When the new results have gathered for long enough. Without a `linger` they do not wait.
    fn gathered_at(&self, linger: Option<Duration>) -> Option<Instant> {
        let linger = linger.filter(|_| self.queue.len() < self.rows_max());
        self.queue
            .front()
            .map(|_| self.since + linger.map_or(Duration::ZERO, |one| one.max(LINGER)))
    }

    pub(super) fn deadline(&self, linger: Option<Duration>, now: Instant) -> Option<Instant> {
        let due = self.gathered_at(linger).into_iter().chain(self.rejected.due(now)).min()?;
        (!self.is_running).then(|| due.max(self.not_before))
    }

    pub(super) fn add(&mut self, results: impl Iterator<Item = Decided>, now: Instant) {
        if self.queue.is_empty() {
            self.since = now;
        }
        self.queue.extend(results);
    }

    /// Leaves the holds to the next owner, so that confirmations are settled before the stop's deadline.
    pub(super) fn abandon_holds(&mut self, window: &mut Window) {
        self.queue.retain(|Decided { result, .. }| {
            let is_hold = result.outcome == Outcome::Held;
            if is_hold {
                abandon(result, window);
            }
            !is_hold
        });
    }

    /// Starts a batch if one is due.
    pub(super) fn begin(
        &mut self,
        window: &Window,
        linger: Option<Duration>,
        is_renewing: bool,
        now: Instant,
    ) -> Option<impl Future<Output = Settlement> + use<>> {
        self.deadline(linger, now).filter(|at| *at <= now)?;
        let is_due = |at: Option<Instant>| at.is_some_and(|at| at <= now);
        let retries = is_due(self.rejected.due(now))
            && !(self.is_retrying && is_due(self.gathered_at(linger)));
        let lock_wait = if self.rejected.is_empty() { LOCK_WAIT } else { LOCK_WAIT_SHORT };
        let rows_max = self.rows_max();
        let (queue, count) =
            if retries { self.rejected.next_batch() } else { (&mut self.queue, rows_max) };
        let count = batch_len(queue, count.min(rows_max), window);
        let lowers_floors = queue.iter().take(count).any(|one| releases(&one.result));
        if lowers_floors && is_renewing {
            self.not_before = now + LINGER;
            return None;
        }
        let batch = Vec::from_iter(queue.drain(..count));
        let streamed =
            if now < self.streams_until { retried_blockers(&batch, window) } else { Vec::new() };
        (self.is_running, self.is_retrying, self.is_lowering_floors) =
            (true, retries, lowers_floors);
        if !retries {
            self.since = now;
        }
        self.parts.progress.settlements(1);
        Some(write(Arc::clone(&self.parts), batch, streamed, lock_wait))
    }

    /// `None` if the store works, but the batch has to be tried again. A relay that `is_leaving`
    /// gives up on rows that stay locked.
    pub(super) fn ended(
        &mut self,
        Settlement { batch, took, result }: Settlement,
        Tables { lanes, window, .. }: &mut Tables,
        is_leaving: bool,
        now: Instant,
    ) -> Result<Option<Written>> {
        (self.is_running, self.is_lowering_floors) = (false, false);
        match result {
            Ok(settled) => {
                self.failures = 0;
                self.rows.raise(batch.len(), took, STORE_BUDGET);
                if self.is_retrying {
                    self.rejected.accepted(batch.len());
                }
                let keys = batch.iter().filter(|decided| releases(&decided.result)).count();
                if settled.released > (keys * bound(LARGE_RELEASE)) as u64 {
                    self.streams_until = now + STREAM_FOR;
                }

                // The floors ignore `settled.released`: an attempt whose response was lost may have released rows.
                let (rows, released) = (batch.len(), lower_floors(&batch, lanes, window));
                let due_at = self.record(batch, settled, window).map(|after| now + after);
                Ok(Some(Written { rows, released, due_at }))
            }
            Err(error) if matches!(error.kind(), ErrorKind::Locked | ErrorKind::Invalid) => {
                self.failures = 0;
                batch.iter().for_each(|decided| window.rejected(&decided.result));
                if self.rejected.push(batch, now) {
                    self.parts.emit(&Report::Waiting(error));
                }
                let is_given_up =
                    |lane| is_leaving || lanes.get(lane).is_none_or(|owned| owned.vacating);
                for Decided { result, .. } in self.rejected.abandon(now, is_given_up) {
                    self.rejected.forget(result.seq);
                    abandon(&result, window);
                }
                Ok(None)
            }
            Err(error) => {
                lanes.assume_crash();
                // The write may have succeeded. Lower the floors now, or the next renewal would
                // store floors above the released rows.
                lower_floors(&batch, lanes, window);
                self.failed(batch, error, now).map(|()| None)
            }
        }
    }

    /// Retries in the same order, ahead of newer results.
    fn failed(&mut self, batch: Vec<Decided>, error: Error, now: Instant) -> Result<()> {
        batch.into_iter().rev().for_each(|decided| self.queue.push_front(decided));
        self.since = now;
        self.failures += 1;
        if error.kind() == ErrorKind::Timeout {
            self.rows.timed_out(self.rows_max());
        }
        if error.retry() == Retry::Now && self.failures <= CONFLICTS_AT_ONCE {
            return Ok(());
        }
        self.not_before = now + STORE_BACKOFF.wait_with_jitter(self.failures);
        Err(error)
    }

    /// Counts and reports stored results. Returns how soon they make a row due.
    fn record(
        &mut self,
        batch: Vec<Decided>,
        settled: Settled,
        window: &mut Window,
    ) -> Option<Duration> {
        let progress = &self.parts.progress;
        progress.set_duplicates(self.parts.routes.duplicates());
        let mut due_in = None;
        for Decided { result: PublishResult { seq, lane, outcome, .. }, report, .. } in batch {
            let is_fenced = settled.fenced.contains(&seq);
            match outcome {
                Outcome::Published { releases } => {
                    progress.settled(1);
                    // The store has released the key's rows, or promoted the next one.
                    if releases || window.ended_stream(seq) {
                        due_in = Some(Duration::ZERO);
                    }
                }
                // The row stays ready for the next owner, which may be this relay.
                _ if is_fenced => window.rewind(lane, Rewind::Key),
                Outcome::Retry { after, .. } => due_in = Some(after.min(due_in.unwrap_or(after))),
                Outcome::Quarantined { .. } => progress.quarantined(1),
                Outcome::Parked { .. } => progress.parked(1),
                Outcome::Held => {
                    progress.held(1);
                    // The row stays ready if its blocker has gone in the meantime.
                    window.rewind(lane, Rewind::Key);
                }
            }
            self.rejected.forget(seq);
            window.settled(seq);
            report.filter(|_| !is_fenced).inspect(|report| self.parts.emit(report));
        }
        if !settled.fenced.is_empty() {
            progress.fenced(settled.fenced.len() as u64);
            self.parts.emit(&Report::Fenced { seqs: settled.fenced });
        }
        due_in
    }
}

/// As safe as a crash: the row is fetched again.
fn abandon(result: &PublishResult, window: &mut Window) {
    window.settled(result.seq);
    window.rewind(result.lane, Rewind::Key);
}

/// The results at the indexes in `streamed` promote a row in place of their release. Any store may do that by
/// itself, so the returned batch still has them as releases.
async fn write(
    parts: Arc<Parts>,
    mut batch: Vec<Decided>,
    streamed: Vec<usize>,
    lock_wait: Duration,
) -> Settlement {
    let started = Instant::now();
    let history: Vec<_> = batch.iter_mut().filter_map(|one| Some(*one.failure.take()?)).collect();
    if !history.is_empty()
        && let Err(error) = parts.store.record_failures(&history).await
    {
        tracing::warn!(%error, "failed to record the history of failed attempts");
    }
    let (results, reports): (Vec<_>, Vec<_>) =
        batch.into_iter().map(|one| (one.result, one.report)).unzip();

    let mut stored = Cow::Borrowed(results.as_slice());
    for index in streamed {
        stored.to_mut()[index].outcome = Outcome::Published { releases: false };
    }

    let settle = async {
        if parts.routes.resolves_members {
            Box::pin(parts.resolve_members(&results)).await?;
        }
        parts.store.try_settle(&parts.id, &stored, lock_wait).await
    };
    let result = settle.await;
    let batch = results.into_iter().zip(reports);
    let batch = batch.map(|(result, report)| Decided { result, report, failure: None }).collect();
    Settlement { batch, took: started.elapsed(), result }
}

/// Makes fetches find the rows that the batch releases, and returns their keys. They start above
/// the key's first row in the batch, since a stream may have passed a late commit.
fn lower_floors(batch: &[Decided], lanes: &mut Lanes, window: &mut Window) -> HashSet<Arc<str>> {
    let results = || batch.iter().map(|decided| &decided.result);
    let keys: HashSet<_> =
        results().filter(|one| releases(one)).filter_map(|one| one.key.clone()).collect();
    for one in results() {
        if releases(one) || one.key.as_ref().is_some_and(|key| keys.contains(key)) {
            lanes.lower_floor(one.lane, one.seq);
            window.rewind(one.lane, Rewind::Key);
        }
    }
    keys
}
