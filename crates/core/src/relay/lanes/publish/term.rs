//! An unbroken period of lane ownership, which bounds the publishes started in it.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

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

    /// Runs `work` until `timeout_at`, which may move, or the end of the term. Fails with the time
    /// waited.
    pub(super) async fn run<T>(
        &self,
        clock: &Clock,
        timeout_at: impl Fn() -> Instant,
        work: impl Future<Output = T>,
    ) -> Result<T, Duration> {
        let mut work = std::pin::pin!(work);
        let started = Instant::now();
        let mut deadline = timeout_at().min(started + self.left(clock));
        loop {
            if let Ok(output) = tokio::time::timeout_at(deadline, &mut work).await {
                return Ok(output);
            }
            let (ended, now) = (deadline, Instant::now());
            deadline = timeout_at().min(now + self.left(clock));
            if deadline <= now {
                return Err(whole_millis(ended.saturating_duration_since(started)));
            }
        }
    }
}

fn whole_millis(duration: Duration) -> Duration {
    Duration::from_millis(u64::try_from(duration.as_micros().div_ceil(1_000)).unwrap_or(u64::MAX))
}
