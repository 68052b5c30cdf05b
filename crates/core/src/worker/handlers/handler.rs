//! What a worker calls for a delivery.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::{Semaphore, watch};

use super::values::without_message_values;
use super::write_turns::WriteTurns;
use crate::barrier::{self, Json};
use crate::consumer::{DeliveryClaim, HandlerError, Handling};
use crate::inbox::ConsumerName;
use crate::message::Message;
use crate::publisher::{PublishClass, PublishError};
use crate::schedule::Tick;
use crate::store::delivery::{BatchMember, GiveUp, MemberResult};
use crate::time::Timestamp;

/// Runs a subscriber's transactions. Applications use a driver's step instead; this is for
/// handlers that run elsewhere, such as in another process.
#[async_trait]
pub trait Handler: fmt::Debug + Send + Sync + 'static {
    /// The most deliveries that share a transaction, up to 100. If it fails, each runs again by itself.
    fn batch_max(&self) -> usize {
        1
    }

    /// Whether the handler runs inside a transaction. Only such handlers count against the worker's concurrency.
    fn holds_transaction(&self) -> bool {
        true
    }

    /// Whether its transactions take the store's write lock, and its calls wait for [`Delivery::write_turn`].
    #[doc(hidden)]
    fn takes_write_turns(&self) -> bool {
        false
    }

    /// In one transaction, admits each message to the consumer's inbox, handles it if it is new, and
    /// checks its claim. This method must enforce the timeout, and must not block its thread.
    async fn handle(
        &self,
        consumer: &ConsumerName,
        deliveries: Vec<Delivery>,
        timeout: Duration,
    ) -> Outcome;
}

/// A message for a subscriber.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Delivery {
    /// The message.
    pub message: Message,
    /// The transaction must not commit once the delivery has lost this claim.
    pub claim: DeliveryClaim,
    /// The subscriber's name.
    pub subscriber: String,
    /// When the message was sent or taken from a broker, by the database's clock.
    pub sent_at: Timestamp,
    /// One more than the attempts that have failed.
    pub attempt: u32,
    /// Whether a failure quarantines the delivery.
    pub is_last_attempt: bool,
    /// Set for the handler of [`crate::worker::Subscriber::on_give_up`].
    pub give_up: Option<GiveUp>,
    pub(in crate::worker) around: Option<Around>,
    pub(in crate::worker) completions: Arc<Semaphore>,
    /// Only the calls of a store with one write lock have them.
    pub(in crate::worker) write_turns: Option<Arc<WriteTurns>>,
    pub(in crate::worker) member: Option<Box<BatchMember>>,
    pub(in crate::worker) abort: watch::Receiver<bool>,
}

impl Delivery {
    /// The id of the message's [batch](barrier::Barriers::fan_out).
    #[must_use]
    pub fn batch(&self) -> Option<&str> {
        self.message.headers().get(barrier::BATCH_HEADER)
    }

    /// Whether this is a run of a schedule. No other run starts until [`Handler::handle`] has returned, so that
    /// method should wait for a handler that outlasts its timeout.
    #[must_use]
    pub fn is_tick(&self) -> bool {
        self.message.topic() == Tick::TOPIC && self.give_up.is_none()
    }

    /// Whether [the message](crate::Outbox::abort) or [its batch](barrier::Barriers::abort) was aborted during
    /// this attempt. If the handler then fails, the message is skipped.
    /// If it succeeds, its transaction commits as usual.
    #[must_use]
    pub fn is_aborted(&self) -> bool {
        *self.abort.borrow()
    }

    /// Completes once [`Self::is_aborted`] is true.
    pub async fn aborted(&self) {
        let mut signal = self.abort.clone();
        if signal.wait_for(|is_aborted| *is_aborted).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// If the call's transaction must wait for its turn, the future does that. Dropping its output ends the turn.
    #[doc(hidden)]
    #[must_use]
    pub fn write_turn(&self) -> Option<impl Future<Output = impl Send + use<>> + Send + use<>> {
        self.write_turns.clone().map(WriteTurns::take)
    }

    /// Sets the message's result, which counts if this attempt succeeds.
    ///
    /// [`message_details`](crate::worker::message_details) has it for as long as the outcome is kept, and so does a batch's member.
    ///
    /// A result that exceeds the limits of a member's outcome is logged and dropped, and the message then has none.
    ///
    /// # Errors
    /// None, because a handler that has done its work must not fail over its result.
    pub fn set_result(&self, result: Json) -> barrier::Answer<()> {
        let text = result.as_str().to_owned();

        if barrier::Outcome::ok().with_result(result).encode().is_err() {
            drop((self.claim.take_result(), self.claim.take_delivery_result()));
            tracing::warn!(
                event = "result_dropped",
                subscriber = self.subscriber,
                id = self.message.id(),
                "the handler's result is too large, so it was not stored"
            );
            return Ok(());
        }

        if let Some(member) = self.member.as_deref().cloned() {
            self.claim.set_result(MemberResult::new(member, &self.subscriber, text.clone()));
        }
        self.claim.set_delivery_result(text);
        Ok(())
    }
}

/// How a handler's transaction ended.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Outcome {
    /// It committed.
    Applied,
    /// The inbox had the message already.
    Duplicate,
    /// It failed, and the error's class says how:
    ///
    /// - `Failed` uses an attempt, and `Permanent` quarantines.
    /// - `Postponed` uses none. Nor does `Throttled`, which pauses the subscriber in all workers.
    /// - `Unreachable` uses no attempt, and makes this worker slow the subscriber down.
    /// - `Lost`, for a lost connection, uses an attempt if it happens again while the database is up.
    Failed(PublishError),
    /// It was abandoned, because the application is stopping.
    Cancelled,
    /// The process that ran it died or froze.
    Crashed,
    /// The handler did not start, because too many earlier ones hang. This is treated like `Unreachable`,
    /// and also shows the subscriber as stuck.
    Stuck(PublishError),
}

/// The error of [`Outcome::Failed`] for a handler in this process.
pub(in crate::worker) fn classify(error: &HandlerError, message: &Message) -> PublishError {
    let class = match (error.publish_error(), error.pause()) {
        _ if error.is_permanent() => PublishClass::Permanent,
        (Some(cause), _) => return cause.clone(),
        (None, Some(Duration::ZERO)) => PublishClass::Unreachable,
        (None, Some(wait)) => PublishClass::Throttled { wait },
        (None, None) => PublishClass::Failed,
    };
    let text = error.to_string();
    let shown = without_message_values(&text, [message]);
    let failure = match error.is_undecodable() {
        true => PublishError::undecodable(shown),
        false => PublishError::new(class, shown),
    };
    failure.with_full_text(&text)
}

/// See [`crate::worker::WorkerBuilder::around`].
#[derive(Clone)]
pub(in crate::worker) struct Around(pub(in crate::worker) Arc<Hook>);

type Hook = dyn Fn(&Delivery, Handling<'static>) -> Handling<'static> + Send + Sync;

impl fmt::Debug for Around {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Around")
    }
}
