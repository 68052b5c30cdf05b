//! Stores a worker's results and makes its claims, one exchange at a time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::decide::Decision;
use super::members;
use crate::backoff::Backoff;
use crate::error::Result;
use crate::relay::Report;
use crate::store::delivery::{Change, Claims, DeliveryRow, Exchange, Subscribers, Update};
use crate::worker::quarantine::newer::NewerSearch;
use crate::worker::setup::Setup;

/// How long results wait for a claim to share their exchange.
const LINGER: Duration = Duration::from_millis(50);

/// Beyond this size of claimed messages, nothing is claimed ahead.
pub(super) const BYTES_MAX: usize = 4 << 20;

const STORE_BACKOFF: Backoff =
    Backoff { first: Duration::from_millis(50), max: Duration::from_secs(1) };

/// How long a stopping worker waits for its last write of results whose rows were locked.
const LAST_WRITE_WITHIN: Duration = Duration::from_millis(500);

/// A line's turn ends after this many deliveries or this time, so that other keys and workers get theirs.
const TURN_DELIVERIES_MAX: u32 = 16;
const TURN_LASTS: Duration = Duration::from_secs(1);

pub(super) struct Results {
    setup: Arc<Setup>,
    /// The claims that this worker will end, by seq and token. The value is `None` for a claim that a
    /// heartbeat found: a dead worker's, or one whose reply was lost. It is also `None` for an unclaimed
    /// delivery that is being superseded, or that inherits.
    open: BTreeMap<(i64, Option<i64>), Option<OwnClaim>>,
    /// The size of all open claims.
    bytes: usize,
    /// The results for the next exchange, and when the first was added.
    pending: Vec<Unstored>,
    since: Instant,
    /// The lines of pending results whose turn is not over, with their subscribers.
    continuing: BTreeMap<i64, (usize, Turn)>,
    /// The results whose rows are locked. They are retried on their own schedule, so that others go on.
    blocked: Vec<Unstored>,
    blocked_retry: Retry,
    /// The token of the running exchange.
    running: Option<i64>,
    store_retry: Retry,
}

struct OwnClaim {
    bytes: usize,
    turn: Turn,
    is_tick: bool,
}

/// The deliveries of one line that a worker claims in a row, each with the completion of the one before.
#[derive(Clone, Copy)]
struct Turn {
    deliveries: u32,
    began_at: Instant,
}

struct Unstored {
    update: Update,
    /// Emitted once the update is stored.
    report: Option<Box<Report>>,
    /// An exchange has failed with this update. That exchange may have stored it, and so ended the claim.
    may_be_stored: bool,
}

#[derive(Clone, Copy)]
struct Retry {
    failures: u32,
    not_before: Instant,
}

impl Retry {
    fn back_off(&mut self, now: Instant) {
        self.failures = self.failures.saturating_add(1);
        self.not_before = now + STORE_BACKOFF.wait_with_jitter(self.failures);
    }
}

/// A finished exchange.
pub(super) struct Exchanged {
    pub(super) request: Exchange,
    sent: Vec<Unstored>,
    continuing: BTreeMap<i64, (usize, Turn)>,
    /// The registry is read again if a claimed delivery has a topic that this worker does not take.
    pub(super) result: Result<(Claims, Option<Subscribers>)>,
}

impl Results {
    pub(super) fn new(setup: &Arc<Setup>, now: Instant) -> Self {
        let retry = Retry { failures: 0, not_before: now };
        Self {
            setup: Arc::clone(setup),
            open: BTreeMap::new(),
            bytes: 0,
            pending: Vec::new(),
            since: now,
            continuing: BTreeMap::new(),
            blocked: Vec::new(),
            blocked_retry: retry,
            running: None,
            store_retry: retry,
        }
    }

    pub(super) fn is_failing(&self) -> bool {
        self.store_retry.failures > 0
    }

    /// With nothing left to store or claim, no exchange would follow to show that the store works again.
    pub(super) fn forget_failed_claims(&mut self) {
        if self.is_done() {
            self.store_retry.failures = 0;
        }
    }

    pub(super) fn has_room(&self) -> bool {
        self.bytes < BYTES_MAX
    }

    pub(super) fn is_done(&self) -> bool {
        self.open.is_empty() && self.running.is_none()
    }

    pub(super) fn is_exchanging(&self) -> bool {
        self.running.is_some()
    }

    pub(super) fn may_begin(&self, now: Instant) -> bool {
        self.running.is_none() && now >= self.store_retry.not_before
    }

    /// Whether this worker will end the row's claim. A claim whose reply was lost is unknown.
    pub(super) fn knows(&self, row: &DeliveryRow) -> bool {
        row.claim == self.running || self.open.contains_key(&(row.seq, row.claim))
    }

    pub(super) fn assert_invariants(&self) {
        let claimed_bytes: usize = self.open.values().flatten().map(|claim| claim.bytes).sum();
        assert_eq!(claimed_bytes, self.bytes, "the size is that of the open claims");
    }

    /// Queues a result. Returns whether it ends the delivery.
    pub(super) fn add(
        &mut self,
        row: &DeliveryRow,
        decision: impl Into<Decision>,
        now: Instant,
    ) -> bool {
        if self.pending.is_empty() {
            self.since = now;
        }
        self.open.entry((row.seq, row.claim)).or_default();
        let Decision { transition, report, result } = decision.into();
        let update = Update { result, ..transition.of(row) };
        let ends = update.change.outcome().is_some();
        self.pending.push(Unstored { update, report, may_be_stored: false });
        ends
    }

    /// Lets the next exchange claim the successor of an ended delivery, unless the line's turn is over.
    pub(super) fn continue_line(&mut self, subscriber: usize, row: &DeliveryRow, now: Instant) {
        if let Some(line) = row.line.filter(|_| row.behind > 0)
            && let Some(Some(OwnClaim { turn, .. })) = self.open.get(&(row.seq, row.claim))
            && turn.deliveries < TURN_DELIVERIES_MAX
            && now < turn.began_at + TURN_LASTS
        {
            self.continuing.insert(line, (subscriber, *turn));
        }
    }

    pub(super) fn lines_to_continue(&self, subscriber: usize) -> impl Iterator<Item = i64> {
        self.continuing.iter().filter(move |(_, (of, _))| *of == subscriber).map(|(line, _)| *line)
    }

    /// When the results need an exchange, even if there is nothing to claim.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let pending = self.pending.first().map(|_| self.since + LINGER);
        let blocked = self.blocked.first().map(|_| self.blocked_retry.not_before);
        let due = pending.into_iter().chain(blocked).min()?;
        self.running.is_none().then(|| due.max(self.store_retry.not_before))
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.deadline().is_some_and(|at| at <= now)
    }

    /// Starts an exchange with the waiting results and the claims of `plan`.
    pub(super) fn begin(
        &mut self,
        plan: Exchange,
        now: Instant,
    ) -> impl Future<Output = Exchanged> + use<> {
        let mut sent = Vec::new();
        if self.blocked.is_empty() {
            self.blocked_retry.failures = 0;
        } else if now >= self.blocked_retry.not_before {
            self.blocked_retry.back_off(now);
            sent.append(&mut self.blocked);
        }
        sent.append(&mut self.pending);
        let kinds = plan.wants.len()
            + usize::from(!plan.successors.is_empty())
            + usize::from(plan.fan_out.is_some())
            + usize::from(!plan.grant.wants.is_empty());
        let request = Exchange {
            worker: self.setup.id.to_string(),
            // JavaScript's numbers are exact up to 2^53.
            claim: *self.running.insert(fastrand::i64(1..1 << 53)),
            updates: sent.iter().map(|one| one.update.clone()).collect(),
            bytes_max: plan.bytes_max.max(BYTES_MAX / kinds.max(1)),
            ..plan
        };
        let (setup, continuing) = (Arc::clone(&self.setup), std::mem::take(&mut self.continuing));
        async move { Exchanged { result: exchange(&setup, &request).await, request, sent, continuing } }
    }

    /// Returns how soon the stored results make a delivery due.
    pub(super) fn ended(&mut self, call: &mut Exchanged, now: Instant) -> Option<Duration> {
        self.running = None;
        let Ok((claims, _)) = &call.result else {
            self.store_retry.back_off(now);
            call.sent.iter_mut().for_each(|one| one.may_be_stored = true);
            self.pending.splice(..0, call.sent.drain(..));
            return None;
        };
        self.store_retry.failures = 0;
        let mut stored = Vec::new();
        for one in call.sent.drain(..) {
            if claims.locked.contains(&one.update.seq) {
                self.block(one);
                continue;
            }
            if let Some(report) = &one.report
                && (one.may_be_stored || !claims.lost.contains(&one.update.seq))
            {
                self.setup.emit(report);
            }
            stored.push(one.update);
        }
        members::stored(&self.setup, &stored);
        for row in &claims.rows {
            let turn = match row.line.and_then(|line| call.continuing.get(&line)) {
                Some((_, turn)) => Turn { deliveries: turn.deliveries + 1, ..*turn },
                None => Turn { deliveries: 1, began_at: now },
            };
            let bytes = row.body.len() + row.headers.len();
            self.bytes += bytes;
            let is_tick = row.is_tick();
            self.open.insert((row.seq, row.claim), Some(OwnClaim { bytes, turn, is_tick }));
        }
        self.setup.progress.read(claims.rows.len() as u64);
        stored.iter().filter_map(|update| self.close(update)).min()
    }

    /// Tries the blocked results once more before the worker exits. Their locks may have ended during the backoff.
    pub(super) async fn retry_blocked(&mut self) {
        if self.blocked.is_empty() || self.running.is_some() {
            return;
        }

        let now = Instant::now();
        self.blocked_retry.not_before = now;
        if let Ok(mut call) = timeout(LAST_WRITE_WITHIN, self.begin(Exchange::default(), now)).await
        {
            self.ended(&mut call, Instant::now());
        }
    }

    fn block(&mut self, result: Unstored) {
        let claim = (result.update.seq, result.update.claim);
        if matches!(self.open.get(&claim), Some(Some(_))) {
            self.blocked.push(result);
        } else {
            // The claim's worker may come back, so the next heartbeat decides again.
            self.open.remove(&claim);
        }
    }

    /// Forgets the claim that a stored update has ended. Returns the wait of a released delivery.
    fn close(&mut self, Update { seq, claim, change, .. }: &Update) -> Option<Duration> {
        let wait = match change {
            Change::Suspect(_) | Change::Delay(_) => return None,
            Change::Release(release) if release.keeps_claim => return None,
            Change::Release(release) => Some(release.wait),
            Change::Rejoin(_) => Some(Duration::ZERO),
            _ => None,
        };
        let Some(closed) = self.open.remove(&(*seq, *claim)) else { return wait };
        self.setup.progress.settled(change.is_success().into());
        if let Some(own) = closed {
            self.bytes -= own.bytes;
            if own.is_tick {
                self.setup.tick_ended.notify_one();
            }
        }
        wait
    }
}

async fn exchange(setup: &Setup, request: &Exchange) -> Result<(Claims, Option<Subscribers>)> {
    let mut claims = setup.deliveries.exchange(request).await?;
    let mut newer = NewerSearch::new(&*setup.deliveries);
    for row in &mut claims.rows {
        if row.is_belated && !row.is_overtaken && setup.is_latest(&row.subscriber) {
            row.is_overtaken = newer.may_follow_newer(row).await?;
        }
    }

    let is_taken = |row: &DeliveryRow| {
        setup
            .index_of(&row.subscriber)
            .is_some_and(|index| setup.subscribers[index].takes(&row.names.topic))
    };
    if claims.rows.iter().all(is_taken) {
        return Ok((claims, None));
    }
    Ok((claims, Some(setup.deliveries.subscribers().await?)))
}
