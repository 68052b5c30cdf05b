//! The claim cycle: claim a batch, publish its rows in order, mark them, report.
//!
//! A claim lasts twice the publish timeout. Publishes start in its first quarter and end within
//! three quarters, which leaves a quarter for the mark. A row that is published but not marked in
//! time would be published again by every later claim.

use std::time::Duration;

use tokio::time::Instant;

use super::publish::{Delivered, Delivery, End, Mode};
use super::stop::Stop;
use crate::error::{Error, ErrorKind, Result};
use crate::publisher::{PublishClass, PublishError};
use crate::relay::policy::Hold;
use crate::relay::report::{Progress, Readiness, Report, ReportHook, emit};
use crate::relay::timings::Timings;
use crate::store::{
    Age, ClaimRequest, Claimed, ClaimedRow, Content, Mark, Marked, RelayId, clean_error,
};

const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Cycle {
    pub(super) id: RelayId,
    pub(super) delivery: Delivery,
    pub(super) target_name: String,
    pub(super) rows_max: usize,
    pub(super) bytes_max: usize,
    pub(super) report: ReportHook,
    pub(super) readiness: Readiness,
    pub(super) progress: Progress,
    pub(super) timings: Timings,
}

/// A batch whose marks were written.
#[derive(Default)]
pub(super) struct Summary {
    pub(super) attempted: u64,
    pub(super) confirmed: u64,
    /// Confirmed rows that the store marked as published.
    pub(super) settled: u64,
    pub(super) quarantined: u64,
    pub(super) retries: Vec<Retry>,
    pub(super) last_seq: Option<i64>,
    /// Why the store rejected some of the marks.
    pub(super) rejected: Option<Error>,
}

/// A row that failed and stays pending.
pub(super) struct Retry {
    pub(super) class: PublishClass,
    pub(super) failed_before: u32,
    /// Whether the failure used up an attempt.
    pub(super) counts: bool,
}

/// Why a batch was not marked.
pub(super) enum Aborted {
    /// Claiming took too long, so nothing was published.
    SlowClaim(Error),
    /// A publisher blocked until the claim had expired. Already reported as a failed publish.
    Expired(Error),
    MarkFailed(Error),
}

impl Aborted {
    pub(super) fn into_error(self) -> Error {
        let (Self::SlowClaim(error) | Self::Expired(error) | Self::MarkFailed(error)) = self;
        error
    }
}

impl Cycle {
    /// Claims the oldest pending rows above `after`.
    pub(super) async fn claim(&self, after: i64) -> Result<Option<Box<dyn Claimed + '_>>> {
        let request = ClaimRequest {
            relay: self.id.clone(),
            target: Some(clean_error(self.delivery.publisher.address())),
            target_name: self.target_name.clone(),
            after,
            rows_max: self.rows_max,
            bytes_max: self.bytes_max,
            lasts: self.delivery.timeout * 2,
        };
        self.delivery.store.claim(&request).await
    }

    /// Publishes and marks a claim that was requested at `started`.
    pub(super) async fn process(
        &self,
        claimed: Box<dyn Claimed + '_>,
        started: Instant,
        stop: &mut Stop<'_>,
    ) -> Result<Summary, Aborted> {
        let (took, timeout) = (started.elapsed(), self.delivery.timeout);
        if took > timeout {
            self.release(claimed).await.map_err(Aborted::SlowClaim)?;
            return Err(Aborted::SlowClaim(self.slow_claim(took)));
        }
        self.progress.read(claimed.rows().len() as u64);
        let delivered = self.publish(claimed.rows(), started, stop).await;
        let expires = started + timeout * 2;
        if self.delivery.mode == Mode::RowLocks && Instant::now() >= expires {
            let report = claimed.rows()[..delivered.len()].last().and_then(overran);
            self.release(claimed).await.map_err(Aborted::Expired)?;
            self.progress.unknown(1);
            if let Some(report) = report {
                self.report(&report);
            }
            return Err(Aborted::Expired(self.expired()));
        }
        let marks: Vec<Mark> = delivered.iter().map(Delivered::mark).collect();
        let marked = tokio::time::timeout_at(expires, claimed.mark(&marks)).await;
        let marked = marked.unwrap_or_else(|_| Err(self.expired())).map_err(Aborted::MarkFailed)?;
        Ok(self.record(delivered, marked))
    }

    /// Publishes until time runs out, a failure holds back the rest, or the stop cancels it.
    async fn publish(
        &self,
        rows: &[ClaimedRow],
        started: Instant,
        stop: &mut Stop<'_>,
    ) -> Vec<Delivered> {
        let (claimed_at, timeout) = (Instant::now(), self.delivery.timeout);
        let mut delivered = Vec::with_capacity(rows.len());
        for row in rows {
            let now = Instant::now();
            if !delivered.is_empty() && now - started > timeout / 2 {
                break;
            }
            self.progress.begun(1);
            self.progress.are_in_flight(1);
            let time = (timeout * 3 / 2).saturating_sub(now - started).min(timeout);
            let one = stop.unless_cancelled(self.delivery.deliver(row, time)).await;
            self.progress.are_in_flight(0);
            let Some(one) = one else {
                self.progress.unknown(1);
                self.delivery.reset().await;
                break;
            };
            if matches!(one.end, End::Published) {
                let confirmed_at = Instant::now();
                self.timings.published(confirmed_at - now);
                if let Some(Age { so_far, from }) = row.age {
                    self.timings.arrived(so_far + (confirmed_at - claimed_at), from);
                }
            }
            let failed = matches!(one.end, End::Failed { .. });
            delivered.push(one);
            if failed && self.delivery.mode.holds() == Hold::All {
                break;
            }
        }
        delivered
    }

    /// Counts and reports a marked batch.
    fn record(&self, delivered: Vec<Delivered>, marked: Marked) -> Summary {
        self.readiness.set(true);
        self.progress.settlements(1);
        self.progress.set_duplicates(self.delivery.publisher.duplicates());
        self.progress.settled(marked.published);
        if self.delivery.mode == Mode::RowLocks && !marked.fenced.is_empty() {
            self.progress.fenced(marked.fenced.len() as u64);
            self.report(&Report::Fenced { seqs: marked.fenced.clone() });
        }
        let mut summary = Summary { settled: marked.published, ..Summary::default() };
        for one in delivered {
            self.delivery.count_attempt(&one);
            summary.attempted += 1;
            summary.last_seq = Some(one.seq);
            let is_marked = !marked.leaves(one.seq);
            match &one.end {
                End::Published => {
                    summary.confirmed += 1;
                    self.progress.confirmed(1);
                    self.progress.targets_are_down(0);
                }
                End::Quarantined { .. } => {
                    summary.quarantined += u64::from(is_marked);
                    self.progress.quarantined(u64::from(is_marked));
                }
                End::Failed { error, counts, .. } => {
                    let class = error.class();
                    self.count_failure(class);
                    summary.retries.push(Retry {
                        class,
                        failed_before: one.attempts,
                        counts: *counts,
                    });
                }
            }
            if is_marked && let Some(report) = one.report(self.delivery.mode.holds()) {
                self.report(&report);
            }
        }
        summary.rejected = marked.refused.map(|refused| refused.error);
        summary
    }

    fn count_failure(&self, class: PublishClass) {
        match class {
            PublishClass::Lost | PublishClass::TimedOut => self.progress.unknown(1),
            _ => self.progress.failed(1),
        }
        // A target that rejects a particular message is up.
        let is_up = matches!(class, PublishClass::Failed | PublishClass::Postponed { .. });
        self.progress.targets_are_down(u64::from(!is_up));
    }

    /// Releases a claim unmarked. Only a batch relay has a caller to return a failure to.
    async fn release(&self, claimed: Box<dyn Claimed + '_>) -> Result<()> {
        match claimed.give_back().await {
            Err(error) if self.delivery.mode == Mode::RowLocks => {
                tracing::debug!(%error, "failed to release the claim; it will expire");
                Ok(())
            }
            result => result,
        }
    }

    /// Deregisters the relay. A store without row locks would otherwise exclude other relays until
    /// the last claim expired.
    pub(super) async fn leave(&self) {
        let leave = self.delivery.store.leave(&self.id);
        if !matches!(tokio::time::timeout(LEAVE_TIMEOUT, leave).await, Ok(Ok(()))) {
            tracing::warn!("failed to deregister the relay; its claims will expire");
        }
    }

    pub(super) fn report(&self, report: &Report) {
        emit(&self.report, report);
    }

    fn slow_claim(&self, took: Duration) -> Error {
        let timeout = self.delivery.timeout;
        Error::new(ErrorKind::Timeout, "claiming messages")
            .subject(self.delivery.store.address())
            .detail(format!(
                "it took {took:.1?}, too long for a publish timeout of {timeout:?}; nothing was published"
            ))
            .advice("check for a missing index with `sendoff doctor`, or raise the publish timeout")
    }

    fn expired(&self) -> Error {
        Error::new(ErrorKind::Timeout, "marking a batch")
            .subject(self.delivery.store.address())
            .detail("the claim expired after twice the publish timeout")
            .advice("the messages will be published again with the same ids")
    }
}

/// The report for a row whose publish outlasted its claim.
fn overran(row: &ClaimedRow) -> Option<Report> {
    let Content::Message(message) = &row.content else { return None };
    let detail = "the publish outlasted its claim; the outcome is unknown";
    let error = PublishError::new(PublishClass::TimedOut, detail);
    Some(Report::PublishFailed {
        seq: row.seq,
        message: (**message).clone(),
        error,
        holds: Hold::All,
    })
}
