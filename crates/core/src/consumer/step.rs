//! A step: one message, one transaction, one commit.

use std::error::Error as StdError;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::BoxFuture;

use super::isolation::Isolation;
use crate::error::{Error, ErrorKind};
use crate::inbox::ConsumerName;
use crate::message::Message;
use crate::publisher::{Permanent, PublishClass, PublishError, is_permanent};
use crate::store::QuarantineReason;
use crate::store::delivery::MemberResult;

/// Handles a message in one transaction: begins it, admits the message, runs the handler unless the
/// message is a duplicate, and commits. Each driver builds one from its pool and a handler.
#[async_trait]
pub trait Step: fmt::Debug + Send + Sync + 'static {
    /// Handles a message. If it fails or is dropped, nothing was applied, unless the commit was in
    /// progress. The next admission then detects that.
    ///
    /// # Errors
    /// [`StepError`] says whether the handler or the database failed.
    async fn handle(
        &self,
        consumer: &ConsumerName,
        message: &Message,
    ) -> Result<Handled, StepError>;

    /// Like [`Self::handle`], for a [`Worker`](crate::Worker). It calls [`DeliveryClaim::begin`] before the
    /// handler, and commits only if the delivery still has this claim. The default checks no claim.
    ///
    /// # Errors
    /// As for [`Self::handle`].
    async fn handle_claimed(
        &self,
        consumer: &ConsumerName,
        message: &Message,
        claim: &DeliveryClaim,
    ) -> Result<Handled, StepError> {
        claim.begin();
        self.handle(consumer, message).await
    }
}

/// A worker's claim on a delivery. Clones share their state.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct DeliveryClaim {
    /// The delivery's row.
    pub seq: i64,
    /// The value of its `claim` column.
    pub token: i64,
    /// The level that the subscriber asks for. Without one, the connection's default applies.
    pub isolation: Option<Isolation>,
    has_begun: Arc<AtomicBool>,
    result: Arc<Mutex<Option<Box<MemberResult>>>>,
    delivery_result: Arc<Mutex<Option<String>>>,
}

impl DeliveryClaim {
    /// A claim whose handler has not been called.
    #[must_use]
    pub fn new(seq: i64, token: i64) -> Self {
        Self {
            seq,
            token,
            isolation: None,
            has_begun: Arc::default(),
            result: Arc::default(),
            delivery_result: Arc::default(),
        }
    }

    /// Records that the handler is being called, so a lost connection may be its fault.
    pub fn begin(&self) {
        self.has_begun.store(true, Ordering::Relaxed);
    }

    /// Takes the result of a batch's member, to store it in its transaction. Otherwise the worker stores it afterwards.
    #[must_use]
    #[doc(hidden)]
    pub fn take_result(&self) -> Option<Box<MemberResult>> {
        self.result.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    pub(crate) fn set_result(&self, result: MemberResult) {
        *self.result.lock().unwrap_or_else(PoisonError::into_inner) = Some(result.into());
    }

    /// Like [`Self::take_result`], for the copy that is kept with the outcome of any delivery.
    #[doc(hidden)]
    #[must_use]
    pub fn take_delivery_result(&self) -> Option<String> {
        self.delivery_result.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    pub(crate) fn set_delivery_result(&self, json: String) {
        *self.delivery_result.lock().unwrap_or_else(PoisonError::into_inner) = Some(json);
    }

    pub(crate) fn has_begun(&self) -> bool {
        self.has_begun.load(Ordering::Relaxed)
    }
}

/// A running handler, as the drivers' steps take it: `Box::pin(async move { ... })`.
pub type Handling<'a> = BoxFuture<'a, Result<(), HandlerError>>;

/// The result of a committed step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Handled {
    /// The handler ran.
    First,
    /// The message was handled before: nothing ran.
    Repeat,
}

/// Why a step failed. Nothing was applied.
#[derive(Debug)]
pub enum StepError {
    /// The handler failed.
    Handler(HandlerError),
    /// The database was unavailable. This does not count as an attempt.
    Store(Error),
}

impl StepError {
    /// Classifies a handler's error, so that a database outage is not charged to the message.
    /// `outage` says whether a driver error is one.
    #[must_use]
    pub fn of_handler(
        error: HandlerError,
        operation: &'static str,
        outage: fn(&(dyn StdError + 'static)) -> Option<ErrorKind>,
    ) -> Self {
        let mut next: Option<&(dyn StdError + 'static)> = Some(error.cause());
        while let Some(cause) = next {
            if let Some(kind) = outage(cause) {
                let text = InHandler(error.to_string());
                return Self::Store(Error::new(kind, operation).caused_by(text));
            }
            next = cause.source();
        }
        Self::Handler(error)
    }
}

/// The text of a database error that the handler met, as opposed to one before it was called.
#[derive(Debug)]
struct InHandler(String);

impl fmt::Display for InHandler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl StdError for InHandler {}

pub(super) fn is_disconnect_in_handler(error: &Error) -> bool {
    error.kind() == ErrorKind::Unreachable
        && error.source().is_some_and(|source| source.is::<InHandler>())
}

/// Why a handler failed. Any error converts with `?` and is retried, unless it is permanent.
///
/// An error with [`Permanent`] in its source chain is permanent.
///
/// ```
/// use sendoff_core::consumer::HandlerError;
/// fn amount(body: &[u8]) -> Result<u64, HandlerError> {
///     let text = std::str::from_utf8(body).map_err(HandlerError::permanent)?;
///     if text.is_empty() {
///         return Err(HandlerError::retry("no amount yet"));
///     }
///     Ok(text.parse()?)
/// }
/// assert!(amount(b"\xff").unwrap_err().is_permanent());
/// assert!(!amount(b"").unwrap_err().is_permanent());
/// assert!(!amount(b"x").unwrap_err().is_permanent());
/// assert_eq!(amount(b"7").unwrap(), 7);
/// ```
pub struct HandlerError(Box<dyn StdError + Send + Sync>);

impl HandlerError {
    /// An error that retrying cannot fix. The message is quarantined.
    #[must_use]
    pub fn permanent(cause: impl Into<Box<dyn StdError + Send + Sync>>) -> Self {
        Self(Box::new(Permanent::of(cause)))
    }

    /// The body does not fit this version of the handler. The message is quarantined, and a
    /// [`Worker`](crate::Worker) tries it again after a deploy.
    #[must_use]
    pub fn undecodable(cause: impl Into<Box<dyn StdError + Send + Sync>>) -> Self {
        Self(Box::new(Undecodable(Permanent::of(cause))))
    }

    /// An error with this text. The message is retried.
    #[must_use]
    pub fn retry(cause: impl Into<Box<dyn StdError + Send + Sync>>) -> Self {
        Self(cause.into())
    }

    /// Retries the message after `wait`, without counting an attempt. The wait is capped at an hour, or in
    /// a [`Worker`](crate::Worker) at a day. [`Self::unavailable`] pauses all messages instead.
    #[must_use]
    pub fn retry_after(wait: Duration) -> Self {
        Self::unpublished(PublishError::new(
            PublishClass::Postponed { wait },
            format!("the handler asked for a retry after {wait:?}"),
        ))
    }

    /// A service that the handler needs is unavailable. The message is retried without counting an
    /// attempt, and the consumer slows down until a handler gets another result. No handler starts
    /// during `pause`, which is for a service that asks for one; it is capped at an hour, or in a
    /// worker at a day.
    #[must_use]
    pub fn unavailable(cause: impl Into<Box<dyn StdError + Send + Sync>>, pause: Duration) -> Self {
        Self(Box::new(Unavailable { cause: cause.into(), pause }))
    }

    /// The handler failed to pass the message to a [`Publisher`](crate::Publisher). The consumer
    /// decides as the relay does whether that is an outage or the message's fault. If a message
    /// keeps getting no response, it is handled alone, so that those beside it use no attempts.
    #[must_use]
    pub fn unpublished(error: PublishError) -> Self {
        if error.quarantine_reason().is_some() {
            return Self::permanent(error);
        }
        Self(Box::new(Unpublished(error)))
    }

    /// The cause of an [`unpublished`](Self::unpublished) error that a retry may fix.
    pub(crate) fn publish_error(&self) -> Option<&PublishError> {
        self.find::<Unpublished>().map(|error| &error.0)
    }

    /// The pause of an [`unavailable`](Self::unavailable) error.
    pub(crate) fn pause(&self) -> Option<Duration> {
        self.find::<Unavailable>().map(|error| error.pause)
    }

    /// The reason to store if this error is permanent.
    pub(crate) fn quarantine_reason(&self) -> QuarantineReason {
        if self.find::<NoSubscriber>().is_some() {
            return QuarantineReason::NoRoute;
        }

        let from_target = self.find::<PublishError>().and_then(PublishError::quarantine_reason);
        from_target.unwrap_or(QuarantineReason::Permanent)
    }

    pub(crate) fn is_undecodable(&self) -> bool {
        self.find::<Undecodable>().is_some()
    }

    /// The text to log and store. Sendoff's own errors never quote a body, so they stay whole.
    pub(super) fn shown(&self, messages: &[Arc<Message>]) -> String {
        let cause = self.cause();
        let cause = cause.downcast_ref::<Permanent>().map_or(cause, Permanent::cause);
        let is_publish_error = cause.is::<PublishError>() || cause.is::<Unpublished>();
        if is_publish_error || cause.is::<Error>() || cause.is::<NoSubscriber>() {
            return self.to_string();
        }

        let bodies = messages.iter().map(|message| (&message.body()[..], None));
        crate::text::without_body_values(&self.to_string(), bodies)
    }

    /// Searches the causes too, because an application's own error type may wrap this one.
    fn find<E: StdError + 'static>(&self) -> Option<&E> {
        let first: &(dyn StdError + 'static) = self.cause();
        std::iter::successors(Some(first), |&error| error.source())
            .find_map(|error| error.downcast_ref())
    }

    /// Whether retrying cannot fix it.
    #[must_use]
    pub fn is_permanent(&self) -> bool {
        is_permanent(self.cause())
    }

    /// The error itself.
    #[must_use]
    pub fn cause(&self) -> &(dyn StdError + Send + Sync + 'static) {
        self.0.as_ref()
    }
}

impl<E: StdError + Send + Sync + 'static> From<E> for HandlerError {
    fn from(error: E) -> Self {
        Self(Box::new(error))
    }
}

impl fmt::Display for HandlerError {
    /// The error with its causes, on one line.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = self.0.to_string();
        let mut next = self.0.source();
        while let Some(cause) = next {
            let inner = cause.to_string();
            // Some errors already include their source in their message.
            if !text.contains(&inner) {
                text.push_str(": ");
                text.push_str(&inner);
            }
            next = cause.source();
        }
        f.write_str(&text)
    }
}

impl fmt::Debug for HandlerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

#[derive(Debug)]
struct Unavailable {
    cause: Box<dyn StdError + Send + Sync>,
    pause: Duration,
}

impl fmt::Display for Unavailable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.cause, f)
    }
}

impl StdError for Unavailable {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        Some(&*self.cause)
    }
}

#[derive(Debug)]
struct Unpublished(PublishError);

impl fmt::Display for Unpublished {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl StdError for Unpublished {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        Some(&self.0)
    }
}

#[derive(Debug)]
struct Undecodable(Permanent);

impl fmt::Display for Undecodable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl StdError for Undecodable {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        Some(&self.0)
    }
}

/// Why a bulk step has a message quarantined as `no_route`.
#[derive(Debug)]
pub(crate) struct NoSubscriber;

impl fmt::Display for NoSubscriber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            "no subscriber of the queue takes its topic; add the topic and requeue the message, \
             or add other_topics=drop to the broker's URL",
        )
    }
}

impl StdError for NoSubscriber {}
