//! Operator views of messages and relays, read at a bounded cost.

use std::fmt;
use std::str::FromStr;

use serde::Serialize;

use crate::error::Error;
use crate::time::Timestamp;

/// The status of one message.
#[derive(Debug, Clone, Serialize)]
pub struct MessageStatus {
    /// Its id.
    pub id: String,
    /// Its source.
    pub source: String,
    /// Its state.
    pub place: Place,
    /// Its topic; empty if only its source and id remain.
    pub topic: String,
    /// Its key.
    pub key: Option<String>,
    /// Its position.
    pub seq: Option<i64>,
    /// Its lane.
    pub lane: Option<u16>,
    /// The body's size.
    pub body_bytes: Option<u64>,
    /// When it was sent, by the database's clock.
    pub sent_at: Option<Timestamp>,
    /// When it is due.
    pub due_at: Option<Timestamp>,
    /// When it will be retried.
    pub retry_at: Option<Timestamp>,
    /// Failed attempts so far.
    pub attempts: u32,
    /// The last error.
    pub last_error: Option<String>,
    /// The relay that leases its lane.
    pub owner: Option<String>,
    /// The id of the message that it is held behind.
    pub held_behind: Option<String>,
}

impl MessageStatus {
    /// Creates a status with only the id, source and state set.
    #[must_use]
    pub fn new(id: String, source: String, place: Place) -> Self {
        Self {
            id,
            source,
            place,
            topic: String::new(),
            key: None,
            seq: None,
            lane: None,
            body_bytes: None,
            sent_at: None,
            due_at: None,
            retry_at: None,
            attempts: 0,
            last_error: None,
            owner: None,
            held_behind: None,
        }
    }
}

/// The state of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Place {
    /// Committed, and visible to the next fetch.
    Ready,
    /// Not due yet.
    DueLater,
    /// It failed and will be retried.
    Retrying,
    /// Parked until its target accepts messages again, or about to resume because its pause ended.
    Postponed,
    /// It is paused.
    Paused,
    /// Held behind an earlier message of its key.
    Held,
    /// In quarantine.
    Quarantined,
    /// Published or discarded. Only its source and id remain, until the horizon passes.
    Gone,
}

impl Place {
    /// The states of a message in the outbox, in the order in which views list them.
    pub const UNPUBLISHED: [Self; 7] = [
        Self::Ready,
        Self::DueLater,
        Self::Retrying,
        Self::Held,
        Self::Postponed,
        Self::Paused,
        Self::Quarantined,
    ];

    /// The stable name used in JSON and metrics.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ready => "ready",
            Self::DueLater => "due_later",
            Self::Retrying => "retrying",
            Self::Postponed => "postponed",
            Self::Paused => "paused",
            Self::Held => "held",
            Self::Quarantined => "quarantined",
            Self::Gone => "gone",
        }
    }

    /// The name shown to people. It differs from [`Self::as_str`] only for `delayed`.
    #[must_use]
    pub fn name(self) -> &'static str {
        if self == Self::DueLater { "delayed" } else { self.as_str() }
    }

    /// One sentence that explains the state.
    #[must_use]
    pub fn meaning(self) -> &'static str {
        match self {
            Self::Ready => "Due, and waiting for a worker or relay, or for its target.",
            Self::DueLater => "Its sender set a due time that has not come yet.",
            Self::Retrying => "An attempt failed, and it will be tried again.",
            Self::Postponed => "Its target is down or busy, or its pause has just ended.",
            Self::Paused => "An operator paused its topic, key or target.",
            Self::Held => "Waiting behind another message with the same key.",
            Self::Quarantined => "It stays until an operator retries or discards it.",
            Self::Gone => "Published or discarded.",
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl FromStr for Place {
    type Err = Error;

    /// Parses either name of a state in [`Place::UNPUBLISHED`].
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`] for any other text.
    fn from_str(text: &str) -> Result<Self, Error> {
        let is_named = |state: &Self| text == state.as_str() || text == state.name();
        Self::UNPUBLISHED.into_iter().find(is_named).ok_or_else(|| {
            Error::invalid("parsing a state", "there is no such state")
                .subject(format!("`{text}`"))
                .advice(format!("use one of {}", Self::UNPUBLISHED.map(Self::name).join(", ")))
        })
    }
}

/// A message in a [`super::MessagePage`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ListedMessage {
    /// Its status.
    pub status: MessageStatus,
    /// Why it is quarantined.
    pub reason: Option<String>,
    /// If it blocks its key, the messages held behind it, up to [`Self::HELD_MAX`].
    pub held: u64,
    /// The name of the task that a delivery runs, if its sender named one.
    pub task: Option<String>,
}

impl ListedMessage {
    /// Where counting held messages stops.
    pub const HELD_MAX: u32 = 1_000;

    /// Creates an entry, capping `held`.
    #[must_use]
    pub fn new(status: MessageStatus, reason: Option<String>, held: u64) -> Self {
        Self { status, reason, held: held.min(Self::HELD_MAX.into()), task: None }
    }
}

/// The messages quarantined for one reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct QuarantineGroup {
    /// The reason.
    pub reason: String,
    /// The number of quarantined messages.
    pub messages: u64,
    /// The number of messages held behind them.
    pub held: u64,
    /// The seq of the oldest, where a scan for this reason can start.
    pub first_seq: i64,
}

impl QuarantineGroup {
    /// Creates a group.
    #[must_use]
    pub fn new(reason: String, messages: u64, held: u64, first_seq: i64) -> Self {
        Self { reason, messages, held, first_seq }
    }
}

/// The result of [`super::OutboxAdmin::activity`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Activity {
    /// Messages published by all relays, if the store counts them.
    pub published: Option<u64>,
    /// At most 1,000 live lane relays, by id, if the store lists them.
    pub relays: Option<Vec<LiveRelay>>,
}

impl Activity {
    /// The activity of a store that knows both.
    #[must_use]
    pub fn new(published: u64, relays: Vec<LiveRelay>) -> Self {
        Self { published: Some(published), relays: Some(relays) }
    }
}

/// A relay whose heartbeat has not expired. Stores set the optional fields that they record.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct LiveRelay {
    /// Its id.
    pub id: String,
    /// The lanes it leases.
    pub lanes: u64,
    /// When it started.
    pub started_at: Option<Timestamp>,
    /// Its version of Sendoff.
    pub version: Option<String>,
    /// Where it publishes, without credentials.
    pub target: Option<String>,
}

impl LiveRelay {
    /// A relay without the optional fields.
    #[must_use]
    pub fn new(id: String, lanes: u64) -> Self {
        Self { id, lanes, ..Self::default() }
    }
}
