//! The `Subscription` trait, through which a consumer receives messages.

use std::fmt;
use std::time::Duration;

use async_trait::async_trait;

use super::{BrokerQueue, Checkpoints};
use crate::error::{Error, ErrorKind, Result};
use crate::message::Message;

/// A broker's deliveries to one consumer. The broker redelivers messages that are not acknowledged
/// in time.
///
/// Any request may be lost. The message is then redelivered, and the inbox detects the duplicate.
#[async_trait]
pub trait Subscription: fmt::Debug + Send + Sync + 'static {
    /// The address for logs, without credentials.
    fn address(&self) -> &str;

    /// The queues that it reads. Subscribers of a worker that have one in common share its messages.
    #[doc(hidden)]
    fn queues(&self) -> Vec<BrokerQueue> {
        Vec::new()
    }

    /// Whether a worker must quarantine a message that no subscriber takes, because its
    /// acknowledgement would delete the only copy.
    fn keeps_other_topics(&self) -> bool {
        false
    }

    /// The acknowledgement deadline, after which the broker redelivers a message.
    fn ack_wait(&self) -> Duration;

    /// Returns up to `max` deliveries in the broker's order, or none if nothing arrives within a
    /// short wait. Must be cancel safe.
    ///
    /// `max` is 0 on the final call. It must request nothing more and return all buffered
    /// deliveries, however many, so that the consumer can return them to the broker.
    ///
    /// # Errors
    /// If the broker fails. Deliveries in flight may be lost and redelivered out of order.
    async fn next(&self, max: usize) -> Result<Vec<Delivery>>;

    /// Requests nothing more, and returns some of the deliveries that the broker has already sent.
    /// The consumer calls it until it returns none, and then calls [`Subscription::release`].
    ///
    /// # Errors
    /// If the broker fails.
    async fn remaining(&self) -> Result<Vec<Delivery>> {
        self.next(0).await
    }

    /// Acknowledges a handled message, so that it is not redelivered.
    ///
    /// # Errors
    /// If the broker fails.
    async fn acknowledge(&self, receipt: &Receipt) -> Result<()>;

    /// Requests redelivery after a delay of at least `after`.
    ///
    /// # Errors
    /// If the broker fails.
    async fn give_back(&self, receipt: &Receipt, after: Duration) -> Result<()>;

    /// Rejects a message permanently, so that it is not redelivered.
    ///
    /// # Errors
    /// If the broker fails.
    async fn terminate(&self, receipt: &Receipt) -> Result<()>;

    /// Extends the acknowledgement deadline.
    ///
    /// # Errors
    /// If the broker fails.
    async fn keep(&self, receipt: &Receipt) -> Result<()>;

    /// Reports the messages delivered to any process and neither acknowledged nor terminated. The
    /// result reflects all earlier calls.
    ///
    /// # Errors
    /// If the broker fails.
    async fn outstanding(&self) -> Result<Outstanding>;

    /// Whether the deliveries returned since the last call skipped any that the broker sent, as can
    /// happen between cluster nodes while the connection stays up. A consumer that keeps key order
    /// then waits until it holds everything [outstanding](Subscription::outstanding).
    fn take_gap(&self) -> bool {
        false
    }

    /// Returns whether the broker still has the message at this position.
    ///
    /// # Errors
    /// If the broker fails.
    async fn is_there(&self, position: u64) -> Result<bool>;

    /// Returns how long after its publication a message can be redelivered; `None` means forever.
    ///
    /// # Errors
    /// If the broker fails.
    async fn redelivers_for(&self) -> Result<Option<Duration>>;

    /// Gives up all deliveries, because the consumer has stopped or lost its lease. Needed for
    /// brokers that redeliver only after a consumer leaves. [`Subscription::next`] may follow.
    ///
    /// # Errors
    /// If the broker fails.
    async fn release(&self) -> Result<()> {
        Ok(())
    }

    /// Decodes a record that an operator has requeued, from its [placeholder](DeliveryContent::Undecodable).
    /// This is called if the placeholder's topic starts with `undecodable:`.
    ///
    /// # Errors
    /// If it still does not decode. It then returns to the quarantine.
    fn decode_again(&self, _placeholder: &Message) -> Result<Message> {
        Err(cannot_decode_again())
    }

    /// Whether the broker's delivery limit is about to drop this message. Unless it can be handled
    /// now, the consumer then quarantines it.
    fn is_last_chance(&self, _delivery: &Delivery) -> bool {
        false
    }

    /// The longest that the broker waits before it redelivers a message that nobody answers.
    #[doc(hidden)]
    fn redelivers_within(&self) -> Duration {
        self.ack_wait()
    }

    /// A limit on attempts that is set on the broker, but at which no message is lost.
    #[doc(hidden)]
    fn attempts_max(&self) -> Option<u32> {
        None
    }

    /// Gives the subscription a place for its position, and the id of its database, before the first [`Self::next`].
    #[doc(hidden)]
    fn use_checkpoints(&self, _checkpoints: Checkpoints) {}

    /// Whether positions follow the order of the messages, as [`super::KeyOrder::Kept`] needs.
    fn is_ordered(&self) -> bool {
        true
    }

    /// Whether the broker keeps key order for any consumer, by handing out one message of a key at a time.
    fn orders_keys_itself(&self) -> bool {
        false
    }

    /// A consumer with [`super::KeyOrder::Kept`] calls this before it reads.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] if the messages of a key could arrive out of order.
    fn check_key_order(&self) -> Result<()> {
        Ok(())
    }

    /// Whether messages can stay unacknowledged for any time, without reaching a limit of the broker.
    fn can_hold(&self) -> bool {
        false
    }

    /// Whether the broker divides the keys among the processes, so that all can be active.
    fn divides_keys(&self) -> bool {
        false
    }

    /// With [`Self::divides_keys`], forgets the deliveries that now belong to another process, and
    /// returns their positions. With a message, it must return all later ones of its key.
    fn take_revoked(&self) -> Vec<u64> {
        Vec::new()
    }

    /// Describes the backlog, for monitoring. It runs beside the other methods, and must not join.
    ///
    /// # Errors
    /// If the broker fails. The consumer reports repeated failures as a [stall](BrokerBacklog::stall).
    async fn backlog(&self) -> Result<BrokerBacklog> {
        Ok(BrokerBacklog::default())
    }
}

pub(super) fn cannot_decode_again() -> Error {
    Error::new(ErrorKind::Corrupt, "decoding a requeued record")
        .detail("this subscription does not support that")
}

/// What a broker holds for a subscription.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BrokerBacklog {
    /// The messages that have not been acknowledged, if the broker can tell.
    pub messages: Option<u64>,
    /// The messages that the broker deleted unread, since the subscription was created.
    pub deleted: u64,
    /// Whether the broker reveals such deletions. If not, a `deleted` of 0 means unknown.
    pub counts_deleted: bool,
    /// Why some messages cannot arrive until a person acts.
    pub stall: Option<String>,
}

impl BrokerBacklog {
    /// A backlog of this many messages.
    #[must_use]
    pub fn of(messages: u64) -> Self {
        Self { messages: Some(messages), ..Self::default() }
    }
}

/// A broker's delivered but unacknowledged messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Outstanding {
    /// The number of messages.
    pub messages: u64,
    /// The highest position that the broker knows it has delivered, or [`u64::MAX`] if it reports
    /// none. After a crash it may have forgotten its last deliveries. Those are not counted, and
    /// holding some of them does not prove that the consumer holds the rest.
    pub up_to: u64,
    /// Whether the broker has further messages that, to its knowledge, were never delivered.
    pub more: bool,
}

/// The broker's opaque token for responding to a delivery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Receipt(pub String);

/// A delivery of a message.
#[derive(Debug, Clone)]
pub struct Delivery {
    /// The message's position at the broker: the same on each delivery, and higher for later
    /// messages.
    pub position: u64,
    /// The number of deliveries, including this one.
    pub delivered: u64,
    /// The token for responding to this delivery.
    pub receipt: Receipt,
    /// The message, or why it does not decode.
    pub content: DeliveryContent,
}

/// The content of a delivery.
#[derive(Debug, Clone)]
pub enum DeliveryContent {
    /// A message.
    Message(Message),
    /// Data that does not decode as a message.
    Undecodable {
        /// A placeholder message: the source is the broker's address, the id is the position, the
        /// topic is the subject and the body is the raw bytes.
        stands_for: Message,
        /// The decoding error.
        error: String,
    },
}
