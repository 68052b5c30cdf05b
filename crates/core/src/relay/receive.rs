//! A relay that passes messages to a closure instead of a publisher.

use std::fmt;
use std::future::Future;
use std::sync::Arc;

use async_trait::async_trait;

use super::{Parts, Progress, Readiness, Relay, RelayBuilder, RelayCounters, Routes, lanes};
use crate::error::Result;
use crate::message::Message;
use crate::publisher::{PublishError, Publisher};
use crate::store::{OutboxStore, RelayId};

/// A relay that hands each message to a closure instead of a [`Publisher`].
///
/// Messages with the same key arrive one at a time, in order. Others run concurrently, up to 1,000
/// or [`super::RelaySettings::in_flight_max`] if lower. Failures are retried,
/// [`PublishError::permanent`] quarantines the message, and
/// [`super::RelaySettings::publish_timeout`] limits each call.
///
/// ```
/// use std::sync::Arc;
/// use sendoff_core::memory::MemoryStore;
/// use sendoff_core::store::OutboxAdmin;
/// use sendoff_core::{Outbox, Relay};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let store = Arc::new(MemoryStore::new());
/// store.send_all(&[Outbox::new("shop").message("orders.placed").key("ada").build()?]).await?;
///
/// let receiver = Relay::receiver(store).build()?;
/// let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
/// let stop = std::sync::Mutex::new(Some(stop));
/// let tally = receiver
///     .receive(
///         move |message| {
///             assert_eq!(message.topic(), "orders.placed");
///             drop(stop.lock().unwrap().take());
///             async { Ok(()) }
///         },
///         async { drop(stopped.await) },
///     )
///     .await;
/// assert_eq!(tally.settled, 1);
/// # Ok(())
/// # }
/// ```
#[must_use = "a receiver does nothing until it receives"]
pub struct Receiver {
    parts: Parts,
}

impl Relay {
    /// Returns a builder for a [`Receiver`].
    pub fn receiver(store: Arc<dyn OutboxStore>) -> RelayBuilder<Receiver> {
        RelayBuilder::new(store, Routes::single(Arc::new(NoHandler)))
    }
}

impl RelayBuilder<Receiver> {
    /// Validates the settings and builds the receiver.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`] names the setting that is out of range.
    pub fn build(self) -> Result<Receiver> {
        self.0.checked().map(|parts| Receiver { parts })
    }
}

impl Receiver {
    /// The id recorded in this relay's leases.
    #[must_use]
    pub fn id(&self) -> &RelayId {
        &self.parts.id
    }

    /// A handle for checking readiness while the receiver runs.
    #[must_use]
    pub fn readiness(&self) -> Readiness {
        self.parts.readiness.clone()
    }

    /// A handle for reading counters while the receiver runs.
    #[must_use]
    pub fn progress(&self) -> Progress {
        self.parts.progress.clone()
    }

    /// Calls `handler` for each message until `stop` completes, then shuts down like
    /// [`Relay::run`]. `Ok` confirms the message. A handler that times out is dropped.
    pub async fn receive<H, F>(
        mut self,
        handler: H,
        stop: impl Future<Output = ()> + Send,
    ) -> RelayCounters
    where
        H: Fn(Arc<Message>) -> F + Send + Sync + 'static,
        F: Future<Output = Result<(), PublishError>> + Send + 'static,
    {
        self.parts.routes = Routes::single(handled_by(handler));
        lanes::run(self.parts, Box::pin(stop)).await
    }
}

/// Wraps a closure as a publisher.
pub(super) fn handled_by<H, F>(handler: H) -> Arc<dyn Publisher>
where
    H: Fn(Arc<Message>) -> F + Send + Sync + 'static,
    F: Future<Output = Result<(), PublishError>> + Send + 'static,
{
    Arc::new(Handler(handler))
}

impl fmt::Debug for Receiver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Receiver")
            .field("id", &self.parts.id)
            .field("from", &self.parts.store.address())
            .finish_non_exhaustive()
    }
}

/// The target address reported for a closure.
const ADDRESS: &str = "handler:";

struct Handler<H>(H);

impl<H> fmt::Debug for Handler<H> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Handler")
    }
}

#[async_trait]
impl<H, F> Publisher for Handler<H>
where
    H: Fn(Arc<Message>) -> F + Send + Sync + 'static,
    F: Future<Output = Result<(), PublishError>> + Send + 'static,
{
    fn address(&self) -> &str {
        ADDRESS
    }

    fn is_local(&self) -> bool {
        true
    }

    async fn publish(&self, message: &Message) -> Result<(), PublishError> {
        // Cloning shares the body instead of copying it.
        (self.0)(Arc::new(message.clone())).await
    }
}

/// A placeholder publisher, used until the closure is supplied.
#[derive(Debug)]
pub(super) struct NoHandler;

#[async_trait]
impl Publisher for NoHandler {
    fn address(&self) -> &str {
        ADDRESS
    }

    async fn publish(&self, _: &Message) -> Result<(), PublishError> {
        Err(PublishError::unreachable("there is no handler"))
    }
}
