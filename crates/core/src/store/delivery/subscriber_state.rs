//! The states that operators see of a subscriber.

use std::cmp::Ordering;

/// How a subscriber is doing. A worse state sorts before a better one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum SubscriberState {
    /// Its latest attempts have all failed, and their deliveries remain. A schedule is also failing
    /// from the quarantine of a tick until its next success.
    Failing,
    /// No live worker runs it.
    NoWorker,
    /// A delivery has waited a minute for its handler.
    Behind,
    /// It was removed, and has deliveries left.
    Removed,
    /// An operator has paused it.
    Paused,
    /// No other state applies.
    Ok,
    /// A database session keeps a lock that some or all of its deliveries need.
    Blocked,
    /// A worker starts no more of its handlers, because too many calls are past their timeout.
    Stuck,
    /// One of its handlers has paused it for a while.
    Throttled,
    /// The pause of a topic or key holds some of its deliveries.
    PartlyPaused,
    /// Some or all of its broker's messages do not arrive.
    NotReading,
    /// It has stopped reading from its broker, because its backlog is at the limit.
    Full,
    /// It drops all that it reads from its broker.
    Dropping,
    /// A failed message has held up the later messages of its key for a minute.
    KeyBlocked,
    /// Due deliveries wait for its limit, or for that of their group.
    Limited,
}

impl Ord for SubscriberState {
    fn cmp(&self, other: &Self) -> Ordering {
        let rank = |state| Self::ALL.iter().position(|one| one == state);
        rank(self).cmp(&rank(other))
    }
}

impl PartialOrd for SubscriberState {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl SubscriberState {
    /// Every state, worst first.
    pub const ALL: &[Self] = &[
        Self::Blocked,
        Self::Stuck,
        Self::Failing,
        Self::NoWorker,
        Self::NotReading,
        Self::Dropping,
        Self::Full,
        Self::Behind,
        Self::KeyBlocked,
        Self::Removed,
        Self::Throttled,
        Self::Paused,
        Self::PartlyPaused,
        Self::Limited,
        Self::Ok,
    ];

    /// The stable name used in metrics and JSON.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Failing => "failing",
            Self::NoWorker => "no_worker",
            Self::Behind => "behind",
            Self::Removed => "removed",
            Self::Paused => "paused",
            Self::Ok => "ok",
            Self::Blocked => "blocked",
            Self::Stuck => "stuck",
            Self::Throttled => "throttled",
            Self::PartlyPaused => "partly_paused",
            Self::NotReading => "not_reading",
            Self::Full => "full",
            Self::Dropping => "dropping",
            Self::KeyBlocked => "key_blocked",
            Self::Limited => "limited",
        }
    }
}
