//! Tells whether a limit is what holds a subscriber back.
//!
//! A subscriber whose handlers are all busy also waits for a start now and then. That must not hide that it is behind.

use std::time::Duration;

use tokio::time::Instant;

/// How quickly the past is forgotten.
const MEMORY: Duration = Duration::from_secs(3);

/// How long after its wait a subscriber with a free handler has made its next choice, not counting the store's time.
const NEXT_CHOICE_WITHIN: Duration = Duration::from_millis(50);

#[derive(Default)]
pub(super) struct Waiting {
    /// A moving average, from 0 to 1, of how much of the time a limit has left a handler idle beside due work.
    share: f64,
    /// The share was high enough at the latest choice.
    was_limited: bool,
    /// The time of the latest choice, and the most of the time after it that a limit accounts for.
    latest: Option<(Instant, Duration)>,
    /// The name of the last limit that has cut a choice short.
    limit: String,
}

impl Waiting {
    /// Notes a choice, with the stored name of the limit that has cut it short and the time until the next choice.
    pub(super) fn chosen(
        &mut self,
        blocked_by: Option<(&str, Duration)>,
        had_work: bool,
        now: Instant,
    ) {
        let imposed = blocked_by.map_or(Duration::ZERO, |(_, wait)| wait + NEXT_CHOICE_WITHIN);
        self.share = self.share_at(now, had_work);
        self.latest = Some((now, imposed));
        self.was_limited = self.limit(now).is_some();

        if let Some(limit) = blocked_by.and_then(|(name, _)| name.split('/').next()) {
            limit.clone_into(&mut self.limit);
        }
    }

    /// Counts this much of the time since the latest choice as waiting, because the rate has allowed no start since.
    pub(super) fn came_too_soon(&mut self, round_trips: Duration) {
        if let Some((_, imposed)) = &mut self.latest {
            *imposed = round_trips.max(*imposed);
        }
    }

    /// Notes that the latest choice got more starts than it could use.
    pub(super) fn had_room(&mut self) {
        self.latest = self.latest.map(|(chosen_at, _)| (chosen_at, Duration::ZERO));
    }

    /// The name of the limit for which the subscriber has lately waited most of the time.
    pub(super) fn limit(&self, now: Instant) -> Option<&str> {
        // With one threshold, the state would flicker whenever the idle handler moves to another worker.
        let share_min = if self.was_limited { 0.35 } else { 0.5 };
        (self.share_at(now, true) > share_min).then_some(&self.limit)
    }

    /// The last limit that has held the subscriber back, and for what percentage of the time. Most of it counts as all.
    pub(super) fn report(&self, now: Instant) -> Option<(&str, u8)> {
        let share = if self.limit(now).is_some() { 1.0 } else { self.share_at(now, true) };

        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "a share is from 0 to 1"
        )]
        let percent = (share * 100.0) as u8;
        (percent > 0).then_some((&self.limit, percent))
    }

    fn share_at(&self, now: Instant, had_work: bool) -> f64 {
        let Some((chosen_at, imposed)) = self.latest else { return 0.0 };
        let passed = now - chosen_at;
        let waited = if had_work { passed.min(imposed) } else { Duration::ZERO };

        let kept = |time: Duration| (-time.div_duration_f64(MEMORY)).exp();
        (1.0 - (1.0 - self.share) * kept(waited)) * kept(passed - waited)
    }
}
