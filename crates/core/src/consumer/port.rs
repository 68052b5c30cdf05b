//! The port: where messages come from.

use std::fmt;
use std::time::Duration;

use async_trait::async_trait;

use crate::error::Result;
use crate::message::Message;

/// A broker's deliveries to one consumer, which the broker remembers: what is not acknowledged in time is
/// delivered again.
///
/// Everything that is asked of it may be lost on its way: then the message comes again, and the inbox
/// knows it.
#[async_trait]
pub trait Subscription: fmt::Debug + Send + Sync + 'static {
    /// The address as logs show it, without a password.
    fn address(&self) -> &str;

    /// After which time without a sign a delivery is made again.
    fn ack_wait(&self) -> Duration;

    /// The next deliveries, at most `max`, in the order in which the broker made them; none where none
    /// came for a moment. Dropped, it loses nothing.
    ///
    /// With `max` 0 it is the last call: nothing more is asked for, and what was sent and not taken yet
    /// is given, however many those are, so that it can be given back.
    ///
    /// # Errors
    /// Those of the broker. After one, deliveries may have been lost on their way, and come again in an
    /// order of their own.
    async fn next(&self, max: usize) -> Result<Vec<Delivery>>;

    /// The message is done: it does not come again.
    ///
    /// # Errors
    /// Those of the broker.
    async fn acknowledge(&self, receipt: &Receipt) -> Result<()>;

    /// The message is to come again, not before `after`.
    ///
    /// # Errors
    /// Those of the broker.
    async fn give_back(&self, receipt: &Receipt, after: Duration) -> Result<()>;

    /// The message will never be handled: it does not come again.
    ///
    /// # Errors
    /// Those of the broker.
    async fn terminate(&self, receipt: &Receipt) -> Result<()>;

    /// The message is being worked on: its time begins anew.
    ///
    /// # Errors
    /// Those of the broker.
    async fn keep(&self, receipt: &Receipt) -> Result<()>;

    /// What was delivered, to whomever, and is neither acknowledged nor terminated. What was told before
    /// is known to the broker when it answers.
    ///
    /// # Errors
    /// Those of the broker.
    async fn outstanding(&self) -> Result<Outstanding>;

    /// Whether the deliveries returned since the last call skipped any that the broker sent, as can
    /// happen between cluster nodes while the connection stays up. A consumer that keeps key order
    /// then waits until it holds everything [outstanding](Subscription::outstanding).
    fn take_gap(&self) -> bool {
        false
    }

    /// Whether the broker still has the message at this position.
    ///
    /// # Errors
    /// Those of the broker.
    async fn is_there(&self, position: u64) -> Result<bool>;

    /// How long after its sending a message can be delivered again; `None`: for ever.
    ///
    /// # Errors
    /// Those of the broker.
    async fn redelivers_for(&self) -> Result<Option<Duration>>;

    /// Gives up all deliveries, because the consumer has stopped or lost its lease. Needed for
    /// brokers that redeliver only after a consumer leaves. [`Subscription::next`] may follow.
    ///
    /// # Errors
    /// Those of the broker.
    async fn release(&self) -> Result<()> {
        Ok(())
    }
}

/// What a broker has handed out and has back from nobody.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Outstanding {
    /// So many messages.
    pub messages: u64,
    /// The highest position that the broker knows to have delivered. A broker that died may have forgotten
    /// its last deliveries: those are not counted, and what is here of them says nothing of the others.
    /// [`u64::MAX`] where the broker names none.
    pub up_to: u64,
    /// Whether there is more that it has, as far as it knows, never delivered.
    pub more: bool,
}

/// What answers a delivery: the broker's own text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Receipt(pub String);

/// A delivery of a message.
#[derive(Debug, Clone)]
pub struct Delivery {
    /// The message's place with the broker: the same at each delivery, and higher for later messages.
    pub position: u64,
    /// How often it was delivered, this time included.
    pub delivered: u64,
    /// What answers this delivery.
    pub receipt: Receipt,
    /// What was delivered.
    pub content: DeliveryContent,
}

/// What was delivered.
#[derive(Debug, Clone)]
pub enum DeliveryContent {
    /// A message.
    Message(Message),
    /// Something else.
    Undecodable {
        /// In a message's place: the source is the address, the id the position, the topic the subject,
        /// the body the bytes that came.
        stands_for: Message,
        /// What is wrong with it.
        error: String,
    },
}
