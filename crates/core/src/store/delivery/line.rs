//! A line is the deliveries of one subscriber and key. Only the first delivery of a line can be ready.

use super::prefixed;

/// A line's stored number: a hash of the subscriber and the key, of which the lowest bit is a flag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Line(pub(crate) i64);

impl Line {
    const ASIDE: i64 = 1;

    pub(crate) fn of(subscriber: &str, key: &str) -> Self {
        Self(prefixed::hash(&prefixed::key(subscriber, key)) & !Self::ASIDE)
    }

    /// A tick's key is the name of its schedule.
    pub(crate) fn of_schedule(name: &str) -> Self {
        Self::of(name, name)
    }

    /// The key's second line, for quarantined deliveries that a deploy may requeue. They block nothing there,
    /// but the write that ends a newer delivery can still find them.
    pub(crate) fn aside(self) -> Self {
        Self(self.0 | Self::ASIDE)
    }

    pub(crate) fn is_aside(self) -> bool {
        self == self.aside()
    }
}
