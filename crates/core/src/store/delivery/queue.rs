//! The names of queues: a subscriber's name, and for parked deliveries a space and the reason.

use super::prefixed;
use crate::store::pause::{ParkedFor, PauseScope};

pub(crate) fn subscriber(queue: &str) -> &str {
    queue.split(' ').next().unwrap_or_default()
}

pub(crate) fn of_pause(subscriber: &str, pause: &PauseScope) -> String {
    format!("{subscriber} {}", ParkedFor::Pause(pause.clone()).mark())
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
        PauseScope::Target(name) => name == subscriber,
        PauseScope::Topic(topics) => {
            topics.matches(topic) || topics.matches(&prefixed::name(subscriber, topic))
        }
        PauseScope::Key(name) => {
            key.is_some_and(|key| name == key || *name == prefixed::key(subscriber, key))
        }
    })
}
