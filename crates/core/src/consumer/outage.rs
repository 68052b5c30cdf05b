//! Tracks and logs outages of a service that the handler needs.

use std::time::Duration;

use super::ConsumerProgress;

/// Fewer consecutive failures may be just a reconnect.
const FAILURES_MIN: u32 = 3;
/// A longer pause is reported at once, because no further failure can occur during it.
const QUIET_PAUSE_MAX: Duration = Duration::from_secs(2);

pub(super) struct Outage {
    progress: ConsumerProgress,
    failures_in_a_row: u32,
}

impl Outage {
    pub(super) fn new(progress: ConsumerProgress) -> Self {
        Self { progress, failures_in_a_row: 0 }
    }

    /// Returns the number of consecutive failures.
    pub(super) fn failed(&mut self, consumer: &str, error: &str, pause: Duration) -> u32 {
        self.failures_in_a_row = self.failures_in_a_row.saturating_add(1);
        let is_down = self.failures_in_a_row >= FAILURES_MIN || pause > QUIET_PAUSE_MAX;
        let has_begun = self.progress.update(|status| {
            status.postponed += 1;
            is_down && status.outage.replace(error.to_owned()).is_none()
        });
        if has_begun {
            tracing::error!(
                event = "handler_down",
                consumer,
                error,
                "the handler is unavailable; messages wait and no attempts are counted"
            );
        }
        self.failures_in_a_row
    }

    pub(super) fn responded(&mut self, consumer: &str) {
        if self.failures_in_a_row > 0 && self.forget() {
            tracing::info!(event = "handler_up", consumer, "the handler is available again");
        }
    }

    /// Returns whether an outage had been reported.
    pub(super) fn forget(&mut self) -> bool {
        self.failures_in_a_row = 0;
        self.progress.update(|status| status.outage.take().is_some())
    }
}
