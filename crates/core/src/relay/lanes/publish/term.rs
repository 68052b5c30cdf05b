//! An unbroken period of lane ownership, which bounds the publishes started in it.

use std::time::Duration;

use tokio::sync::watch;

use crate::time::Clock;

/// The lease expiry on the boot clock. Renewals extend it, so a publish may outlast one lease
/// without delaying a failover.
#[derive(Debug, Clone, Default)]
pub(crate) struct Term(watch::Sender<Duration>);

impl Term {
    /// Records a renewal. If a lane was lost, running publishes keep the old expiry.
    pub(crate) fn renewed(&mut self, valid_until: Duration, kept_all: bool, clock: &Clock) {
        if !kept_all || self.left(clock).is_zero() {
            *self = Self::default();
        }
        self.0.send_replace(valid_until);
    }

    pub(super) fn left(&self, clock: &Clock) -> Duration {
        self.0.borrow().saturating_sub(clock.since_boot())
    }

    /// Runs `work` until `timeout` or the end of the term. Fails with the time waited.
    pub(super) async fn run<T>(
        &self,
        clock: &Clock,
        timeout: Duration,
        work: impl Future<Output = T>,
    ) -> Result<T, Duration> {
        let mut work = std::pin::pin!(work);
        let mut waited = Duration::ZERO;
        loop {
            let step = self.left(clock).min(timeout - waited);
            if step.is_zero() {
                return Err(waited);
            }
            match tokio::time::timeout(step, &mut work).await {
                Ok(output) => return Ok(output),
                Err(_) => waited += step,
            }
        }
    }
}
