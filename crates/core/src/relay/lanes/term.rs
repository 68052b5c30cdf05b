//! An unbroken period of lane ownership, which bounds the publishes started in it.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::time::Clock;

/// The lease expiry on the boot clock. Renewals extend it, so a publish may outlast one lease
/// without delaying a failover.
#[derive(Debug, Clone)]
pub(crate) struct Term {
    until: watch::Sender<Duration>,
    clock: Clock,
}

impl Term {
    /// A term that has ended.
    pub(super) fn new(clock: &Clock) -> Self {
        Self { until: watch::Sender::default(), clock: clock.clone() }
    }

    /// Records a renewal. If a lane was lost, running publishes keep the old expiry.
    pub(super) fn renewed(&mut self, until: Duration, kept_all: bool) {
        if !kept_all || self.has_ended() {
            self.until = watch::Sender::default();
        }
        self.until.send_replace(until);
    }

    pub(super) fn left(&self) -> Duration {
        self.until.borrow().saturating_sub(self.clock.since_boot())
    }

    pub(super) fn has_ended(&self) -> bool {
        self.left().is_zero()
    }

    /// Runs `work` until `timeout_at`, which may move, or the end of the term. Fails with the time
    /// waited.
    pub(super) async fn run<T>(
        &self,
        timeout_at: impl Fn() -> Instant,
        work: impl Future<Output = T>,
    ) -> Result<T, Duration> {
        let mut work = std::pin::pin!(work);
        let started = Instant::now();
        let mut deadline = timeout_at().min(started + self.left());
        loop {
            if let Ok(output) = tokio::time::timeout_at(deadline, &mut work).await {
                return Ok(output);
            }
            let (ended, now) = (deadline, Instant::now());
            deadline = timeout_at().min(now + self.left());
            if deadline <= now {
                return Err(whole_millis(ended.saturating_duration_since(started)));
            }
        }
    }
}

fn whole_millis(duration: Duration) -> Duration {
    Duration::from_millis(u64::try_from(duration.as_micros().div_ceil(1_000)).unwrap_or(u64::MAX))
}
