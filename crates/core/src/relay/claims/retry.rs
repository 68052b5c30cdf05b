//! What waits after a failure in a row-lock relay, and for how long.

use std::time::Duration;

use crate::backoff::Backoff;
use crate::message::Message;
use crate::publisher::{PublishClass, PublishError};

const DELAY_MAX: Duration = Duration::from_secs(60);
/// The longest delay during an outage, and the shortest after a rejection that may be one.
const OUTAGE_DELAY: Duration = Duration::from_secs(5);

/// Whether the failure holds back every message for its target.
pub(super) fn concerns_target(message: &Message, error: &PublishError) -> bool {
    use PublishClass::{Lost, Throttled, TimedOut, Unreachable};
    matches!(error.class(), Lost | Throttled { .. } | TimedOut | Unreachable)
        && !error.is_ambiguous()
        && !message.is_reserved()
}

/// In per-key order, the delay after `failures` consecutive failures of a key or target.
pub(super) fn delay(
    message: &Message,
    error: &PublishError,
    failures: u32,
    poll: Duration,
) -> Duration {
    let backoff = doubled(poll, failures);
    match error.class().requested_delay() {
        Some(wait) => wait.max(backoff),
        None if concerns_target(message, error) => backoff.min(OUTAGE_DELAY.max(poll)),
        None if error.class() == PublishClass::Unreachable => backoff.max(OUTAGE_DELAY),
        None => backoff,
    }
}

/// Doubles `first` for each further failure, up to a minute.
pub(super) fn doubled(first: Duration, failures: u32) -> Duration {
    Backoff { first, max: DELAY_MAX.max(first) }.wait(failures, 1.0)
}
