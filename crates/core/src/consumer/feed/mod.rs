//! Subscriptions for brokers that cannot redeliver one message after a delay.
//!
//! Partitioned logs, queues and consumer groups implement [`Feed`]. [`FeedSubscription`] holds
//! their unacknowledged messages in memory and redelivers them itself.

mod held;
mod subscription;

use std::fmt;
use std::time::Duration;

use async_trait::async_trait;

use super::port::{BrokerBacklog, DeliveryContent, cannot_decode_again};
use super::{BrokerQueue, Checkpoints};
use crate::error::Result;
use crate::message::Message;

pub use subscription::FeedSubscription;

/// A broker that delivers messages in order, and delivers the unacknowledged ones again after a
/// consumer leaves.
#[async_trait]
pub trait Feed: fmt::Debug + Send + Sync + 'static {
    /// Identifies a delivery to the broker: an offset, a delivery tag or an entry id.
    type Handle: Clone + PartialEq + Send + Sync + 'static;

    /// The address for logs, without credentials.
    fn address(&self) -> &str;

    /// See [`Subscription::queues`](super::Subscription::queues).
    #[doc(hidden)]
    fn queues(&self) -> Vec<BrokerQueue> {
        Vec::new()
    }

    /// See [`Subscription::keeps_other_topics`](super::Subscription::keeps_other_topics).
    fn keeps_other_topics(&self) -> bool {
        false
    }

    /// Returns up to `max` messages, waiting up to about a second for the first. It joins the group
    /// or queue if necessary. After joining, and after an error, all unacknowledged messages must
    /// come first, oldest first.
    ///
    /// One call runs at a time, concurrently with the other methods. It is cancelled only before
    /// [`Feed::release`] or a drop, and is not called while the consumer's memory is full.
    ///
    /// # Errors
    /// If the broker fails.
    async fn fetch(&self, max: usize) -> Result<Vec<Fetched<Self::Handle>>>;

    /// Stops the broker from sending, and returns up to `max` of the messages that it has already
    /// sent. It is called until it returns none, and [`Feed::release`] follows.
    ///
    /// # Errors
    /// If the broker fails.
    async fn fetch_remaining(&self, max: usize) -> Result<Vec<Fetched<Self::Handle>>> {
        let _ = max;
        Ok(Vec::new())
    }

    /// Acknowledges one message. Calls come in any order, and may be buffered.
    ///
    /// # Errors
    /// If the broker fails. The call is repeated later.
    async fn acknowledge(&self, handle: &Self::Handle) -> Result<()>;

    /// Flushes acknowledgements and leaves, so that another process receives the rest. It may be
    /// called without a fetch before it, and a later fetch joins again.
    ///
    /// # Errors
    /// If the broker fails. The next fetch must start over even after an error or cancellation.
    async fn release(&self) -> Result<()>;

    /// Returns how long the broker can redeliver a message; `None` means forever. Standby processes
    /// call this, so it must not join.
    ///
    /// # Errors
    /// If the broker fails.
    async fn redelivers_for(&self) -> Result<Option<Duration>>;

    /// See [`Subscription::decode_again`](super::Subscription::decode_again).
    ///
    /// # Errors
    /// If the record still does not decode.
    fn decode_again(&self, _placeholder: &Message) -> Result<Message> {
        Err(cannot_decode_again())
    }

    /// See [`Subscription::use_checkpoints`](super::Subscription::use_checkpoints).
    #[doc(hidden)]
    fn use_checkpoints(&self, _checkpoints: Checkpoints) {}

    /// `false` once the handle's channel or partition is gone. It is then never acknowledged.
    fn is_current(&self, handle: &Self::Handle) -> bool {
        let _ = handle;
        true
    }

    /// See [`Subscription::divides_keys`](super::Subscription::divides_keys). A message is then
    /// dropped once its handle is no longer current, instead of being handled beside its new owner.
    fn divides_keys(&self) -> bool {
        false
    }

    /// See [`Subscription::check_key_order`](super::Subscription::check_key_order).
    ///
    /// # Errors
    /// If the messages of a key could arrive out of order.
    fn check_key_order(&self) -> Result<()> {
        Ok(())
    }

    /// See [`Subscription::can_hold`](super::Subscription::can_hold).
    fn can_hold(&self) -> bool {
        false
    }

    /// See [`Subscription::backlog`](super::Subscription::backlog).
    ///
    /// # Errors
    /// If the broker fails.
    async fn backlog(&self) -> Result<BrokerBacklog> {
        Ok(BrokerBacklog::default())
    }
}

/// A message from a [`Feed`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Fetched<H> {
    /// The handle used to acknowledge it.
    pub handle: H,
    /// The message, or why it does not decode.
    pub content: DeliveryContent,
    /// The number of deliveries, including this one.
    pub delivered: u64,
    /// See [`Subscription::is_last_chance`](super::Subscription::is_last_chance).
    pub is_last_chance: bool,
    /// For a message that gets a new id at each delivery: a hash of all that was published. With
    /// it, a redelivery replaces the copy that still waits in memory.
    pub fingerprint: Option<String>,
}

impl<H> Fetched<H> {
    /// A first delivery.
    #[must_use]
    pub fn new(handle: H, content: DeliveryContent) -> Self {
        Self { handle, content, delivered: 1, is_last_chance: false, fingerprint: None }
    }

    /// Sets the number of deliveries. Above 1, the consumer counts crashes while it handles the
    /// message, at the cost of extra writes.
    #[must_use]
    pub fn delivered(mut self, times: u64) -> Self {
        self.delivered = times.max(1);
        self
    }
}
