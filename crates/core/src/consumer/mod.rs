//! Consumers commit the inbox record, the handler's writes and its outgoing messages together.
//!
//! A [`Consumer`] reads from a [`Subscription`], runs a [`Step`] for each message in one
//! transaction, and acknowledges after the commit. After a crash the broker redelivers and the
//! inbox detects the duplicate, so effects are applied once.
//!
//! - A failed message is redelivered after a delay. A permanent failure
//!   ([`HandlerError::permanent`]) is quarantined in the store and not redelivered.
//! - Messages with the same key are applied in order, and a failed one holds back the rest. After a
//!   start or reconnect, the consumer first waits for all outstanding deliveries.
//! - With [`KeyOrder::Kept`], one process holds a lease in the store and the others stand by, unless
//!   the broker [divides the keys](Subscription::divides_keys) among them.
//! - The broker's acknowledgement deadline is extended while a message is queued or being handled.
//!
//! Brokers implement [`Subscription`] or [`Feed`], and database drivers implement [`Step`].
//!
//! A handler that ignores an error that ended its transaction is retried. An undecodable delivery is
//! quarantined at once. Later messages of a quarantined one's key are held in the store, until it has
//! been handled or discarded.
//!
//! While the database is unavailable, the consumer counts no attempts. A handler that loses its connection
//! twice in a row while the database responds does use one.

mod alias;
mod background;
mod backlog;
mod checkpoint;
mod crashes;
mod engine;
mod feed;
mod holds;
mod isolation;
mod lease;
mod outage;
mod port;
mod progress;
mod queues;
mod receiver;
mod requeued;
mod responder;
mod retries;
mod settings;
mod sink;
mod step;
mod timeout;
mod truncation;
mod work;

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

#[doc(hidden)]
pub use crate::store::delivery::BrokerQueue;
#[doc(hidden)]
pub use checkpoint::{Checkpoint, Checkpoints};
pub use feed::{Feed, FeedSubscription, Fetched};
pub use isolation::Isolation;
pub use port::{BrokerBacklog, Delivery, DeliveryContent, Outstanding, Receipt, Subscription};
pub use progress::{ConsumerProgress, ConsumerStatus};
pub use requeued::UNDECODABLE_PREFIX;
pub use settings::{ConsumerSettings, KeyOrder};
pub(crate) use sink::{BulkStep, Sink};
pub(crate) use step::NoSubscriber;
pub use step::{DeliveryClaim, Handled, HandlerError, Handling, Step, StepError};
pub(crate) use timeout::{ENDS_WITHIN, run_within};

use crate::error::{Error, Result};
use crate::inbox::{ClaimAdmin, ConsumerName, InboxAdmin};
use crate::time::Clock;

/// The store APIs a consumer needs in addition to its [`Step`].
pub trait ConsumerStore: InboxAdmin + ClaimAdmin {}

impl<T: InboxAdmin + ClaimAdmin> ConsumerStore for T {}

/// Handles the messages of a subscription. See [`crate::consumer`].
#[must_use = "a consumer does nothing until it runs"]
pub struct Consumer {
    pub(crate) parts: Parts,
}

/// A consumer's dependencies and settings.
pub(crate) struct Parts {
    pub(crate) name: ConsumerName,
    pub(crate) subscription: Arc<dyn Subscription>,
    pub(crate) store: Arc<dyn ConsumerStore>,
    pub(crate) sink: Sink,
    pub(crate) settings: ConsumerSettings,
    pub(crate) clock: Clock,
    pub(crate) progress: ConsumerProgress,
    pub(crate) counts_crashes: bool,
    pub(crate) holds_keys: bool,
}

impl fmt::Debug for Consumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Consumer")
            .field("name", &self.parts.name)
            .field("from", &self.parts.subscription.address())
            .finish_non_exhaustive()
    }
}

impl Consumer {
    /// Creates a consumer. The step's transactions must use the store that holds its inbox.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`] names the setting that is out of range.
    pub fn new(
        name: &ConsumerName,
        subscription: Arc<dyn Subscription>,
        store: Arc<dyn ConsumerStore>,
        step: Arc<dyn Step>,
        settings: ConsumerSettings,
    ) -> Result<Self> {
        settings.check()?;
        let progress = ConsumerProgress::of(name, &*subscription);
        Ok(Self {
            parts: Parts {
                name: name.clone(),
                subscription,
                store,
                sink: Sink::Single(step),
                settings,
                clock: Clock::system(),
                progress,
                counts_crashes: true,
                holds_keys: true,
            },
        })
    }

    /// Turns off [`ConsumerSettings::deaths_max`], which costs two commits per redelivered message.
    /// For steps that batch their commits and that no message can crash.
    pub fn without_crash_counting(mut self) -> Self {
        self.parts.counts_crashes = false;
        self
    }

    /// Lets later messages of a key overtake one that is quarantined. By default they are held.
    pub fn continue_after_quarantine(mut self) -> Self {
        self.parts.holds_keys = false;
        self
    }

    /// A handle for checking readiness while the consumer runs.
    #[must_use]
    pub fn readiness(&self) -> ConsumerReadiness {
        self.parts.progress.ready.clone()
    }

    /// A handle for reading the counters and state while the consumer runs.
    #[must_use]
    pub fn progress(&self) -> ConsumerProgress {
        self.parts.progress.clone()
    }

    /// Runs until `stop` completes. It then waits up to [`ConsumerSettings::cancel_after`] for
    /// running handlers, acknowledges what they committed and returns the other messages to the
    /// broker.
    ///
    /// Broker and database outages are retried and never end the consumer.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`] if the broker can redeliver for longer than the inbox retains
    /// records; see [`ConsumerSettings::accept_short_retention`]. This is checked once both are
    /// reachable. The same kind if the subscription [cannot keep key order](Subscription::check_key_order).
    pub async fn run(self, stop: impl Future<Output = ()> + Send) -> Result<ConsumerCounters> {
        engine::run(self.parts, Box::pin(stop)).await
    }
}

/// Whether a consumer's last calls to the store and broker succeeded. A standby consumer is ready.
#[derive(Debug, Clone, Default)]
pub struct ConsumerReadiness(Arc<AtomicBool>);

impl ConsumerReadiness {
    /// Whether it is ready now.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    fn set(&self, ready: bool) {
        self.0.store(ready, Ordering::Relaxed);
    }
}

/// A consumer's counters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize)]
pub struct ConsumerCounters {
    /// Messages whose handler ran and committed.
    pub handled: u64,
    /// Duplicates skipped.
    pub repeats: u64,
    /// Failed attempts that are retried.
    pub retried: u64,
    /// Messages quarantined.
    pub quarantined: u64,
    /// Attempts that ended because the database could not be used.
    pub store_failures: u64,
    /// Messages that the broker deleted before redelivery.
    pub gone: u64,
}

/// Fails or logs if the broker can redeliver a message after its inbox row has expired.
async fn check_retention(parts: &Parts) -> Result<()> {
    let keeps = parts.store.inbox_retention().await?;
    let redelivers = parts.subscription.redelivers_for().await?;
    match redelivers {
        Some(redelivers) if redelivers <= keeps => Ok(()),
        Some(redelivers) if !parts.settings.accept_short_retention => {
            let (keeps_s, needs_s) = (keeps.as_secs(), redelivers.as_secs());
            Err(Error::invalid(
                "starting a consumer",
                format!(
                    "{} can redeliver a message for {needs_s} s, but inbox retention is {keeps_s} \
                     s: a late duplicate would be handled again",
                    parts.subscription.address()
                ),
            )
            .subject(parts.name.as_str())
            .advice(
                "increase the retention (`sendoff inbox retention`), shorten the stream's \
                 max_age or the topic's retention, or set accept_short_retention",
            ))
        }
        _ => {
            let (name, keeps_s) = (parts.name.as_str(), keeps.as_secs());
            tracing::info!(
                consumer = name,
                keeps_s,
                "the broker can redeliver messages after their inbox records expire; after a long \
                 outage, unacknowledged messages may be handled again"
            );
            Ok(())
        }
    }
}
