//! Failures that may be the target's or the message's.
//!
//! They open the circuit breaker, unless the [rule for suspects](crate::relay::suspects) points to
//! the message. It then waits in the store.

use std::time::Duration;

use tokio::time::Instant;

use crate::publisher::{PublishClass, PublishError};
use crate::relay::lanes::Engine;
use crate::relay::run::is_unanswered;
use crate::relay::suspects::Verdict;

/// How long a message is postponed to free space in a crowded window.
const WAIT_CROWDED: Duration = Duration::from_secs(5);

/// For this long after a confirmation, a rejection does not open the circuit breaker. Otherwise
/// each new failing key would interrupt the others.
const UP_FOR: Duration = Duration::from_secs(1);

pub(super) struct Ambiguous {
    pub(super) sink: usize,
    pub(super) seq: i64,
    pub(super) error: PublishError,
    pub(super) verdict: Verdict,
    /// Nothing else was in flight.
    pub(super) alone: bool,
}

impl Engine {
    pub(super) fn on_ambiguous(&mut self, failure: Ambiguous, now: Instant) {
        let Ambiguous { sink, seq, error, verdict, alone } = failure;
        let unknown = is_unanswered(&error);
        let asked = match error.class() {
            PublishClass::Throttled { wait } => Some(wait),
            _ => None,
        };
        if unknown && verdict == Verdict::Attempt {
            return self.fail_attempt(seq, error);
        }
        // A rate limiter also accepts some messages and not others, and must still be obeyed.
        let is_outage = verdict == Verdict::Outage || asked.is_some() || self.stop_by.is_some();
        let state = &mut self.sinks[sink];
        let is_rejected = error.is_ambiguous() && asked.is_none();
        let is_up = !state.breaker.is_open()
            && state.suspects.confirmed_at().is_some_and(|at| now < at + UP_FOR);
        if is_rejected && is_up && is_outage && !self.is_strict() && !self.is_stopping() {
            return self.back_off((sink, seq), self.backoff_of(sink, 1), &error, now);
        }
        if let Some(message) = self.window.get(seq).and_then(|entry| entry.message.as_ref()) {
            self.sinks[sink].rejections.failed(message.topic(), is_rejected);
        }
        if is_outage || self.sinks[sink].breaker.is_open() {
            self.target_down(sink, asked, error.clone());
        }
        match verdict {
            Verdict::Strike(strikes) if !is_outage => {
                return self.postpone(seq, self.backoff_of(sink, strikes), &error);
            }
            Verdict::Attempt if !is_outage => return self.fail_attempt(seq, error),
            _ => {}
        }
        let must_leave = self.is_crowded(sink, now);
        if must_leave && self.targets() == 1 {
            return self.postpone(seq, WAIT_CROWDED, &error);
        }
        self.requeue(seq, unknown, alone);
        if must_leave && self.window.get(seq).is_some() {
            self.park_queued(seq, self.mark_of(sink, seq));
        } else if !self.is_strict() {
            self.window.demote(sink, seq);
        }
    }

    fn backoff_of(&self, sink: usize, failures: u32) -> Duration {
        self.parts.policies.of_target(Some(sink)).backoff.wait_with_jitter(failures)
    }
}
