//! The recorder, which runs a command and writes the events that it raises.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use sendoff_core::outbox::{BlockingTransaction, Transaction};
use sendoff_core::time::Clock;
use sendoff_core::{Error, Result};
use uuid::Uuid;

use super::Event;
use super::sink::{OutboxSink, Sink, SinkError};
use crate::json::SerializeError;

/// An event that a command raised. The recorder adds its id, source and time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Raised {
    /// `type`.
    pub kind: String,
    /// The entity that the event is about.
    pub subject: Option<String>,
    /// The media type of the data.
    pub data_content_type: Option<String>,
    /// The URI of the data's schema.
    pub data_schema: Option<String>,
    /// The data.
    pub data: Bytes,
    /// Extension attributes.
    pub extensions: BTreeMap<String, String>,
}

/// The events that a command has raised so far.
#[derive(Debug, Default)]
pub struct EventQueue {
    raised: Vec<Raised>,
    failure: Option<(String, SerializeError)>,
}

impl EventQueue {
    /// Raises an event with already encoded data. [`super::EventKind::raise`] does the encoding.
    pub fn push(&mut self, raised: Raised) {
        self.raised.push(raised);
    }

    /// Records an encoding failure. The first one becomes the command's error.
    pub(super) fn fail(&mut self, kind: &str, error: SerializeError) {
        self.failure.get_or_insert_with(|| (kind.to_owned(), error));
    }
}

/// Why a command failed. Its transaction has not committed.
#[derive(Debug)]
pub enum RecordError<C, E> {
    /// The command's own error.
    Command(C),
    /// An event's data cannot be represented in JSON.
    Raise {
        /// The event's type.
        kind: String,
        /// The serialization error.
        error: SerializeError,
    },
    /// The events could not be written.
    Sink(SinkError<E>),
    /// The commit failed.
    Commit(E),
}

impl<C: fmt::Display, E: fmt::Display> fmt::Display for RecordError<C, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Command(error) => error.fmt(f),
            Self::Raise { kind, error } => write!(f, "raising an event {kind}: {error}"),
            Self::Sink(error) => error.fmt(f),
            Self::Commit(error) => write!(f, "committing a command: {error}"),
        }
    }
}

impl<C, E> std::error::Error for RecordError<C, E>
where
    C: std::error::Error + 'static,
    E: std::error::Error + 'static,
{
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Command(error) => Some(error),
            Self::Raise { error, .. } => Some(error),
            Self::Sink(error) => Some(error),
            Self::Commit(error) => Some(error),
        }
    }
}

/// Runs commands, and writes the events that they raise in the commands' own transactions: an event
/// exists if and only if the state that it reports was committed.
///
/// Events are stamped when the command's body has ended: an id (UUID version 7), the service's
/// source, and one time for all of them. A command that raises nothing does not touch the sink.
///
/// ```
/// use sendoff_core::memory::MemoryStore;
/// use sendoff_core::store::OutboxAdmin;
/// use sendoff_formats::event::{EventKind, OutboxSink, Recorder};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let store = MemoryStore::new();
/// # store.migrate().await?;
/// let recorder = Recorder::new(OutboxSink::new(), "/shop")?;
/// let placed = EventKind::<u64>::define("orders.placed")?;
///
/// let order = recorder
///     .emit(store.begin(), async |_transaction, events| {
///         // The command's own statements come here, in the same transaction.
///         placed.raise(events, Some("customer-7"), &1042);
///         Ok::<_, std::convert::Infallible>(1042)
///     })
///     .await?;
/// assert_eq!(order, 1042);
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
pub struct Recorder<S = OutboxSink> {
    sink: S,
    source: String,
    clock: Clock,
    ids: fn() -> String,
}

fn new_id() -> String {
    Uuid::now_v7().to_string()
}

impl<S> Recorder<S> {
    /// Creates a recorder for the service `source`.
    ///
    /// # Errors
    /// [`sendoff_core::ErrorKind::Invalid`] for an empty source.
    pub fn new(sink: S, source: impl Into<String>) -> Result<Self> {
        let source = source.into();
        if source.is_empty() {
            return Err(Error::invalid("creating an event recorder", "the source is empty"));
        }
        Ok(Self { sink, source, clock: Clock::system(), ids: new_id })
    }

    /// Sets the clock.
    #[must_use]
    pub fn with_clock(mut self, clock: Clock) -> Self {
        self.clock = clock;
        self
    }

    /// Sets the id generator.
    #[must_use]
    pub fn with_ids(mut self, ids: fn() -> String) -> Self {
        self.ids = ids;
        self
    }

    /// Runs a command in the caller's transaction, writes its events, and commits. An error or a
    /// dropped future drops the transaction, which rolls it back.
    ///
    /// # Errors
    /// [`RecordError`] if the command, writing its events or the commit fails.
    pub async fn emit<D, T, R, C>(
        &self,
        mut transaction: T,
        body: impl AsyncFnOnce(&mut T, &mut EventQueue) -> std::result::Result<R, C>,
    ) -> std::result::Result<R, RecordError<C, T::Error>>
    where
        T: Transaction<D>,
        S: Sink<D, T>,
    {
        let answer = self.record(&mut transaction, body).await?;
        transaction.commit().await.map_err(RecordError::Commit)?;
        Ok(answer)
    }

    /// Like [`Recorder::emit`], but leaves the transaction open. After an error, the caller must
    /// roll it back.
    ///
    /// # Errors
    /// [`RecordError`] if the command or writing its events fails.
    pub async fn record<D, T, R, C>(
        &self,
        transaction: &mut T,
        body: impl AsyncFnOnce(&mut T, &mut EventQueue) -> std::result::Result<R, C>,
    ) -> std::result::Result<R, RecordError<C, T::Error>>
    where
        T: Transaction<D>,
        S: Sink<D, T>,
    {
        let mut queue = EventQueue::default();
        let answer = body(transaction, &mut queue).await.map_err(RecordError::Command)?;
        let events = self.stamp(queue)?;
        if !events.is_empty() {
            self.sink.write(transaction, &events).await.map_err(RecordError::Sink)?;
        }
        Ok(answer)
    }

    fn stamp<C, E>(&self, queue: EventQueue) -> std::result::Result<Vec<Event>, RecordError<C, E>> {
        if let Some((kind, error)) = queue.failure {
            return Err(RecordError::Raise { kind, error });
        }
        let now = self.clock.now();
        let stamped = queue.raised.into_iter().map(|raised| Event {
            id: (self.ids)(),
            source: self.source.clone(),
            kind: raised.kind,
            subject: raised.subject,
            data_content_type: raised.data_content_type,
            data_schema: raised.data_schema,
            time: Some(now),
            data: raised.data,
            extensions: raised.extensions,
        });
        Ok(stamped.collect())
    }
}

impl Recorder<OutboxSink> {
    /// Like [`Recorder::emit`], for blocking drivers such as rusqlite.
    ///
    /// # Errors
    /// [`RecordError`] if the command, writing its events or the commit fails.
    pub fn emit_blocking<D, T, R, C>(
        &self,
        transaction: T,
        body: impl FnOnce(&T, &mut EventQueue) -> std::result::Result<R, C>,
    ) -> std::result::Result<R, RecordError<C, T::Error>>
    where
        T: BlockingTransaction<D>,
    {
        let mut queue = EventQueue::default();
        let answer = body(&transaction, &mut queue).map_err(RecordError::Command)?;
        let events = self.stamp(queue)?;
        if !events.is_empty() {
            self.sink.write_blocking(&transaction, &events).map_err(RecordError::Sink)?;
        }
        transaction.commit().map_err(RecordError::Commit)?;
        Ok(answer)
    }
}
