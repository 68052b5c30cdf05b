//! What a worker calls for a delivery.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use crate::consumer::{DeliveryClaim, Handled, HandlerError, Step, StepError, run_within};
use crate::inbox::ConsumerName;
use crate::message::Message;
use crate::publisher::{PublishClass, PublishError};

/// Runs a subscriber's transactions. Applications use a driver's [`Step`] instead; this is for
/// handlers that run elsewhere, such as in another process.
#[async_trait]
pub trait Handler: fmt::Debug + Send + Sync + 'static {
    /// The most deliveries that share a transaction, up to 100. If it fails, each runs again by itself.
    fn batch_max(&self) -> usize {
        1
    }

    /// In one transaction, admits each message to the subscriber's inbox, handles it if it is new, and
    /// checks its claim. It enforces the timeout, and must not block its thread.
    async fn handle(
        &self,
        subscriber: &ConsumerName,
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
    /// - `Unreachable` and `Throttled` use no attempt, and make this worker slow the subscriber down.
    /// - `Lost`, for a lost connection, uses an attempt if it happens again while the database is up.
    Failed(PublishError),
    /// It was abandoned, because the application is stopping.
    Cancelled,
    /// The process that ran it died or froze.
    Crashed,
}

#[derive(Debug)]
pub(super) struct StepHandler(pub(super) Arc<dyn Step>);

#[async_trait]
impl Handler for StepHandler {
    async fn handle(
        &self,
        subscriber: &ConsumerName,
        mut deliveries: Vec<Delivery>,
        timeout: Duration,
    ) -> Outcome {
        let Some(Delivery { message, claim }) = deliveries.pop() else { return Outcome::Applied };
        let (step, name, lent) = (Arc::clone(&self.0), subscriber.clone(), claim.clone());
        let handle = async move { step.handle_claimed(&name, &message, &lent).await };
        let (class, error) = match run_within(timeout, handle).await {
            Ok(Ok(Handled::First)) => return Outcome::Applied,
            Ok(Ok(Handled::Repeat)) => return Outcome::Duplicate,
            Ok(Err(StepError::Handler(error))) => return Outcome::Failed(classify(&error)),
            Ok(Err(StepError::Store(error))) => (PublishClass::Lost, error.to_string()),
            Err(error) => (PublishClass::Failed, error),
        };
        let class = if claim.has_begun() { class } else { PublishClass::Unreachable };
        Outcome::Failed(PublishError::new(class, error))
    }
}

fn classify(error: &HandlerError) -> PublishError {
    let class = match (error.publish_error(), error.pause()) {
        _ if error.is_permanent() => PublishClass::Permanent,
        (Some(cause), _) => cause.class(),
        (None, Some(wait)) => PublishClass::Throttled { wait },
        (None, None) => PublishClass::Failed,
    };
    PublishError::new(class, error.to_string())
}
