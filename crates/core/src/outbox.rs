//! The transactional outbox: writes messages in the caller's database transaction.

mod trace;

use std::future::Future;
use std::sync::Arc;

use tokio::sync::Notify;

use self::trace::SendSpan;
use crate::message::{Limits, Message, MessageBuilder};
use crate::store::OutboxAdmin;

/// Sends messages on behalf of one source (a service).
///
/// It holds no connection, so create one per service and share it. A send adds one statement to
/// your transaction. The message is published only if that transaction commits; rolling back to a
/// savepoint discards it too.
#[derive(Debug, Clone)]
pub struct Outbox {
    source: String,
    limits: Limits,
}

impl Outbox {
    /// An outbox for the service `source`, with the default [`Limits`].
    pub fn new(source: impl Into<String>) -> Self {
        Self { source: source.into(), limits: Limits::default() }
    }

    /// Replaces the size limits.
    #[must_use]
    pub fn with_limits(mut self, limits: Limits) -> Self {
        self.limits = limits;
        self
    }

    /// Returns a builder for a message to `topic`.
    ///
    /// With the `opentelemetry` feature, `build` records the current span in the `traceparent` and
    /// `tracestate` headers, unless `traceparent` is already set.
    pub fn message(&self, topic: impl Into<String>) -> MessageBuilder {
        Message::builder(self.source.clone(), topic).limits(self.limits).traced()
    }

    /// Writes a message into the caller's transaction.
    ///
    /// # Errors
    /// The driver's error. Sending the same source and id twice is a unique violation.
    pub async fn send<D, T: Transaction<D>>(
        &self,
        transaction: &mut T,
        message: &Message,
    ) -> Result<(), T::Error> {
        self.send_all(transaction, std::slice::from_ref(message)).await
    }

    /// Writes messages into the caller's transaction, in this order, with one statement.
    ///
    /// # Errors
    /// The driver's error. Sending the same source and id twice is a unique violation.
    pub async fn send_all<D, T: Transaction<D>>(
        &self,
        transaction: &mut T,
        messages: &[Message],
    ) -> Result<(), T::Error> {
        let span = SendSpan::begin(messages);
        span.end(transaction.append(messages).await)
    }

    /// Sends a message in a transaction of its own, for code that has none. Pass `&*store.admin()`.
    ///
    /// The message is sent even if the caller's other writes are rolled back.
    ///
    /// # Errors
    /// Database errors. Sending the same source and id twice is [`crate::ErrorKind::Duplicate`].
    pub async fn send_in_own_transaction(
        &self,
        store: &dyn OutboxAdmin,
        message: &Message,
    ) -> crate::Result<()> {
        let messages = std::slice::from_ref(message);
        let span = SendSpan::begin(messages);
        span.end(store.send_all(messages).await)
    }

    /// [`Outbox::send`] for blocking drivers such as rusqlite.
    ///
    /// # Errors
    /// The driver's error. Sending the same source and id twice is a unique violation.
    pub fn send_blocking<D, T: BlockingTransaction<D>>(
        &self,
        transaction: &T,
        message: &Message,
    ) -> Result<(), T::Error> {
        self.send_all_blocking(transaction, std::slice::from_ref(message))
    }

    /// [`Outbox::send_all`] for blocking drivers such as rusqlite.
    ///
    /// # Errors
    /// The driver's error. Sending the same source and id twice is a unique violation.
    pub fn send_all_blocking<D, T: BlockingTransaction<D>>(
        &self,
        transaction: &T,
        messages: &[Message],
    ) -> Result<(), T::Error> {
        let span = SendSpan::begin(messages);
        span.end(transaction.append(messages))
    }

    /// Cancels a delayed message of this source if the caller's transaction commits.
    ///
    /// Returns `false` if there is no such message, or if it is due and may already be in flight.
    /// Its id stays reserved, as after a publish.
    ///
    /// # Errors
    /// The driver's error.
    pub async fn cancel<D, T: Cancel<D>>(
        &self,
        transaction: &mut T,
        id: &str,
    ) -> Result<bool, T::Error> {
        transaction.cancel_delayed(&self.source, id).await
    }

    /// [`Outbox::cancel`] for blocking drivers such as rusqlite.
    ///
    /// # Errors
    /// The driver's error.
    pub fn cancel_blocking<D, T: BlockingCancel<D>>(
        &self,
        transaction: &T,
        id: &str,
    ) -> Result<bool, T::Error> {
        transaction.cancel_delayed(&self.source, id)
    }

    /// Like [`Outbox::cancel`], and also for a message that is due or running.
    ///
    /// Each subscriber skips the message, and its key goes on. A running handler gets its
    /// [signal](crate::worker::Delivery::aborted), and still commits if it succeeds.
    /// [`message_details`](crate::worker::message_details) says which happened.
    ///
    /// Returns `false` if the message is unknown or has ended, or if it is due and only a relay's target takes it.
    ///
    /// # Errors
    /// The driver's error. On PostgreSQL this needs the canceller role.
    pub async fn abort<D, T: Abort<D>>(
        &self,
        transaction: &mut T,
        id: &str,
    ) -> Result<bool, T::Error> {
        transaction.abort_message(&self.source, id).await
    }

    /// [`Outbox::abort`] for blocking drivers such as rusqlite.
    ///
    /// # Errors
    /// The driver's error.
    pub fn abort_blocking<D, T: BlockingAbort<D>>(
        &self,
        transaction: &T,
        id: &str,
    ) -> Result<bool, T::Error> {
        transaction.abort_message(&self.source, id)
    }
}

/// A driver's transaction that messages can be written to.
///
/// Only transaction types implement it, so sending outside a transaction does not compile. `D` is a
/// marker for the driver and is always inferred.
pub trait Transaction<D>: Send {
    /// The driver's own error, so that `?` works in the caller's function.
    type Error: std::error::Error + Send + Sync + 'static;

    /// Writes messages, in order, with as few statements as the database allows.
    ///
    /// # Errors
    /// The driver's own error.
    fn append(
        &mut self,
        messages: &[Message],
    ) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Commits.
    ///
    /// # Errors
    /// The driver's own error.
    fn commit(self) -> impl Future<Output = Result<(), Self::Error>> + Send
    where
        Self: Sized;
}

/// [`Transaction`] for blocking drivers.
pub trait BlockingTransaction<D> {
    /// The driver's own error.
    type Error: std::error::Error + Send + Sync + 'static;

    /// Writes messages, in order.
    ///
    /// # Errors
    /// The driver's own error.
    fn append(&self, messages: &[Message]) -> Result<(), Self::Error>;

    /// Commits.
    ///
    /// # Errors
    /// The driver's own error.
    fn commit(self) -> Result<(), Self::Error>
    where
        Self: Sized;
}

/// A [`Transaction`] that can cancel delayed messages.
pub trait Cancel<D>: Transaction<D> {
    /// Deletes the message if its due time has not come. Returns whether it did.
    ///
    /// # Errors
    /// The driver's own error.
    fn cancel_delayed(
        &mut self,
        source: &str,
        id: &str,
    ) -> impl Future<Output = Result<bool, Self::Error>> + Send;
}

/// [`Cancel`] for blocking drivers.
pub trait BlockingCancel<D>: BlockingTransaction<D> {
    /// Deletes the message if its due time has not come. Returns whether it did.
    ///
    /// # Errors
    /// The driver's own error.
    fn cancel_delayed(&self, source: &str, id: &str) -> Result<bool, Self::Error>;
}

/// A [`Transaction`] that can abort messages.
pub trait Abort<D>: Cancel<D> {
    /// See [`Outbox::abort`].
    ///
    /// # Errors
    /// The driver's own error.
    fn abort_message(
        &mut self,
        source: &str,
        id: &str,
    ) -> impl Future<Output = Result<bool, Self::Error>> + Send;
}

/// [`Abort`] for blocking drivers.
pub trait BlockingAbort<D>: BlockingCancel<D> {
    /// See [`Outbox::abort`].
    ///
    /// # Errors
    /// The driver's own error.
    fn abort_message(&self, source: &str, id: &str) -> Result<bool, Self::Error>;
}

/// Wakes a relay in the same process after a commit, so that it fetches immediately.
///
/// This only reduces latency: without it, the next poll finds the message. Clones share the signal.
#[derive(Debug, Clone, Default)]
pub struct Wake(Arc<Notify>);

impl Wake {
    /// Creates a signal to share between a relay and its senders.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Wakes the relay. Call it after the commit. It never blocks, and repeated calls coalesce.
    pub fn wake(&self) {
        self.0.notify_one();
    }

    /// Commits, then wakes.
    ///
    /// # Errors
    /// The driver's commit error. The relay is not woken.
    pub async fn commit<D, T: Transaction<D>>(&self, transaction: T) -> Result<(), T::Error> {
        transaction.commit().await?;
        self.wake();
        Ok(())
    }

    /// [`Wake::commit`] for blocking drivers.
    ///
    /// # Errors
    /// The driver's commit error. The relay is not woken.
    pub fn commit_blocking<D, T: BlockingTransaction<D>>(
        &self,
        transaction: T,
    ) -> Result<(), T::Error> {
        transaction.commit()?;
        self.wake();
        Ok(())
    }

    /// Waits for the next wake-up, or returns at once if one came since the last wait.
    pub async fn woken(&self) {
        self.0.notified().await;
    }
}
