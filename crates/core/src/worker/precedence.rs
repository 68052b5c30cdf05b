//! Lets deliveries that are due again go before a subscriber's backlog, without letting failures starve that backlog.
//!
//! The time of a retry that fails is a debt, which first attempts pay off with their time. While there is a
//! debt, deliveries run in the order in which they became due.

use std::time::Duration;

use tokio::time::Instant;

use super::attempt::AttemptResult;
use super::slots::Run;

/// Even a handler that returns at once has cost a claim and a result.
const COST_MIN: Duration = Duration::from_millis(1);
/// A handler that cannot start slows its whole subscriber down for about this long.
const OUTAGE_COST: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Precedence {
    debt: Duration,
    retry_succeeded_at: Option<Instant>,
}

impl Precedence {
    pub(super) fn favours_retries(&self) -> bool {
        self.debt.is_zero()
    }

    /// Without a backlog, the failures have delayed nobody.
    pub(super) fn backlog_is_empty(&mut self) {
        self.debt = Duration::ZERO;
    }

    pub(super) fn handler_ended(&mut self, run: &Run, result: &AttemptResult, now: Instant) {
        let pause = match result {
            AttemptResult::Throttled(_, wait) => *wait,
            AttemptResult::Unavailable(_) | AttemptResult::Stuck(_) => OUTAGE_COST,
            _ => Duration::ZERO,
        };
        let cost = (now - run.started_at).max(COST_MIN) + pause;

        if run.jobs.iter().all(|job| job.row.queue_kind().is_backlog()) {
            self.debt = self.debt.saturating_sub(cost);
            return;
        }

        match result {
            AttemptResult::Applied | AttemptResult::Duplicate => {
                self.retry_succeeded_at = Some(now)
            }
            // Other retries get through between the pauses, so a rate limit is to blame, and not this message.
            AttemptResult::Throttled(..)
                if self.retry_succeeded_at.is_some_and(|at| now < at + cost * 2) => {}
            _ => self.debt += cost,
        }
    }
}
