//! A line is the deliveries of one subscriber and key. Only the first delivery of a line can be ready.

use super::prefixed;

/// A line's stored number: a hash of the subscriber and the key, of which the lowest bit is a flag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Line(pub(crate) i64);

impl Line {
    const DROPPED_TOPIC: i64 = 1;

    pub(crate) fn of(subscriber: &str, key: &str) -> Self {
        Self(prefixed::hash(&prefixed::key(subscriber, key)) & !Self::DROPPED_TOPIC)
    }

    /// A tick's key is the name of its schedule.
    pub(crate) fn of_schedule(name: &str) -> Self {
        Self::of(name, name)
    }

    /// The key's second line, for topics that the subscriber no longer takes. Those deliveries stay in
    /// order there, in case the deploy is rolled back.
    pub(crate) fn for_dropped_topic(self) -> Self {
        Self(self.0 | Self::DROPPED_TOPIC)
    }
}
