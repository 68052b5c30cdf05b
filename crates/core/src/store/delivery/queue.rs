//! Workers claim ready deliveries from queues. Each subscriber has a main queue, and further queues for
//! deliveries that are set aside. This module alone reads and writes the stored names.

use std::fmt;
use std::time::Duration;

use super::exchange::Queues;
use super::give_up::GiveUp;
use super::prefixed;
use crate::message::TopicPattern;
use crate::store::pause::{ParkedFor, PauseScope};
use crate::time::Timestamp;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Queue<'a> {
    pub(crate) subscriber: &'a str,
    pub(crate) kind: QueueKind,
}

/// What a queue's deliveries wait for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum QueueKind {
    /// They wait for their first turn.
    Main,
    /// They were claimed for their first turn, but did not start in time. They go before the main queue.
    Returned,
    /// They have had a turn, and wait for their backoff or a free handler.
    Retry,
    /// They wait for further updates of their keys. Once claimed from here, they do not wait again.
    Window,
    /// They wait for the end of an operator's pause, which may have ended already.
    Paused(PauseScope),
    /// Like `Paused`, for those that have had a turn.
    PausedRetry(PauseScope),
    /// Their handlers asked that the whole subscriber wait until this queue is due.
    Throttled { until_ms: u64 },
    /// They wait for any version of the subscriber but the one with these topics.
    OtherVersions { topics_hash: u64 },
}

impl QueueKind {
    /// Returns the queue for a throttle, and the wait rounded up to that queue's time. Polls see only the
    /// first delivery of each queue, so throttles that end in different tenths of a second need their own.
    pub(crate) fn throttled(now: Timestamp, wait: Duration) -> (Self, Duration) {
        let now = now.as_millisecond().unsigned_abs();
        let until_ms =
            (now + u64::try_from(wait.as_millis()).unwrap_or(0) + 1).next_multiple_of(100);
        (Self::Throttled { until_ms }, Duration::from_millis(until_ms - now))
    }

    pub(crate) fn for_versions_other_than(topics: &[TopicPattern]) -> Self {
        let topics = Vec::from_iter(topics.iter().map(TopicPattern::as_str)).join("\n");
        Self::OtherVersions { topics_hash: prefixed::hash(&topics).cast_unsigned() }
    }

    /// Whether its deliveries wait for their first turn.
    pub(crate) fn is_backlog(&self) -> bool {
        matches!(self, Self::Main | Self::Returned | Self::Window | Self::Paused(_))
    }

    /// The queue in which a delivery of this one waits for a pause to end.
    pub(crate) fn paused(&self, scope: PauseScope) -> Self {
        if self.is_backlog() { Self::Paused(scope) } else { Self::PausedRetry(scope) }
    }

    /// The queue in which a delivery of this one passes the backlog. A delivery never leaves
    /// `Window` that way, because it would wait for further updates again.
    pub(crate) fn ahead_of_backlog(self) -> Option<Self> {
        match self {
            Self::Main | Self::Returned => Some(Self::Retry),
            Self::Paused(scope) => Some(Self::PausedRetry(scope)),
            _ => None,
        }
    }

    /// The queue in which a delivery of this one keeps its place, without counting as a retry.
    pub(crate) fn front_of_backlog(self) -> Option<Self> {
        match self {
            Self::Main | Self::Returned | Self::Paused(_) => Some(Self::Returned),
            _ => None,
        }
    }

    fn parse(text: &str) -> Option<Self> {
        if let Some(Some(ParkedFor::Pause(scope))) =
            text.strip_prefix("retry ").map(ParkedFor::parse)
        {
            return Some(Self::PausedRetry(scope));
        }

        Some(match text.split_once(':') {
            None if text == "retry" => Self::Retry,
            None if text == "returned" => Self::Returned,
            None if text == "window" => Self::Window,
            Some(("throttle", until)) => Self::Throttled { until_ms: until.parse().ok()? },
            Some(("topics", hash)) => {
                Self::OtherVersions { topics_hash: u64::from_str_radix(hash, 16).ok()? }
            }
            _ => match ParkedFor::parse(text)? {
                ParkedFor::Pause(scope) => Self::Paused(scope),
                ParkedFor::Target(_) => return None,
            },
        })
    }
}

impl<'a> Queue<'a> {
    /// Parses a stored name. A later version's kind of queue reads as a main queue.
    pub(crate) fn parse(name: &'a str) -> Self {
        let (subscriber, kind) = name.split_once(' ').unwrap_or((name, ""));
        Self { subscriber, kind: QueueKind::parse(kind).unwrap_or(QueueKind::Main) }
    }

    /// The subscriber as its application names it, also for a queue of give-up deliveries.
    pub(crate) fn owner(&self) -> &'a str {
        GiveUp::owner(self.subscriber)
    }

    pub(crate) fn pause(&self) -> Option<&PauseScope> {
        match &self.kind {
            QueueKind::Paused(scope) | QueueKind::PausedRetry(scope) => Some(scope),
            _ => None,
        }
    }

    pub(crate) fn is_paused(&self, pauses: &[PauseScope]) -> bool {
        self.pause().is_some_and(|scope| pauses.contains(scope))
    }
}

impl fmt::Display for Queue<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.subscriber)?;
        match &self.kind {
            QueueKind::Main => Ok(()),
            QueueKind::Retry => f.write_str(" retry"),
            QueueKind::Returned => f.write_str(" returned"),
            QueueKind::Window => f.write_str(" window"),
            QueueKind::Paused(scope) => write!(f, " {}", ParkedFor::Pause(scope.clone()).mark()),
            QueueKind::PausedRetry(scope) => {
                write!(f, " retry {}", ParkedFor::Pause(scope.clone()).mark())
            }
            QueueKind::Throttled { until_ms } => write!(f, " throttle:{until_ms}"),
            QueueKind::OtherVersions { topics_hash } => write!(f, " topics:{topics_hash:x}"),
        }
    }
}

/// The first ready delivery of a queue.
pub(crate) struct QueueHead<'a> {
    /// The queue's stored name, which a claim needs.
    pub(crate) name: &'a str,
    pub(crate) queue: Queue<'a>,
    pub(crate) due_at: Timestamp,
    pub(crate) due_in: Duration,
}

impl QueueHead<'_> {
    /// Whether this delivery keeps all others of its subscriber from starting.
    pub(crate) fn throttles(&self) -> bool {
        matches!(self.queue.kind, QueueKind::Throttled { .. }) && !self.due_in.is_zero()
    }
}

impl Queues {
    pub(crate) fn heads(&self) -> impl Iterator<Item = QueueHead<'_>> {
        self.ready.iter().map(|(name, due_at, due_in)| QueueHead {
            name,
            queue: Queue::parse(name),
            due_at: *due_at,
            due_in: *due_in,
        })
    }
}

/// The pause that applies to a delivery. A pause may name a topic or key with or without the subscriber's prefix.
pub(crate) fn pause_for<'a>(
    pauses: &'a [PauseScope],
    subscriber: &str,
    topic: &str,
    key: Option<&str>,
) -> Option<&'a PauseScope> {
    pauses.iter().find(|pause| match pause {
        PauseScope::Target(name) => name == GiveUp::owner(subscriber),
        PauseScope::Topic(topics) => {
            topics.matches(topic) || topics.matches(&prefixed::name(subscriber, topic))
        }
        PauseScope::Key(name) => {
            key.is_some_and(|key| name == key || *name == prefixed::key(subscriber, key))
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_names_keep_their_released_form() {
        for (name, kind) in [
            ("billing", QueueKind::Main),
            ("billing retry", QueueKind::Retry),
            ("billing returned", QueueKind::Returned),
            ("billing window", QueueKind::Window),
            ("billing:give-up throttle:1700", QueueKind::Throttled { until_ms: 1_700 }),
            ("billing topics:ffffffffffffffff", QueueKind::OtherVersions { topics_hash: u64::MAX }),
        ] {
            let queue = Queue::parse(name);
            assert_eq!(
                (queue.owner(), queue.to_string().as_str(), &queue.kind),
                ("billing", name, &kind)
            );
        }

        let scope = PauseScope::Key("retry a topics:1 throttle:2".to_owned());
        for kind in [QueueKind::Paused(scope.clone()), QueueKind::PausedRetry(scope)] {
            let paused = Queue { subscriber: "billing", kind };
            assert_eq!(Queue::parse(&paused.to_string()), paused);
        }
    }
}
