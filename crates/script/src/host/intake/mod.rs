//! Ingests broker deliveries into the host's outbox, from which its relay dispatches them.
//!
//! A [`sendoff_core::Consumer`] commits each delivery's messages together with its inbox admission,
//! then acknowledges it, so a repeated delivery is applied once. From there the event is queued,
//! retried and quarantined like its tenant's other events. A delivery that cannot become an event
//! goes to the inbox's quarantine, under the intake's name.

mod external;
#[cfg(feature = "s3")]
mod notification;
#[cfg(feature = "s3")]
mod objects;

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use sendoff_core::consumer::{
    ConsumerSettings, Handled, HandlerError, KeyOrder, Step, StepError, Subscription,
};
use sendoff_core::inbox::ConsumerName;
use sendoff_core::step::{self, StepEnd, StepStore};
use sendoff_core::store::OutboxStore;
use sendoff_core::{Consumer, Error, ErrorKind, Message, Wake};
use tokio::sync::{Notify, watch};

use super::OBJECT_SOURCE;
use super::superseded::Triggers;
pub use external::ExternalQueue;
#[cfg(feature = "s3")]
pub use objects::Notified;

/// Ingestion pauses while this many outbox messages are due.
const DUE_MAX: u32 = 10_000;
/// The minimum interval between backlog counts, and the interval as a multiple of the time that a
/// count takes. Some stores scan the rows to count them.
const COUNT_EVERY: Duration = Duration::from_secs(1);
const COUNT_COST_FACTOR: u32 = 10;
/// The handler timeout, long enough to wait for the backlog to drain.
const WAIT_MAX: Duration = Duration::from_secs(24 * 3_600);

/// A subscription whose deliveries become events.
#[derive(Debug, Clone)]
pub struct Intake {
    /// The consumer name under which the inbox deduplicates. It must stay the same.
    pub name: ConsumerName,
    /// The source of deliveries.
    pub subscription: Arc<dyn Subscription>,
    /// Whether the broker delivers in key order, which is then preserved.
    pub ordered: bool,
    /// How deliveries are converted to events.
    pub kind: IntakeKind,
}

/// The kind of deliveries that an intake receives.
#[derive(Debug, Clone)]
pub enum IntakeKind {
    /// Messages from external producers.
    Foreign(ExternalQueue),
    /// S3 notifications of created or changed objects.
    #[cfg(feature = "s3")]
    Objects(Vec<Notified>),
}

impl IntakeKind {
    /// Converts a delivery to outbox messages.
    #[cfg_attr(not(feature = "s3"), allow(unused_variables, reason = "only S3 needs the store"))]
    async fn messages(
        &self,
        steps: &dyn StepStore,
        delivered: &Message,
    ) -> Result<Vec<Message>, StepError> {
        match self {
            Self::Foreign(queue) => {
                let message = queue.message(delivered).map_err(StepError::Handler)?;
                Ok(vec![message])
            }
            #[cfg(feature = "s3")]
            Self::Objects(buckets) => objects::messages(steps, buckets, delivered).await,
        }
    }
}

/// Returns the settings of an intake's consumer.
pub(super) fn settings(intake: &Intake) -> ConsumerSettings {
    ConsumerSettings {
        order: if intake.ordered { KeyOrder::Kept } else { KeyOrder::Free },
        handler_timeout: WAIT_MAX,
        cancel_after: Duration::from_secs(2),
        accept_short_retention: true,
        ..ConsumerSettings::default()
    }
}

/// The consumer step that ingests one delivery.
pub(super) struct IntakeStep {
    pub(super) kind: IntakeKind,
    pub(super) steps: Arc<dyn StepStore>,
    pub(super) wake: Wake,
    pub(super) has_capacity: watch::Receiver<bool>,
    pub(super) arrivals: Arc<Notify>,
    pub(super) triggers: Arc<Triggers>,
}

impl fmt::Debug for IntakeStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TakeIn").field("kind", &self.kind).finish_non_exhaustive()
    }
}

#[async_trait]
impl Step for IntakeStep {
    async fn handle(
        &self,
        consumer: &ConsumerName,
        delivered: &Message,
    ) -> Result<Handled, StepError> {
        self.arrivals.notify_one();
        // The consumer extends the acknowledgement deadline meanwhile. This fails only at shutdown.
        let _ = self.has_capacity.clone().wait_for(|has_capacity| *has_capacity).await;
        let messages = self.kind.messages(&*self.steps, delivered).await?;
        let has_upload = messages.iter().any(|message| message.source() == OBJECT_SOURCE);
        let handled = step::Handled {
            consumer: consumer.as_str().to_owned(),
            source: delivered.source().to_owned(),
            id: delivered.id().to_owned(),
        };
        let mut step = step::Step { messages, handled: Some(handled), ..step::Step::default() };
        let mut ended = self.steps.commit(&step).await;
        if ended.as_ref().is_err_and(|error| error.kind() == ErrorKind::Duplicate) {
            // An earlier delivery already sent one of the messages, so commit them separately.
            ended = self.one_by_one(&mut step).await;
        }
        match ended {
            Ok(StepEnd::Committed) => {
                self.wake.wake();
                if has_upload {
                    self.triggers.uploaded();
                }
                Ok(Handled::First)
            }
            Ok(StepEnd::Repeated) => Ok(Handled::Repeat),
            Ok(StepEnd::Conflict(conflict)) => {
                let error = Error::new(ErrorKind::Conflict, "ingesting a message");
                Err(StepError::Store(error.detail(conflict.detail)))
            }
            Err(error) => Err(failed(error)),
        }
    }
}

impl IntakeStep {
    /// Sends each message that was not sent before, then commits the admission.
    async fn one_by_one(&self, step: &mut step::Step) -> sendoff_core::Result<StepEnd> {
        for message in std::mem::take(&mut step.messages) {
            let one = step::Step { messages: vec![message], ..step::Step::default() };
            match self.steps.commit(&one).await {
                Err(error) if error.kind() != ErrorKind::Duplicate => return Err(error),
                _ => {}
            }
        }
        self.steps.commit(step).await
    }
}

/// An invalid or oversized message fails permanently. Other errors do not count against it.
fn failed(error: Error) -> StepError {
    match error.kind() {
        ErrorKind::Invalid | ErrorKind::TooLarge => {
            StepError::Handler(HandlerError::permanent(error))
        }
        _ => StepError::Store(error),
    }
}

/// Runs the consumer until `stopping` is set or its sender is dropped.
pub(super) async fn run(consumer: Consumer, mut stopping: watch::Receiver<bool>) {
    let stop = async move { drop(stopping.wait_for(|stop| *stop).await) };
    match consumer.run(stop).await {
        Ok(counters) => tracing::debug!(tally = ?counters, "a queue consumer exited"),
        Err(error) => tracing::error!(%error, "stopped consuming from a queue"),
    }
}

/// Counts due messages for backpressure, until the task is dropped. Failing events do not count,
/// or one partner's outage would stop the intake of every tenant.
pub(super) async fn count(
    store: Arc<dyn OutboxStore>,
    has_capacity: watch::Sender<bool>,
    arrivals: Arc<Notify>,
    failing: impl Fn() -> usize,
) {
    loop {
        let begun = Instant::now();
        let limit = DUE_MAX.saturating_add(u32::try_from(failing()).unwrap_or(u32::MAX));
        match store.backlog(limit).await {
            Ok(backlog) => drop(has_capacity.send_replace(backlog.due < u64::from(limit))),
            Err(error) => tracing::debug!(%error, "failed to count due messages"),
        }
        tokio::time::sleep(COUNT_EVERY.max(COUNT_COST_FACTOR * begun.elapsed())).await;
        // Some stores bill each count, and an idle intake needs none.
        if *has_capacity.borrow() {
            arrivals.notified().await;
        }
    }
}
