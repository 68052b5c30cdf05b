//! A row of the memory store. As in a database, it is stored encoded and decoded on each fetch.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::error::{Error, ErrorKind, Result};
use crate::lane::Lane;
use crate::message::{Headers, Limits, Message, StoredMessage};
use crate::store::delivery::BatchMember;
use crate::store::{Content, FailedAttempt, Place};
use crate::time::Timestamp;

/// The columns of a plain INSERT, as written by a program that does not use this library.
///
/// The store enforces the size limits on names, as a database's constraints do. Headers and topic
/// are not otherwise validated; a fetch reports a row that does not decode.
#[derive(Clone, Default)]
pub struct PlainRow {
    /// The id, unique together with the source.
    pub id: String,
    /// The source.
    pub source: String,
    /// The topic.
    pub topic: String,
    /// The key.
    pub key: Option<String>,
    /// The headers, as JSON text.
    pub headers: String,
    /// The body.
    pub body: Bytes,
    /// The due time, stored in whole microseconds.
    pub due_at: Option<Timestamp>,
}

impl std::fmt::Debug for PlainRow {
    /// Omits the body and headers, which must not be logged.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PlainRow")
            .field("source", &self.source)
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

impl PlainRow {
    pub(super) fn of(message: &Message) -> Self {
        Self {
            id: message.id().to_owned(),
            source: message.source().to_owned(),
            topic: message.topic().to_owned(),
            key: message.key().map(str::to_owned),
            headers: message.headers().to_json(),
            body: message.body().clone(),
            due_at: message.due_at(),
        }
    }

    /// Mirrors the databases' CHECK constraints.
    pub(super) fn check(&self) -> Result<()> {
        let names = [("id", &self.id), ("source", &self.source), ("topic", &self.topic)];
        for (what, name) in names {
            if name.is_empty() || name.len() > Limits::NAME_BYTES_MAX {
                return Err(refused(format!("the {what} has {} bytes", name.len())));
            }
        }
        match &self.key {
            Some(key) if key.len() > Limits::KEY_BYTES_MAX => {
                Err(refused(format!("the key has {} bytes", key.len())))
            }
            _ => Ok(()),
        }
    }
}

fn refused(detail: String) -> Error {
    Error::new(ErrorKind::Invalid, "writing a message").detail(detail)
}

/// A row of the outbox.
#[derive(Clone)]
pub(super) struct Stored {
    pub(super) seq: i64,
    pub(super) lane: Lane,
    pub(super) plain: PlainRow,
    pub(super) created_at: Timestamp,
    pub(super) retry_at: Option<Timestamp>,
    pub(super) attempts: u32,
    pub(super) last_error: Option<String>,
    /// Newest first.
    pub(super) failures: Vec<FailedAttempt>,
    pub(super) last_response: Option<String>,
    pub(super) held: bool,
    /// Whether later rows with its key wait for it after it has failed.
    pub(super) holds: bool,
    /// Why it is parked. A parked row's retry time is the maximum timestamp.
    pub(super) parked: Option<Arc<str>>,
    pub(super) quarantine: Option<Quarantine>,
}

/// When and why a row was quarantined.
#[derive(Clone, Copy)]
pub(super) struct Quarantine {
    pub(super) at: Timestamp,
    pub(super) reason: &'static str,
}

/// The index that a row belongs to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RowIndex {
    /// Fetched in seq order.
    Ready,
    /// Fetched once this time is reached.
    Waiting(Timestamp),
    /// Not fetched until it is released.
    Held,
    /// Not fetched until it is resumed.
    Parked,
    /// Not fetched until it is requeued.
    Quarantined,
}

impl Stored {
    pub(super) fn new(seq: i64, lane: Lane, plain: PlainRow, created_at: Timestamp) -> Self {
        Self {
            seq,
            lane,
            plain,
            created_at,
            retry_at: None,
            attempts: 0,
            last_error: None,
            failures: Vec::new(),
            last_response: None,
            held: false,
            holds: true,
            parked: None,
            quarantine: None,
        }
    }

    pub(super) fn member(&self) -> Option<BatchMember> {
        BatchMember::of(&self.plain.source, &self.plain.id, self.plain.headers.as_bytes())
    }

    pub(super) fn key(&self) -> Option<&str> {
        self.plain.key.as_deref()
    }

    pub(super) fn index(&self) -> RowIndex {
        if self.quarantine.is_some() {
            return RowIndex::Quarantined;
        }
        if self.held {
            return RowIndex::Held;
        }
        if self.parked.is_some() {
            return RowIndex::Parked;
        }
        match self.retry_at.or(self.plain.due_at) {
            Some(at) => RowIndex::Waiting(at),
            None => RowIndex::Ready,
        }
    }

    /// Whether later rows of its key wait for this one.
    pub(super) fn blocks(&self) -> bool {
        self.holds && (self.retry_at.is_some() || self.quarantine.is_some())
    }

    pub(super) fn place(&self, now: Timestamp) -> Place {
        match self.index() {
            RowIndex::Quarantined => Place::Quarantined,
            RowIndex::Held => Place::Held,
            RowIndex::Parked => Place::Postponed,
            RowIndex::Waiting(_) if self.retry_at.is_some() => Place::Retrying,
            RowIndex::Waiting(at) if at > now => Place::DueLater,
            RowIndex::Waiting(_) | RowIndex::Ready => Place::Ready,
        }
    }

    /// Returns when the row became or will become due.
    pub(super) fn due_since(&self) -> Timestamp {
        self.plain.due_at.map_or(self.created_at, |due_at| due_at.max(self.created_at))
    }

    /// When a message that was delayed was sent.
    pub(super) fn delayed_since(&self) -> Option<Timestamp> {
        (self.due_since() > self.created_at).then_some(self.created_at)
    }

    pub(super) fn due_for(&self, now: Timestamp) -> Duration {
        Duration::try_from(now.duration_since(self.due_since())).unwrap_or(Duration::ZERO)
    }

    /// Returns the size that counts toward a fetch's byte limit.
    pub(super) fn size_bytes(&self) -> usize {
        self.plain.body.len() + self.plain.headers.len()
    }

    pub(super) fn decode(&self) -> Content {
        let read = || -> Result<Message> {
            let plain = &self.plain;
            let headers = Headers::from_json(plain.headers.as_bytes())?;
            Message::restore(StoredMessage {
                id: &plain.id,
                source: &plain.source,
                topic: &plain.topic,
                key: plain.key.as_deref(),
                headers,
                body: plain.body.clone(),
                due_at: plain.due_at,
            })
        };
        match read() {
            Ok(message) => Content::Message(Arc::new(message)),
            Err(error) => Content::Undecodable(error.to_string()),
        }
    }
}
