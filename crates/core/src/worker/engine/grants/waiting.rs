//! Tells whether a limit is what holds a subscriber back.
//!
//! A subscriber whose handlers are all busy also waits for a start now and then. That must not hide that it is behind.

use std::time::Duration;

use tokio::time::Instant;

/// How quickly the past is forgotten.
const MEMORY: Duration = Duration::from_secs(3);

/// A subscriber with a free handler looks at its limit again within this time.
const WAIT_MAX: Duration = Duration::from_millis(1_500);

#[derive(Default)]
pub(super) struct Waiting {
    /// A moving average, from 0 to 1, of how much of the time a limit has left a handler idle beside due work.
    share: f64,
    /// The time of the latest choice, and whether a limit cut it short.
    latest: Option<(Instant, bool)>,
    /// The name of the last limit that did so.
    limit: String,
}

impl Waiting {
    /// Notes a choice, with the stored name of the limit that has cut it short.
    pub(super) fn chosen(&mut self, blocked_by: Option<&str>, had_work: bool, now: Instant) {
        self.share = self.share_at(now, had_work);
        self.latest = Some((now, blocked_by.is_some()));

        if let Some(limit) = blocked_by.and_then(|name| name.split('/').next()) {
            limit.clone_into(&mut self.limit);
        }
    }

    /// Notes that the latest choice got more starts than there were due deliveries.
    pub(super) fn had_room(&mut self) {
        self.latest = self.latest.map(|(chosen_at, _)| (chosen_at, false));
    }

    /// The name of the limit for which the subscriber has lately waited most of the time.
    pub(super) fn limit(&self, now: Instant) -> Option<&str> {
        (self.share_at(now, true) > 0.5).then_some(&self.limit)
    }

    fn share_at(&self, now: Instant, had_work: bool) -> f64 {
        let Some((chosen_at, was_blocked)) = self.latest else { return 0.0 };
        let passed = now - chosen_at;
        let waited = if was_blocked && had_work { passed.min(WAIT_MAX) } else { Duration::ZERO };

        let kept = |time: Duration| (-time.div_duration_f64(MEMORY)).exp();
        (1.0 - (1.0 - self.share) * kept(waited)) * kept(passed - waited)
    }
}
