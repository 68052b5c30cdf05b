//! Reports the handlers that take too long.

use std::time::Duration;

use tokio::time::Instant;

use super::slots::Slots;
use crate::worker::setup::Setup;

/// A transaction that lasts this long is probably waiting for another service.
const LONG_TRANSACTION: Duration = Duration::from_secs(2);
const REPEAT_EVERY: Duration = Duration::from_secs(60);

/// What has been reported, by subscriber.
pub(super) struct SlowHandlers(Vec<Reported>);

#[derive(Clone, Default)]
struct Reported {
    long_transaction: bool,
    overdue_at: Option<Instant>,
}

impl SlowHandlers {
    pub(super) fn new(setup: &Setup) -> Self {
        Self(vec![Reported::default(); setup.subscribers.len()])
    }

    pub(super) fn report(&mut self, setup: &Setup, slots: &Slots, now: Instant) {
        for run in slots.runs() {
            let subscriber = &setup.subscribers[run.subscriber];
            let reported = &mut self.0[run.subscriber];
            let age = now - run.started_at;

            if subscriber.holds_transaction()
                && age >= LONG_TRANSACTION
                && !reported.long_transaction
            {
                reported.long_transaction = true;
                tracing::warn!(
                    event = "long_transaction",
                    subscriber = subscriber.name.as_str(),
                    "a handler has held its transaction for seconds; if it waits for another service, subscribe with `transaction: false`"
                );
            }

            if run.is_hung(setup, now)
                && reported.overdue_at.is_none_or(|at| now >= at + REPEAT_EVERY)
            {
                reported.overdue_at = Some(now);
                tracing::error!(
                    event = "handler_overdue",
                    subscriber = subscriber.name.as_str(),
                    id = run.jobs.first().map(|job| job.message.id()),
                    seconds = age.as_secs(),
                    "a handler has timed out and is still running; its key waits until it returns or this process ends"
                );
            }
        }
    }
}
