//! The consumer runtime, which dispatches messages to handlers by URN.
//!
//! A failed message is republished with its attempt count incremented. After the last attempt, or
//! immediately if its envelope is invalid, it moves to the dead-letter queue, or is dropped if there is
//! none. Only then is it acknowledged. Messages are delivered at least once, so guard side effects with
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
//! let options = AppOptions { queue: "orders".into(), dead_letter: true, ..AppOptions::default() };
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
use routes::{Handling, Routes, Verdict};

/// Why a handler failed. Its text is logged and stands in the dead letter: no payload, no secret.
pub type HandlerError = Box<dyn std::error::Error + Send + Sync>;

/// Handlers by URN, on the queues of a broker.
///
/// It handles one message at a time; more apps on the same queue handle more. Dropping one of its futures
/// loses nothing that the broker keeps until it is acknowledged: the message comes again.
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
    /// An app with the defaults.
    pub fn new(transport: T) -> Self {
        Self::with_options(transport, AppOptions::default())
    }

    /// An app with other options.
    pub fn with_options(transport: T, options: AppOptions) -> Self {
        let routes = Routes { options: options.resolved(), handlers: HashMap::new() };
        Self { transport, routes }
    }

    /// Gives messages of a URN to this handler from now on; the last one for a URN wins. It runs in
    /// [`super::replay::scope`]. A panic is a failure of the one message.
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

    /// Publishes a new message to the app's queue and gives its id.
    ///
    /// # Errors
    /// [`super::EnvelopeError`] for a blank URN and for data that is no object; the broker's own.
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

    /// Handles messages until `stop` is ready. The message that is under way is finished then, within
    /// [`AppOptions::shutdown_timeout`]; after that its handler is dropped, and it comes again.
    ///
    /// # Errors
    /// The broker's own, where it gives no messages. No message ends it: what cannot be handed on or
    /// acknowledged is logged, and the broker gives it again.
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

    /// Handles what is in the queue, `max` messages at most (0: all), and says how many it was. A message
    /// that is tried again counts again. It ends too when it has met nothing but released messages in one
    /// round of the queue.
    ///
    /// # Errors
    /// Those of [`App::run`].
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
                        // The first one that was released comes again: nobody else takes them now.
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

    /// Handles a message, hands it on where that is its verdict, and acknowledges it. Whether it was
    /// released or left to the broker.
    async fn dispatch(&mut self, delivery: &Delivery<T::Handle>) -> bool {
        let verdict = self.routes.judge(delivery).await;
        let source = &delivery.queue;
        let hand_on = match &verdict {
            Verdict::Leave => return true,
            Verdict::Done => None,
            Verdict::Again(body) => Some((source.clone(), body)),
            Verdict::Release => Some((source.clone(), &delivery.body)),
            Verdict::Aside(body) => {
                Some((format!("{source}{}", self.routes.options.dead_letter_suffix), body))
            }
        };
        let settled = async {
            if let Some((queue, body)) = &hand_on {
                publish(&mut self.transport, queue, body, &delivery.headers).await?;
            }
            self.transport.ack(delivery).await
        };
        if let Err(error) = settled.await {
            tracing::warn!(queue = source, %error, "a message was not settled; the broker will redeliver it");
        }
        matches!(verdict, Verdict::Release)
    }
}
