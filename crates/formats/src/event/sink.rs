//! Sinks, which write a command's events in its transaction.

use std::fmt;
use std::future::Future;

use sendoff_core::message::Limits;
use sendoff_core::outbox::{BlockingTransaction, Outbox, Transaction};
use sendoff_core::{Headers, Message};

use super::{Event, EventError, binary};

/// Writes events in the caller's transaction. `D` is the driver's marker type, which is inferred.
pub trait Sink<D, T: Transaction<D>>: Sync {
    /// Writes all events in order, or none. An invalid one fails before anything is written.
    ///
    /// # Errors
    /// [`SinkError`] if an event is invalid or the database fails.
    fn write(
        &self,
        transaction: &mut T,
        events: &[Event],
    ) -> impl Future<Output = Result<(), SinkError<T::Error>>> + Send;
}

/// Why events were not written.
#[derive(Debug)]
pub enum SinkError<E> {
    /// An event is invalid. Nothing was written.
    Event(EventError),
    /// An event exceeds a message limit, such as name length or size. Nothing was written.
    Message(sendoff_core::Error),
    /// A database error, such as a unique violation if the source and id were already used.
    Store(E),
}

impl<E: fmt::Display> fmt::Display for SinkError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Event(error) => error.fmt(f),
            Self::Message(error) => error.fmt(f),
            Self::Store(error) => write!(f, "writing the events of a command: {error}"),
        }
    }
}

impl<E: std::error::Error + 'static> std::error::Error for SinkError<E> {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Event(error) => Some(error),
            Self::Message(error) => Some(error),
            Self::Store(error) => Some(error),
        }
    }
}

/// A sink that writes to Sendoff's outbox.
///
/// Each event becomes a binary-mode message with the same id and source. Its type is the topic, its
/// attributes are the headers, and its data is the body. Its subject is the key, so that events
/// about one entity stay in order.
#[derive(Debug, Clone, Default)]
#[doc(alias = "Sink")]
pub struct OutboxSink {
    limits: Limits,
}

impl OutboxSink {
    /// Creates a sink with the default limits.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the message limits.
    #[must_use]
    pub fn with_limits(mut self, limits: Limits) -> Self {
        self.limits = limits;
        self
    }

    /// Converts an event to a message.
    ///
    /// # Errors
    /// [`SinkError::Event`] if the event is invalid, or [`SinkError::Message`] if the message is.
    pub fn message<E>(&self, event: &Event) -> Result<Message, SinkError<E>> {
        let (headers, body) = binary::encode(event).map_err(SinkError::Event)?;
        let headers: Headers = headers
            .into_iter()
            .filter_map(|(name, values)| Some((name, values.into_iter().next()?)))
            .collect();
        let mut message = Message::builder(event.source.as_str(), event.kind.as_str())
            .id(event.id.as_str())
            .headers(headers)
            .body(body)
            .limits(self.limits);
        if let Some(subject) = event.subject.as_deref().filter(|subject| !subject.is_empty()) {
            message = message.key(subject);
        }
        message.build().map_err(SinkError::Message)
    }

    fn messages<E>(&self, events: &[Event]) -> Result<Vec<Message>, SinkError<E>> {
        events.iter().map(|event| self.message(event)).collect()
    }

    /// Like [`Sink::write`], for blocking drivers such as rusqlite.
    ///
    /// # Errors
    /// [`SinkError`] if an event is invalid or the database fails.
    pub fn write_blocking<D, T: BlockingTransaction<D>>(
        &self,
        transaction: &T,
        events: &[Event],
    ) -> Result<(), SinkError<T::Error>> {
        let messages = self.messages(events)?;
        // Each message has its own source, so the outbox's name is unused.
        Outbox::new("").send_all_blocking(transaction, &messages).map_err(SinkError::Store)
    }
}

impl<D, T: Transaction<D>> Sink<D, T> for OutboxSink {
    async fn write(
        &self,
        transaction: &mut T,
        events: &[Event],
    ) -> Result<(), SinkError<T::Error>> {
        let messages = self.messages(events)?;
        transaction.append(&messages).await.map_err(SinkError::Store)
    }
}
