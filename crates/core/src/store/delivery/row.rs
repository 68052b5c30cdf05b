//! A stored delivery, and how deliveries are listed and counted.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;

use super::batch::Membership;
use super::give_up::GiveUp;
use super::member::{BATCH_HEADER, BatchMember};
use super::prefixed;

use crate::error::{Error, ErrorKind, Result};
use crate::message::{Headers, Message, StoredMessage, split_subscriber};
use crate::schedule::Tick;
use crate::store::attempt::FailedAttempt;
use crate::time::{Timestamp, between};

/// What last happened to a delivery. A claim does not change it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum DeliveryState {
    /// The delivery is new, or was requeued.
    #[default]
    Waiting,
    /// Its last attempt failed, or its handler asked for a later one.
    Retrying,
    /// It was set aside, for a pause or for another version of its subscriber.
    Parked,
    /// It stays until an operator retries or discards it.
    Quarantined,
}

impl DeliveryState {
    /// Every state.
    pub const ALL: &[Self] = &[Self::Waiting, Self::Retrying, Self::Parked, Self::Quarantined];

    /// The stored form.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Retrying => "retrying",
            Self::Parked => "parked",
            Self::Quarantined => "quarantined",
        }
    }

    /// Parses the stored form. A later version's state reads as waiting.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        Self::ALL.iter().copied().find(|state| state.as_str() == text).unwrap_or_default()
    }
}

/// A message's names, which may be invalid. Start from the default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MessageNames {
    /// The id.
    pub id: String,
    /// The source.
    pub source: String,
    /// The topic.
    pub topic: String,
    /// The key.
    pub key: Option<String>,
}

impl From<&Message> for MessageNames {
    fn from(message: &Message) -> Self {
        let [id, source, topic] = [message.id(), message.source(), message.topic()].map(Into::into);
        Self { id, source, topic, key: message.key().map(Into::into) }
    }
}

impl MessageNames {
    /// If the message is a copy that 0.1.3 made, returns its subscriber and the length of its prefix.
    pub(crate) fn copy_for(&self) -> Option<(&str, usize)> {
        let (subscriber, topic) = split_subscriber(&self.topic)?;
        let prefix = self.topic.strip_suffix(topic)?;
        // A subscriber's name has at most 64 ASCII characters.
        let is_copy = subscriber.is_ascii()
            && subscriber.len() <= 64
            && self.key.iter().chain([&self.source]).all(|name| name.starts_with(prefix));
        is_copy.then_some((subscriber, prefix.len()))
    }
}

/// What a delivery has taken over from those that it superseded. Start from the default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Inherited {
    /// Their failed attempts, which lengthen its backoff but do not count as its own.
    pub failures: u32,
    /// When the oldest of them was sent.
    pub since: Option<Timestamp>,
}

/// A stored delivery. Start from the default.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct DeliveryRow {
    /// Its position among deliveries.
    pub seq: i64,
    /// Its subscriber.
    pub subscriber: String,
    /// Its queue.
    pub queue: String,
    /// Its line. It has none without a key, or once later deliveries may overtake it.
    pub line: Option<i64>,
    /// Its state.
    pub state: DeliveryState,
    /// The earliest time of its next claim. A past time is set to the present when the delivery becomes ready.
    pub run_at: Timestamp,
    /// The token of the exchange that claimed it.
    pub claim: Option<i64>,
    /// The worker that claimed it, unless that worker is dead.
    pub worker: Option<String>,
    /// Failed attempts.
    pub attempts: u32,
    /// How often its handler lost the connection while the database was up.
    pub disconnects: u32,
    /// How strongly it is suspected of killing its process.
    pub suspicion: u32,
    /// Its latest failures, newest first.
    pub failures: Vec<FailedAttempt>,
    /// The stack trace of the latest failure.
    pub stack: Option<String>,
    /// In a list with content, the whole text of that failure. Treat it like the body.
    pub error_detail: Option<String>,
    /// When it was quarantined.
    pub quarantined_at: Option<Timestamp>,
    /// Why it was quarantined.
    pub reason: Option<String>,
    /// Set in a give-up delivery.
    pub give_up: Option<GiveUp>,
    /// Set if the message has a batch's header, except in a give-up delivery. In an exchange, the barrier
    /// must also list the message.
    pub member: Option<Box<BatchMember>>,
    /// When the message was sent or, if that is later, due.
    pub sent_at: Timestamp,
    /// The message's own names.
    pub names: MessageNames,
    /// The size of the whole body.
    pub body_bytes: u64,
    /// The headers, as stored.
    pub headers: Vec<u8>,
    /// The body.
    pub body: Bytes,
    /// How many waiting deliveries are behind it. In an exchange, 1 if any delivery is.
    pub behind: u64,
    /// In a list, the seq, id and state of the first delivery in its line, if that is another one.
    /// A list of any state but waiting has this field only with [`DeliveryFilter::behind_max`].
    pub ahead: Option<(i64, String, DeliveryState)>,
    /// In an exchange, or for a timed-out claim in a heartbeat, whether the subscriber's inbox has the message.
    pub is_applied: bool,
    /// In an exchange, whether that record is certain to come from another message with the same source and id.
    pub is_repeat: bool,
    /// In an exchange or a list, how long it and those that it superseded have waited, unless the clock was set back.
    pub age: Option<Duration>,
    /// In an exchange, whether its batch is cancelled, or one that its batch is nested in.
    pub is_cancelled: bool,
    /// In an exchange or a heartbeat, whether the application has aborted its message.
    #[doc(hidden)]
    pub is_aborted: bool,
    /// When the message was sent, if that was before [`Self::sent_at`].
    #[doc(hidden)]
    pub created_at: Option<Timestamp>,
    /// What it has taken over from the deliveries that it superseded.
    #[doc(hidden)]
    pub inherited: Inherited,
    /// The seq that it had at first, if it has rejoined its line since.
    #[doc(hidden)]
    pub first_seq: Option<i64>,
    /// A newer delivery of its key went ahead while it was quarantined.
    #[doc(hidden)]
    pub is_overtaken: bool,
    /// Its message waited in the outbox before the subscriber took its topic, so a newer one may have run already.
    #[doc(hidden)]
    pub is_belated: bool,
    /// Its handler has timed out and not returned. The claim still blocks the key, but allows no commit.
    #[doc(hidden)]
    pub has_timed_out: bool,
    /// The seq that its message had in the outbox.
    #[doc(hidden)]
    pub message_seq: i64,
    /// Its [group](super::group_name), once a worker has given it one.
    #[doc(hidden)]
    pub group: Option<String>,
    /// The first column that could not be decoded. Such a delivery can be listed and discarded, but not run.
    #[doc(hidden)]
    pub invalid_column: Option<&'static str>,
    /// In an exchange, whether the barrier that its header names lists it.
    pub(crate) membership: Membership,
    /// In the memory store, whether an operator retried its message or ran it again. It then supersedes no other.
    pub(crate) is_rerun: bool,
    /// In the memory store, the time of its latest claim.
    pub(crate) claimed_at: Option<Timestamp>,
    /// In the memory store, the time of the latest claim that led to a failure.
    pub(crate) started_at: Option<Timestamp>,
}

impl DeliveryRow {
    /// How far the clock may have been set back between a send and its handler. Once a delivery has had a turn, an
    /// inbox record can be its own even if that record seems this much older than the message.
    #[doc(hidden)]
    pub const CLOCK_ERROR: Duration = Duration::from_secs(3_600);

    /// The subscriber as its application names it, also for a give-up delivery.
    pub(crate) fn owner(&self) -> &str {
        GiveUp::owner(&self.subscriber)
    }

    /// Its place in the order in which the deliveries were made.
    pub(crate) fn original_seq(&self) -> i64 {
        self.first_seq.unwrap_or(self.seq)
    }

    /// The failed attempts that decide its backoff.
    pub(crate) fn failures_in_a_row(&self) -> u32 {
        self.attempts.saturating_add(self.inherited.failures)
    }

    /// Whether a timeout has used its last attempt, and only the quarantine is still to be stored.
    pub(crate) fn awaits_quarantine(&self) -> bool {
        self.state != DeliveryState::Quarantined
            && self.attempts > 0
            && self.failures.first().is_some_and(|latest| latest.is_last_timeout)
    }

    /// The start of the age that alerts use.
    pub(crate) fn waiting_since(&self) -> Timestamp {
        self.inherited.since.unwrap_or(self.sent_at)
    }

    /// How long it had been quarantined when it was read, by the database's clock.
    pub(crate) fn quarantined_for(&self) -> Option<Duration> {
        self.age?.checked_sub(between(self.waiting_since(), self.quarantined_at?))
    }

    pub(crate) fn is_tick(&self) -> bool {
        self.names.topic == Tick::TOPIC && self.give_up.is_none()
    }

    /// Decodes the message.
    ///
    /// # Errors
    /// If another program stored an invalid message.
    pub fn message(&self) -> Result<Message> {
        if let Some(column) = self.invalid_column {
            return Err(Error::new(ErrorKind::Corrupt, "decoding a delivery")
                .detail(format!("its column {column} has an invalid value")));
        }

        let MessageNames { id, source, topic, key } = &self.names;
        let headers = match Headers::from_json(&self.headers) {
            // The give-up handler must run even if invalid headers caused the quarantine.
            Err(_) if self.give_up.is_some() => Headers::new(),
            // Handlers, and the messages that they forward, must not take this message for a member.
            Ok(all) if self.membership == Membership::Unlisted => {
                all.iter().filter(|(name, _)| *name != BATCH_HEADER).collect()
            }
            headers => headers?,
        };
        let (key, body) = (key.as_deref(), self.body.clone());
        let message = Message::restore(StoredMessage {
            id,
            source,
            topic,
            key,
            headers,
            body,
            due_at: None,
        })?;
        Ok(prefixed::original(self.owner(), &message).unwrap_or(message))
    }
}

impl fmt::Debug for DeliveryRow {
    /// Omits the content, which must not be logged.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DeliveryRow")
            .field("seq", &self.seq)
            .field("queue", &self.queue)
            .field("id", &self.names.id)
            .field("state", &self.state)
            .field("worker", &self.worker)
            .finish_non_exhaustive()
    }
}

/// Selects deliveries for [`super::DeliveryStore::list`].
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct DeliveryFilter {
    /// Only these, unless the list is empty.
    pub seqs: Vec<i64>,
    /// Only those of messages with this id.
    pub id: Option<String>,
    /// Only those of messages with this key.
    pub key: Option<String>,
    /// Only this subscriber's, including its give-up deliveries.
    pub subscriber: Option<String>,
    /// Only those in this state.
    pub state: Option<DeliveryState>,
    /// Only deliveries that a worker has claimed.
    pub is_claimed: bool,
    /// Start after this seq.
    pub after: i64,
    /// The page size.
    pub rows_max: u32,
    /// How much of the headers and of the body to read.
    pub content_bytes: u32,
    /// How far to count [`DeliveryRow::behind`], for those that are first in line and not just waiting.
    pub behind_max: u32,
}

impl DeliveryFilter {
    /// The first deliveries, without their content.
    #[must_use]
    pub fn first(rows_max: u32) -> Self {
        Self { rows_max, ..Self::default() }
    }
}

/// The deliveries with one state, queue and reason. Start from the default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeliveryCount {
    /// Their state.
    pub state: DeliveryState,
    /// Their queue.
    pub queue: String,
    /// Why they are quarantined.
    pub reason: Option<String>,
    /// How many there are.
    pub deliveries: u64,
    /// How many of them are ready.
    pub ready: u64,
    /// How many waiting deliveries are behind them, unless they are just waiting themselves.
    pub behind: u64,
    /// The age of the oldest one that is ready or retrying. A wait that its handler asked for
    /// does not count.
    pub oldest: Option<Duration>,
    /// The lowest seq.
    pub first_seq: i64,
}
