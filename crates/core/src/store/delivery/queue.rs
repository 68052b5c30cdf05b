//! The names of queues: a subscriber's name, and for deliveries that are set aside a space and the reason.

use std::time::Duration;

use super::give_up::GiveUp;
use super::prefixed;
use crate::store::pause::{ParkedFor, PauseScope};
use crate::time::Timestamp;

pub(crate) fn subscriber(queue: &str) -> &str {
    queue.split(' ').next().unwrap_or_default()
}

/// The subscriber as its application names it, also for a queue of give-up deliveries.
pub(crate) fn owner(queue: &str) -> &str {
    subscriber(queue).trim_end_matches(GiveUp::SUFFIX)
}

pub(crate) fn of_pause(subscriber: &str, pause: &PauseScope) -> String {
    format!("{subscriber} {}", ParkedFor::Pause(pause.clone()).mark())
}

/// The queue and the wait of a delivery that throttles its subscriber. Polls see only the start of each
/// queue, so there is one for each tenth of a second, and the wait is rounded up.
pub(crate) fn of_throttle(subscriber: &str, now: Timestamp, wait: Duration) -> (String, Duration) {
    let now = now.as_millisecond().unsigned_abs();
    let until = (now + u64::try_from(wait.as_millis()).unwrap_or(0) + 1).next_multiple_of(100);
    (format!("{subscriber} throttle:{until}"), Duration::from_millis(until - now))
}

/// Whether no delivery of its subscriber may start until this queue is due.
pub(crate) fn throttles(queue: &str) -> bool {
    queue.split_once(' ').is_some_and(|(_, reason)| reason.starts_with("throttle:"))
}

/// The pause that the queue was made for, which may have ended.
pub(crate) fn pause(queue: &str) -> Option<PauseScope> {
    match ParkedFor::parse(queue.split_once(' ')?.1)? {
        ParkedFor::Pause(scope) => Some(scope),
        ParkedFor::Target(_) => None,
    }
}

pub(crate) fn is_paused(queue: &str, pauses: &[PauseScope]) -> bool {
    pause(queue).is_some_and(|scope| pauses.contains(&scope))
}

/// The pause that applies to a delivery. It may name a topic or key with or without the prefix.
pub(crate) fn pause_for<'a>(
    pauses: &'a [PauseScope],
    subscriber: &str,
    topic: &str,
    key: Option<&str>,
) -> Option<&'a PauseScope> {
    pauses.iter().find(|pause| match pause {
        PauseScope::Target(name) => name == owner(subscriber),
        PauseScope::Topic(topics) => {
            topics.matches(topic) || topics.matches(&prefixed::name(subscriber, topic))
        }
        PauseScope::Key(name) => {
            key.is_some_and(|key| name == key || *name == prefixed::key(subscriber, key))
        }
    })
}
