//! Interprets the rows of outboxes that store names as bytes and times as microseconds.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sendoff_core::message::{Headers, StoredMessage};
use sendoff_core::store::{Content, Place};
use sendoff_core::time::Timestamp;
use sendoff_core::{Error, ErrorKind, Message, Result};

/// A message's columns, as any program may have written them.
pub(crate) struct RawMessage<'a> {
    pub(crate) id: &'a [u8],
    pub(crate) source: &'a [u8],
    pub(crate) topic: &'a [u8],
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) headers: Option<&'a [u8]>,
    pub(crate) body: Bytes,
    pub(crate) due_at: Option<i64>,
}

impl RawMessage<'_> {
    pub(crate) fn decode(self) -> Content {
        match self.restore() {
            Ok(message) => Content::Message(Arc::new(message)),
            Err(error) => Content::Undecodable(error.to_string()),
        }
    }

    fn restore(self) -> Result<Message> {
        let corrupt =
            |detail: String| Error::new(ErrorKind::Corrupt, "decoding a message").detail(detail);
        let text = |bytes, what| {
            str::from_utf8(bytes).map_err(|_| corrupt(format!("the {what} is not UTF-8")))
        };
        let due_at = self.due_at.map(Timestamp::from_microsecond).transpose();
        Message::restore(StoredMessage {
            id: text(self.id, "id")?,
            source: text(self.source, "source")?,
            topic: text(self.topic, "topic")?,
            key: self.key.map(|key| text(key, "key")).transpose()?,
            headers: self.headers.map(Headers::from_json).transpose()?.unwrap_or_default(),
            body: self.body,
            due_at: due_at.map_err(|_| corrupt("the due time is out of range".to_owned()))?,
        })
    }
}

/// What decides the [`Place`] of a row that is still in the outbox.
pub(crate) struct Flags {
    pub(crate) is_quarantined: bool,
    pub(crate) is_held: bool,
    /// If the row is parked, whether that is for an active pause.
    pub(crate) is_paused: Option<bool>,
    pub(crate) has_retry_time: bool,
    /// It has a failed attempt or an error. A row that was only parked resumes with a retry time too.
    pub(crate) has_failed: bool,
    pub(crate) is_due_later: bool,
}

impl Flags {
    pub(crate) fn place(&self) -> Place {
        match self {
            Self { is_quarantined: true, .. } => Place::Quarantined,
            Self { is_held: true, .. } => Place::Held,
            Self { is_paused: Some(true), .. } => Place::Paused,
            Self { is_paused: Some(false), .. } => Place::Postponed,
            Self { has_retry_time: true, has_failed: true, .. } => Place::Retrying,
            Self { has_retry_time: true, .. } => Place::Ready,
            Self { is_due_later: true, .. } => Place::DueLater,
            _ => Place::Ready,
        }
    }
}

/// The time from `since` to `now`, or zero if that is negative.
pub(crate) fn age(now: i64, since: i64) -> Duration {
    Duration::from_micros(u64::try_from(now.saturating_sub(since)).unwrap_or(0))
}

/// Adds a duration to a time in microseconds, saturating.
#[cfg(feature = "sqlite")]
pub(crate) fn later(now: i64, by: Duration) -> i64 {
    now.saturating_add(super::time::micros(by))
}

/// Returns a row if the outbox has subscribers. Those whose copies are not converted yet count too.
pub(crate) const ANY_SUBSCRIBER: &str = "SELECT 1 FROM sendoff_outbox_subscriber WHERE name NOT LIKE '%.%'
    UNION ALL SELECT 1 FROM sendoff_item WHERE tenant = '$sendoff.subscribers' AND expires_at IS NULL AND value LIKE '%}' LIMIT 1";
