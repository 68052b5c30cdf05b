//! What became of deliveries. The write that deletes one records its outcome, without the content.

use std::time::Duration;

use super::row::MessageNames;
use crate::time::Timestamp;

/// How a delivery ended. A give-up delivery leaves no record. Start from the default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct EndedDelivery {
    /// Its position among the outcomes.
    pub seq: i64,
    /// Its subscriber.
    pub subscriber: String,
    /// The message's names.
    pub names: MessageNames,
    /// One of [`Self::OUTCOMES`].
    pub outcome: String,
    /// The attempts that failed.
    pub failed_attempts: u32,
    /// The latest error.
    pub last_error: Option<String>,
    /// The worker that ended it.
    pub worker: Option<String>,
    /// When the message was sent or, if that is later, due.
    pub sent_at: Timestamp,
    /// When the outcome was recorded.
    pub ended_at: Timestamp,
    /// The seq that the message had in the outbox. Workers up to 0.1.5 do not record it.
    #[doc(hidden)]
    pub message_seq: Option<i64>,
    /// The columns whose stored values are invalid. Their fields are unknown, and have the default.
    #[doc(hidden)]
    pub invalid_columns: Vec<&'static str>,
}

impl EndedDelivery {
    /// Its handler succeeded.
    pub const HANDLED: &str = "handled";
    /// The subscriber had handled its source and id before.
    pub const DUPLICATE: &str = "duplicate";
    /// An operator discarded it, or its quarantine expired.
    pub const DISCARDED: &str = "discarded";
    /// It or its batch was cancelled.
    pub const SKIPPED: &str = "skipped";
    /// A newer message or tick replaced it.
    pub const SUPERSEDED: &str = "superseded";
    /// Every outcome.
    pub const OUTCOMES: &[&str] =
        &[Self::HANDLED, Self::DUPLICATE, Self::DISCARDED, Self::SKIPPED, Self::SUPERSEDED];
    /// How long outcomes are kept by default.
    pub const KEPT_FOR: Duration = Duration::from_secs(86_400);
}

/// The outcomes that a store finds through an index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum HistoryOf<'a> {
    /// All.
    All,
    /// Those of messages with this id.
    Id(&'a str),
    /// Those of messages with this key.
    Key(&'a str),
    /// Those of messages with exactly this topic.
    Topic(&'a str),
    /// Those of this subscriber.
    Subscriber(&'a str),
}
