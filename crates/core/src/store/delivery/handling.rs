//! What has become of a message, as its application sees it.

use std::fmt;

use serde::Serialize;

/// How far a message has got. A state that needs more attention sorts first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum HandlingState {
    /// It runs again only if an operator or a deploy requeues it.
    Quarantined,
    /// It waits for another attempt.
    Retrying,
    /// A worker has claimed it.
    Running,
    /// It waits for a relay, a worker, its key or the end of a pause.
    Waiting,
    /// It is not yet due.
    Delayed,
    /// An operator discarded it, or its quarantine expired.
    Discarded,
    /// It or its batch was cancelled.
    Skipped,
    /// A newer message replaced it.
    Superseded,
    /// Its handler succeeded.
    Handled,
    /// No subscriber got it, or its outcomes have expired.
    #[default]
    Unknown,
}

impl HandlingState {
    /// Every state, in order.
    #[doc(hidden)]
    pub const ALL: &[Self] = &[
        Self::Quarantined,
        Self::Retrying,
        Self::Running,
        Self::Waiting,
        Self::Delayed,
        Self::Discarded,
        Self::Skipped,
        Self::Superseded,
        Self::Handled,
        Self::Unknown,
    ];

    /// The states in which a message can be listed.
    #[doc(hidden)]
    pub fn listed() -> impl Iterator<Item = Self> {
        Self::ALL.iter().copied().filter(|state| *state != Self::Unknown)
    }

    /// Its name in SQL, in JSON and in the clients.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Quarantined => "quarantined",
            Self::Retrying => "retrying",
            Self::Running => "running",
            Self::Waiting => "waiting",
            Self::Delayed => "delayed",
            Self::Discarded => "discarded",
            Self::Skipped => "skipped",
            Self::Superseded => "superseded",
            Self::Handled => "handled",
            Self::Unknown => "unknown",
        }
    }

    /// Returns [`Self::Unknown`] for any other name.
    #[doc(hidden)]
    #[must_use]
    pub fn parse(name: &str) -> Self {
        Self::ALL.iter().copied().find(|state| state.as_str() == name).unwrap_or_default()
    }
}

impl fmt::Display for HandlingState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A message's state for one subscriber.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct DeliveryStatus {
    /// The subscriber's name.
    pub subscriber: String,
    /// How far the subscriber has got.
    pub state: HandlingState,
    /// The attempts that have ended, including a successful one.
    pub attempts: u32,
    /// The latest error, unless the message was handled since.
    pub error: Option<String>,
}

/// A message's state as a whole, which is that of the subscriber that needs the most attention.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct HandlingStatus {
    /// It is [`HandlingState::Handled`] only once every subscriber has handled the message.
    pub state: HandlingState,
    /// The attempts that led to that state.
    pub attempts: u32,
    /// The error that led to that state.
    pub error: Option<String>,
    /// Empty until a relay has made the deliveries. A subscriber leaves the list when its outcome expires.
    pub subscribers: Vec<DeliveryStatus>,
}

impl HandlingStatus {
    /// Takes rows in the order of their states. A row without a subscriber stands for the outbox.
    #[doc(hidden)]
    #[must_use]
    pub fn of(mut rows: Vec<DeliveryStatus>) -> Self {
        let first = rows.first().cloned().unwrap_or_default();
        rows.retain(|row| !row.subscriber.is_empty());

        Self { state: first.state, attempts: first.attempts, error: first.error, subscribers: rows }
    }
}
