//! The consumer runtime, which dispatches messages to handlers by URN.
//!
//! A failed message is republished with its attempt count incremented. After the last attempt, or
//! immediately if its envelope is invalid, it moves to the dead-letter queue. Only then is it
//! acknowledged. Messages are delivered at least once, so guard side effects with
//! [`super::idempotency`] or [`super::claiming`].
//!
//! ```
//! use sendoff_formats::babelqueue::app::{App, AppOptions};
//! use sendoff_formats::babelqueue::transport::InMemoryTransport;
//! use sendoff_formats::json::Json;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
//! let queues = InMemoryTransport::new();
//! let options = AppOptions { queue: "orders".into(), ..AppOptions::default() };
//! let mut app = App::with_options(queues.clone(), options);
//! app.handle("urn:babel:orders:created", |envelope| async move {
//!     if envelope.data().is_some_and(|data| data.get("item").is_some()) { Ok(()) } else { Err("no item") }
//! });
//! app.publish("urn:babel:orders:created", Json::parse(br#"{"item":"a tent"}"#)?).await?;
//! app.publish("urn:babel:orders:created", Json::Null).await?;
//! assert_eq!(app.drain(0).await?, 4); // one message once, the other three times
//! assert_eq!(queues.bodies("orders.dlq").len(), 1);
//! # Ok(()) }
//! ```

mod options;
mod routes;

use std::collections::HashMap;
use std::fmt;
use std::future::Future;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use tokio::time::Instant;

use super::Envelope;
use super::outbox::TransportError;
use super::transport::{Delivery, Transport, publish};
use crate::json::Json;

pub use options::{
    AppOptions, DEFAULT_DEAD_LETTER_SUFFIX, DEFAULT_MAX_ATTEMPTS, DEFAULT_POLL_TIMEOUT,
    DEFAULT_SHUTDOWN_TIMEOUT, UnknownUrnStrategy,
};
use routes::{Disposition, Handling, Routes};

/// A handler's error. Its text is logged and put in the dead letter, so omit payloads and secrets.
pub type HandlerError = Box<dyn std::error::Error + Send + Sync>;

/// A consumer that dispatches a queue's messages to handlers by URN.
///
/// It handles one message at a time; run several apps on the queue for concurrency. Dropping one of
/// its futures loses nothing, provided that the broker redelivers unacknowledged messages.
pub struct App<T> {
    transport: T,
    routes: Routes,
}

impl<T: fmt::Debug> fmt::Debug for App<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("App")
            .field("transport", &self.transport)
            .field("options", &self.routes.options)
            .field("urns", &self.routes.handlers.keys())
            .finish()
    }
}

impl<T: Transport> App<T> {
    /// Creates an app with the default options.
    pub fn new(transport: T) -> Self {
        Self::with_options(transport, AppOptions::default())
    }

    /// Creates an app with these options.
    pub fn with_options(transport: T, options: AppOptions) -> Self {
        let routes = Routes { options: options.resolved(), handlers: HashMap::new() };
        Self { transport, routes }
    }

    /// Registers the handler for a URN, replacing any earlier one. It runs in
    /// [`super::replay::scope`]. A panic fails only the current message.
    pub fn handle<F, E>(
        &mut self,
        urn: impl Into<String>,
        handler: impl Fn(Envelope) -> F + Send + Sync + 'static,
    ) where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: Into<HandlerError>,
    {
        let handler = move |envelope| -> Handling {
            let handling = handler(envelope);
            Box::pin(async move { handling.await.map_err(Into::into) })
        };
        self.routes.handlers.insert(urn.into(), Box::new(handler));
    }

    /// Publishes a new message to the app's queue and returns its id.
    ///
    /// # Errors
    /// [`super::EnvelopeError`] if the URN is blank or `data` is not an object, or a broker error.
    pub async fn publish(
        &mut self,
        urn: &str,
        data: impl Into<Json>,
    ) -> Result<String, TransportError> {
        let queue = &self.routes.options.queue;
        let envelope = Envelope::make(urn, data.into(), queue, None)?;
        self.transport.publish(queue, &envelope.encode().into()).await?;
        Ok(envelope.id().to_owned())
    }

    /// Handles messages until `stop` completes. The current message then has
    /// [`AppOptions::shutdown_timeout`] to finish, after which its handler is dropped and the
    /// broker redelivers it.
    ///
    /// # Errors
    /// If receiving from the broker fails. A failure to republish or acknowledge a message is only
    /// logged, and the broker redelivers it.
    pub async fn run(&mut self, stop: impl Future<Output = ()>) -> Result<(), TransportError> {
        let within = self.routes.options.shutdown_timeout;
        let stopped = AtomicBool::new(false);
        let mut work = pin!(self.work(usize::MAX, false, &stopped));
        tokio::select! {
            biased;
            () = stop => {}
            end = &mut work => return end.map(drop),
        }
        stopped.store(true, Ordering::Relaxed);
        if let Ok(end) = tokio::time::timeout(within, work).await {
            return end.map(drop);
        }
        tracing::warn!(
            ?within,
            "a handler timed out during shutdown; its message will be redelivered"
        );
        Ok(())
    }

    /// Handles up to `max` queued messages (0 for all) and returns the count, including retries.
    /// Also stops after a full pass over the queue in which every message was released.
    ///
    /// # Errors
    /// As for [`App::run`].
    pub async fn drain(&mut self, max: usize) -> Result<usize, TransportError> {
        let max = if max == 0 { usize::MAX } else { max };
        self.work(max, true, &AtomicBool::new(false)).await
    }

    async fn work(
        &mut self,
        max: usize,
        drains: bool,
        stopped: &AtomicBool,
    ) -> Result<usize, TransportError> {
        let (mut taken, mut released) = (0, None::<Bytes>);
        while taken < max && !stopped.load(Ordering::Relaxed) {
            let options = &self.routes.options;
            let next_poll = Instant::now() + options.poll_timeout;
            let delivery = self.transport.pop(&options.queue, options.poll_timeout).await?;
            let idle = match delivery {
                None => true,
                Some(delivery) => {
                    taken += 1;
                    if self.dispatch(&delivery).await {
                        // If the first released message is back, no other consumer is taking them.
                        let again = released.as_ref() == Some(&delivery.body);
                        released.get_or_insert(delivery.body);
                        again
                    } else {
                        released = None;
                        false
                    }
                }
            };
            if idle && drains {
                break;
            }
            if idle {
                // Some transports do not wait.
                tokio::time::sleep_until(next_poll).await;
                released = None;
            }
            tokio::task::yield_now().await;
        }
        Ok(taken)
    }

    /// Handles a message, republishes it if required, and acknowledges it. Returns whether it was
    /// released or left unacknowledged.
    async fn dispatch(&mut self, delivery: &Delivery<T::Handle>) -> bool {
        let disposition = self.routes.decide(delivery).await;
        let source = &delivery.queue;
        let forward = match &disposition {
            Disposition::Leave => return true,
            Disposition::Done => None,
            Disposition::Again(body) => Some((source.clone(), body)),
            Disposition::Release => Some((source.clone(), &delivery.body)),
            Disposition::DeadLetter(body) => {
                Some((format!("{source}{}", self.routes.options.dead_letter_suffix), body))
            }
        };
        let settled = async {
            if let Some((queue, body)) = &forward {
                publish(&mut self.transport, queue, body, &delivery.headers).await?;
            }
            self.transport.ack(delivery).await
        };
        if let Err(error) = settled.await {
            tracing::warn!(queue = source, %error, "a message was not settled; the broker will redeliver it");
        }
        matches!(disposition, Disposition::Release)
    }
}
