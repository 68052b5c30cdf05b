//! Reports the handlers that take too long.

use std::time::Duration;

use tokio::time::Instant;

use super::setup::Setup;
use super::slots::Slots;

/// A transaction that lasts this long is probably waiting for another service.
const LONG_TRANSACTION: Duration = Duration::from_secs(2);
const REPEAT_EVERY: Duration = Duration::from_secs(60);

/// When each subscriber was last reported.
pub(super) struct SlowHandlers(Vec<Option<Instant>>);

impl SlowHandlers {
    pub(super) fn new(setup: &Setup) -> Self {
        Self(vec![None; setup.subscribers.len()])
    }

    pub(super) fn report(&mut self, setup: &Setup, slots: &Slots, now: Instant) {
        for run in slots.runs() {
            let (one, last, age) = (
                &setup.subscribers[run.subscriber],
                &mut self.0[run.subscriber],
                now - run.started_at,
            );
            let (subscriber, id) =
                (one.name.as_str(), run.jobs.first().map(|job| job.message.id()));
            if one.holds_transaction() && age >= LONG_TRANSACTION && last.is_none() {
                *last = Some(now);
                tracing::warn!(
                    event = "long_transaction",
                    subscriber,
                    "a handler has held its transaction for seconds; if it waits for another service, subscribe with `transaction: false`"
                );
            } else if run.is_hung(setup, now) && last.is_none_or(|at| now >= at + REPEAT_EVERY) {
                *last = Some(now);
                tracing::error!(
                    event = "handler_overdue",
                    subscriber,
                    id,
                    seconds = age.as_secs(),
                    "a handler has timed out and is still running; its key waits until it returns or this process ends"
                );
            }
        }
    }
}
