//! Failures that may be the target's or the message's.
//!
//! The target is assumed to be down until it accepts another message. A message that fails again
//! after that waits in the store and no longer opens the circuit breaker.

use std::time::Duration;

use tokio::time::Instant;

use crate::publisher::{PublishClass, PublishError};
use crate::relay::lanes::Engine;
use crate::relay::run::is_unknown;

/// From this many strikes, a rejection or a missing response may count as an attempt.
const STRIKES_TO_BLAME: u32 = 2;

/// Publishing suspects in isolation stops the other messages, so it may use 1/20 of the time.
const ISOLATION_SHARE: u32 = 20;

/// How long a message is postponed to free space in a crowded window.
const WAIT_CROWDED: Duration = Duration::from_secs(5);

/// For this long after a confirmation, a rejection does not open the circuit breaker. Otherwise
/// each new failing key would interrupt the others.
const UP_FOR: Duration = Duration::from_secs(1);

pub(super) struct Ambiguous {
    pub(super) sink: usize,
    pub(super) seq: i64,
    pub(super) error: PublishError,
    /// The message's strikes, if this failure is one.
    pub(super) strikes: Option<u32>,
    /// Nothing else was in flight.
    pub(super) alone: bool,
}

impl Engine {
    pub(super) fn on_ambiguous(&mut self, failure: Ambiguous, now: Instant) {
        let Ambiguous { sink, seq, error, strikes, alone } = failure;
        let unknown = is_unknown(&error);
        let asked = match error.class() {
            PublishClass::Throttled { wait } => Some(wait),
            _ => None,
        };
        if let Some((_, since)) = self.sinks[sink].isolated.take_if(|(one, _)| *one == seq) {
            self.sinks[sink].next_isolation = Some(now + (now - since) * ISOLATION_SHARE);
            if unknown && !self.sinks[sink].breaker.is_open() {
                return self.fail_attempt(seq, error);
            }
        }
        // A rate limiter also accepts some messages and not others, and must still be obeyed.
        let strikes = strikes.filter(|_| asked.is_none() && self.stop_by.is_none());
        let state = &mut self.sinks[sink];
        let is_rejected = error.is_ambiguous() && asked.is_none();
        let is_up =
            !state.breaker.is_open() && state.confirmed_at.is_some_and(|at| now < at + UP_FOR);
        if is_rejected && is_up && strikes.is_none() && !self.is_strict() && !self.is_stopping() {
            return self.back_off((sink, seq), self.first_backoff(sink), &error, now);
        }
        if let Some(message) = self.window.get(seq).and_then(|entry| entry.message.as_ref()) {
            self.sinks[sink].rejections.failed(message.topic(), is_rejected);
        }
        if strikes.is_none() || self.sinks[sink].breaker.is_open() {
            self.target_down(sink, asked, error.clone());
        }
        if let Some(strikes) = strikes {
            return self.on_strike((sink, seq), error, strikes, now);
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

    fn first_backoff(&self, sink: usize) -> Duration {
        self.parts.policies.of_target(Some(sink)).backoff.wait_with_jitter(1)
    }

    fn on_strike(
        &mut self,
        (sink, seq): (usize, i64),
        error: PublishError,
        strikes: u32,
        now: Instant,
    ) {
        let timeout = self.timeout_of(sink);
        let state = &mut self.sinks[sink];
        let is_suspect = strikes >= STRIKES_TO_BLAME;
        if is_suspect && error.is_ambiguous() {
            self.fail_attempt(seq, error);
        } else if is_suspect
            && is_unknown(&error)
            && state.next_isolation.is_none_or(|at| now >= at)
        {
            // It may only have shared a connection with the message that broke it.
            state.isolated = Some((seq, now));
            state.next_isolation = Some(now + timeout * ISOLATION_SHARE);
            self.window.suspect(seq);
            self.requeue(seq, true, false);
        } else {
            let backoff = self.parts.policies.of_target(Some(sink)).backoff;
            self.postpone(seq, backoff.wait_with_jitter(strikes), &error);
        }
    }
}
