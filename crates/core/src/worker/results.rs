//! Stores a worker's results and makes its claims, one exchange at a time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::members;
use super::outcome::Decision;
use super::parts::Parts;
use crate::backoff::Backoff;
use crate::error::Result;
use crate::relay::Report;
use crate::store::delivery::{Change, Claims, DeliveryRow, Exchange, Subscribers, Update, Want};

/// How long results wait for a claim to share their exchange.
const LINGER: Duration = Duration::from_millis(25);

/// Beyond this size of claimed messages, nothing is claimed ahead.
const BYTES_MAX: usize = 4 << 20;

const STORE_BACKOFF: Backoff =
    Backoff { first: Duration::from_millis(50), max: Duration::from_secs(1) };

pub(super) struct Results {
    parts: Arc<Parts>,
    /// The size of each claimed delivery whose result is not stored yet, by seq and claim.
    open: BTreeMap<(i64, Option<i64>), usize>,
    bytes: usize,
    updates: Vec<Update>,
    reports: Vec<PendingReport>,
    since: Instant,
    /// The token of the running exchange.
    running: Option<i64>,
    failures: u32,
    not_before: Instant,
}

/// A report that waits until its result is stored.
struct PendingReport {
    seq: i64,
    report: Box<Report>,
    /// An exchange has failed with this result. That exchange may have stored it, and so ended the claim.
    may_be_stored: bool,
}

/// A finished call. It has read the subscribers again if it claimed a topic that this worker lacks.
pub(super) struct Exchanged {
    pub(super) request: Exchange,
    reports: Vec<PendingReport>,
    pub(super) result: Result<(Claims, Option<Subscribers>)>,
}

impl Results {
    pub(super) fn new(parts: &Arc<Parts>, now: Instant) -> Self {
        Self {
            parts: Arc::clone(parts),
            open: BTreeMap::new(),
            bytes: 0,
            updates: Vec::new(),
            reports: Vec::new(),
            since: now,
            running: None,
            failures: 0,
            not_before: now,
        }
    }

    pub(super) fn is_failing(&self) -> bool {
        self.failures > 0
    }

    pub(super) fn has_room(&self) -> bool {
        self.bytes < BYTES_MAX
    }

    pub(super) fn is_done(&self) -> bool {
        self.open.is_empty() && self.running.is_none()
    }

    pub(super) fn may_begin(&self, now: Instant) -> bool {
        self.running.is_none() && now >= self.not_before
    }

    /// Whether this worker will end the claim. It does not know those of a lost response.
    pub(super) fn knows(&self, row: &DeliveryRow) -> bool {
        row.claim == self.running || self.open.contains_key(&(row.seq, row.claim))
    }

    pub(super) fn add(
        &mut self,
        row: &DeliveryRow,
        Decision { change, report }: Decision,
        now: Instant,
    ) {
        if self.updates.is_empty() {
            self.since = now;
        }
        self.open.entry((row.seq, row.claim)).or_default();
        self.updates.push(Update::new(row, change));
        self.reports.extend(report.map(|report| PendingReport {
            seq: row.seq,
            report,
            may_be_stored: false,
        }));
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        (self.running.is_none() && !self.updates.is_empty())
            .then(|| self.not_before.max(self.since + LINGER))
    }

    /// Starts an exchange if there is something to claim, or if results have waited long enough.
    pub(super) fn begin(
        &mut self,
        wants: Vec<Want>,
        now: Instant,
    ) -> Option<impl Future<Output = Exchanged> + use<>> {
        if wants.is_empty() && self.deadline()? > now {
            return None;
        }
        let request = Exchange {
            worker: self.parts.id.to_string(),
            // JavaScript reads it exactly.
            claim: *self.running.insert(fastrand::i64(1..1 << 53)),
            updates: std::mem::take(&mut self.updates),
            bytes_max: BYTES_MAX / wants.len().max(1),
            wants,
        };
        let (parts, reports) = (Arc::clone(&self.parts), std::mem::take(&mut self.reports));
        Some(
            async move { Exchanged { result: exchange(&parts, &request).await, request, reports } },
        )
    }

    /// Returns how soon the stored results make a delivery due.
    pub(super) fn ended(&mut self, call: &mut Exchanged, now: Instant) -> Option<Duration> {
        self.running = None;
        let Ok((claims, _)) = &call.result else {
            self.failures += 1;
            self.not_before = now + STORE_BACKOFF.wait_with_jitter(self.failures);
            self.updates.splice(..0, call.request.updates.drain(..));
            call.reports.iter_mut().for_each(|one| one.may_be_stored = true);
            self.reports.splice(..0, call.reports.drain(..));
            return None;
        };
        self.failures = 0;
        let stored =
            call.reports.iter().filter(|one| one.may_be_stored || !claims.lost.contains(&one.seq));
        stored.for_each(|one| self.parts.emit(&one.report));
        members::stored(&self.parts, &call.request.updates);
        let mut waits = Vec::new();
        for Update { seq, claim, change, .. } in &call.request.updates {
            match change {
                Change::Complete | Change::Duplicate => self.parts.progress.settled(1),
                Change::Release(release) => waits.push(release.wait),
                Change::Skip => {}
                _ => continue,
            }
            self.bytes -= self.open.remove(&(*seq, *claim)).unwrap_or(0);
        }
        for row in &claims.rows {
            self.bytes += *self
                .open
                .entry((row.seq, row.claim))
                .or_insert(row.body.len() + row.headers.len());
        }
        self.parts.progress.read(claims.rows.len() as u64);
        waits.into_iter().min()
    }
}

async fn exchange(parts: &Parts, request: &Exchange) -> Result<(Claims, Option<Subscribers>)> {
    let claims = parts.deliveries.exchange(request).await?;
    let is_taken = |row: &DeliveryRow| {
        parts
            .index_of(&row.subscriber)
            .is_some_and(|index| parts.subscribers[index].takes(&row.names.topic))
    };
    if claims.rows.iter().all(is_taken) {
        return Ok((claims, None));
    }
    Ok((claims, Some(parts.deliveries.subscribers().await?)))
}
