//! The claim cycle: claim a batch, publish its rows in order, mark them, report.
//!
//! A claim lasts twice the publish timeout. Publishes start in its first quarter and end within
//! three quarters, which leaves a quarter for the mark. A row that is published but not marked in
//! time would be published again by every later claim.

use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use super::pipeline::{Pacing, Pipeline, lock};
use super::publish::{Delivered, Delivery, End};
use super::stop::Stop;
use super::turns::{Round, Turns};
use crate::error::{Error, ErrorKind, Result};
use crate::publisher::{PublishClass, PublishError};
use crate::relay::periodic::CHORE_TIMEOUT;
use crate::relay::policy::Hold;
use crate::relay::report::{Progress, Readiness, Report, ReportHook, emit};
use crate::relay::timings::Timings;
use crate::store::{ClaimRequest, Claimed, ClaimedRow, Content, Mark, Marked, RelayId};

pub(super) struct Cycle {
    pub(super) id: RelayId,
    pub(super) delivery: Delivery,
    pub(super) target_name: String,
    pub(super) pacing: Mutex<Pacing>,
    /// The targets whose last publish found them unavailable.
    pub(super) down: Mutex<Vec<usize>>,
    pub(super) bytes_max: usize,
    pub(super) report: ReportHook,
    pub(super) readiness: Readiness,
    pub(super) progress: Progress,
    pub(super) timings: Timings,
}

/// A batch whose marks were written.
#[derive(Default)]
pub(super) struct Summary {
    pub(super) confirmed: u64,
    /// Confirmed rows that the store marked as published.
    pub(super) settled: u64,
    pub(super) quarantined: u64,
    pub(super) retries: Vec<Retry>,
    /// The next claim may publish rows that this one did not reach.
    pub(super) reaches_further: bool,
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
    Expired,
    MarkFailed(Error),
}

impl Cycle {
    /// Claims the oldest pending rows above `after`.
    pub(super) async fn claim(
        &self,
        after: i64,
        rows_max: usize,
    ) -> Result<Option<Box<dyn Claimed + '_>>> {
        let mut excluded = lock(&self.pacing).turns.as_mut().map(Turns::plan).unwrap_or_default();
        excluded.is_total_order = self.delivery.hold == Hold::All;
        excluded.add_handovers(&lock(&self.pacing).handovers);
        let mut request = ClaimRequest {
            relay: self.id.clone(),
            target: Some(self.delivery.routes.shown_all()),
            target_name: self.target_name.clone(),
            after,
            rows_max: if excluded.is_everything() { 1 } else { rows_max },
            bytes_max: self.bytes_max,
            lasts: self.delivery.timeout * 2,
        };

        let Delivery { qualifier, routes, store, .. } = &self.delivery;
        loop {
            // Always asked, because a store without row locks hands rows over during a claim.
            let Some(mut claimed) = store.claim_except(&request, &excluded).await? else {
                return Ok(None);
            };
            if excluded.is_everything() {
                release(claimed).await;
                return Ok(None);
            }

            if let Some(seq) = claimed.passed_row(request.after, excluded.is_total_order).await? {
                release(claimed).await;
                request.after = seq.min(request.after) - 1;
            } else if qualifier.must_load(routes, claimed.rows().iter().map(|row| &row.content)) {
                // The claim may have the only connection that is free.
                release(claimed).await;
                Box::pin(qualifier.load(store.member_store())).await?;
            } else {
                return Ok(Some(claimed));
            }
        }
    }

    /// Publishes and marks a claim that was requested at `started` with room for `rows_max` rows.
    pub(super) async fn process(
        &self,
        mut claimed: Box<dyn Claimed + '_>,
        started: Instant,
        rows_max: usize,
        stop: &mut Stop<'_>,
    ) -> Result<Summary, Aborted> {
        let (took, timeout) = (started.elapsed(), self.delivery.timeout);
        if took > timeout {
            release(claimed).await;
            return Err(Aborted::SlowClaim(self.slow_claim(took)));
        }
        self.progress.read(claimed.rows().len() as u64);
        let pipeline =
            Pipeline::new(&self.delivery, &self.pacing, &self.progress, &self.timings, started);
        let delivered = pipeline.publish(claimed.rows(), stop).await;
        let expires = started + timeout * 2;
        if Instant::now() >= expires {
            let last = delivered.last().map(|one| one.seq);
            let report = claimed.rows().iter().find(|row| Some(row.seq) == last).and_then(overran);
            release(claimed).await;
            self.progress.unknown(1);
            if let Some(report) = report {
                self.report(&report);
            }
            return Err(Aborted::Expired);
        }
        let reaches_further = lock(&self.pacing).turns.as_mut().is_some_and(|turns| {
            let rows = claimed.rows();
            turns.record(&Round {
                delivery: &self.delivery,
                claimed: &*claimed,
                delivered: &delivered,
                is_full: rows.len() >= rows_max || size_bytes(rows) > self.bytes_max / 2,
                claim_took: took,
            })
        });
        let marks: Vec<Mark> = delivered.iter().map(Delivered::mark).collect();
        let failures = self.delivery.failures(claimed.rows(), &delivered);
        let mark = async {
            if !failures.is_empty()
                && let Err(error) = claimed.record_failures(&failures).await
            {
                tracing::warn!(%error, "failed to record the history of failed attempts");
            }
            claimed.mark(&marks).await
        };
        let marked = tokio::time::timeout_at(expires, mark).await;
        let marked = marked.unwrap_or_else(|_| Err(self.expired())).map_err(Aborted::MarkFailed)?;
        Ok(Summary { reaches_further, ..self.record(delivered, marked) })
    }

    /// Counts and reports a marked batch.
    fn record(&self, delivered: Vec<Delivered>, marked: Marked) -> Summary {
        self.readiness.set(true);
        self.progress.settlements(1);
        self.progress.set_duplicates(self.delivery.routes.duplicates());
        self.progress.settled(marked.published);
        if !marked.fenced.is_empty() {
            self.progress.fenced(marked.fenced.len() as u64);
            self.report(&Report::Fenced { seqs: marked.fenced.clone() });
        }
        let mut summary = Summary { settled: marked.published, ..Summary::default() };
        for one in delivered {
            self.delivery.count_attempt(&one);
            let (is_marked, target) = (!marked.leaves(one.seq), one.target);
            match &one.end {
                End::Published => {
                    summary.confirmed += 1;
                    self.progress.confirmed(1);
                    self.set_down(target, false);
                }
                End::Quarantined { .. } => {
                    summary.quarantined += u64::from(is_marked);
                    self.progress.quarantined(u64::from(is_marked));
                }
                End::Failed { error, counts, .. } => {
                    let class = error.class();
                    self.count_failure(target, error);
                    summary.retries.push(Retry {
                        class,
                        failed_before: one.attempts,
                        counts: *counts,
                    });
                }
            }
            if is_marked && let Some(report) = one.report(self.delivery.hold) {
                self.report(&report);
            }
        }
        summary.rejected = marked.refused.map(|refused| refused.error);
        summary
    }

    fn count_failure(&self, target: Option<usize>, error: &PublishError) {
        if error.is_outcome_unknown() {
            self.progress.unknown(1);
        } else {
            self.progress.failed(1);
        }
        // A target that rejects a particular message is up.
        let is_up = matches!(error.class(), PublishClass::Failed | PublishClass::Postponed { .. });
        self.set_down(target, !is_up);
    }

    fn set_down(&self, target: Option<usize>, is_down: bool) {
        let mut down = lock(&self.down);
        down.retain(|other| Some(*other) != target);
        down.extend(target.filter(|_| is_down));
        self.progress.targets_are_down(down.len() as u64);
    }

    /// Deregisters the relay. A store without row locks would otherwise exclude other relays until
    /// the last claim expired.
    pub(super) async fn leave(&self) {
        let leave = self.delivery.store.leave(&self.id);
        if !matches!(tokio::time::timeout(CHORE_TIMEOUT, leave).await, Ok(Ok(()))) {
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

/// Releases a claim unmarked.
async fn release(claimed: Box<dyn Claimed + '_>) {
    if let Err(error) = claimed.give_back().await {
        tracing::debug!(%error, "failed to release the claim; it will expire");
    }
}

pub(super) fn size_bytes(rows: &[ClaimedRow]) -> usize {
    rows.iter().map(|row| row.content.size_bytes()).sum()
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
