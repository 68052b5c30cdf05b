//! Handlers that run in this process: a driver's step, or a function that may end with one.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::OptionFuture;
use tokio::sync::Semaphore;

use super::context;
use super::handler::{Delivery, Handler, Outcome, classify};
use super::write_turns::WriteTurns;
use crate::barrier::late::{LateAcks, tolerating};
use crate::consumer::{
    DeliveryClaim, ENDS_WITHIN, Handled, HandlerError, Handling, Step, StepError, run_within,
};
use crate::inbox::ConsumerName;
use crate::message::Message;
use crate::publisher::{PublishClass, PublishError};

/// The one transaction that a handler [without a transaction](crate::worker::Subscriber::without_transaction) may end with.
#[derive(Debug)]
pub struct Completion {
    consumer: ConsumerName,
    message: Message,
    claim: DeliveryClaim,
    verdict: Verdict,
    /// `None` if the worker has counted the transaction already.
    turns: Option<Arc<Semaphore>>,
    write_turns: Option<Arc<WriteTurns>>,
}

impl Completion {
    fn new(
        consumer: &ConsumerName,
        delivery: &Delivery,
        verdict: &Verdict,
        holds_transaction: bool,
    ) -> Self {
        Self {
            consumer: consumer.clone(),
            message: delivery.message.clone(),
            claim: delivery.claim.clone(),
            verdict: verdict.clone(),
            turns: (!holds_transaction).then(|| Arc::clone(&delivery.completions)),
            write_turns: delivery.write_turns.clone(),
        }
    }

    /// Gives the step this body instead of the message's own, such as a service's response.
    #[must_use]
    pub fn body(self, body: impl Into<Bytes>) -> Self {
        Self { message: self.message.with_body(body.into()), ..self }
    }

    /// Runs a step in a transaction that also completes the delivery, so that its writes are applied once.
    /// The worker's concurrency limits how many such transactions run at once, so this may wait for a turn.
    ///
    /// # Errors
    /// If the step fails. The attempt then fails too, whatever the handler returns.
    pub async fn commit(self, step: &dyn Step) -> Result<(), HandlerError> {
        *self.verdict.get() =
            Some(Err(PublishError::failed("the handler did not wait for its transaction")));
        let _turn = OptionFuture::from(self.turns.as_deref().map(Semaphore::acquire)).await;
        let _write_turn = OptionFuture::from(self.write_turns.clone().map(WriteTurns::take)).await;
        let run = || step.handle_claimed(&self.consumer, &self.message, &self.claim);
        let is_late = |late: &LateAcks, error: &_| matches!(error, StepError::Handler(error) if failed_late(late, error));
        let result = tolerating(run, is_late).await.map_err(|error| match error {
            StepError::Handler(error) => error,
            StepError::Store(error) => HandlerError::unpublished(interrupted(
                &self.claim,
                PublishClass::Lost,
                error.to_string(),
            )),
        });
        *self.verdict.get() =
            Some(result.as_ref().copied().map_err(|error| classify(error, &self.message)));
        result.map(drop)
    }
}

/// What really happened, which neither a handler nor a hook can hide.
#[derive(Debug, Clone, Default)]
struct Verdict(Arc<Mutex<Option<Result<Handled, PublishError>>>>);

impl Verdict {
    fn get(&self) -> MutexGuard<'_, Option<Result<Handled, PublishError>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a failure, unless the message has been applied already.
    fn fail(&self, error: PublishError) {
        match &mut *self.get() {
            Some(Ok(_)) => {
                tracing::error!(event = "failed_after_commit", %error, "a handler failed after its message was applied, and will not run again")
            }
            verdict => *verdict = Some(Err(error)),
        }
    }
}

pub(in crate::worker) struct InProcess {
    pub(in crate::worker) work:
        Arc<dyn Fn(Delivery, Completion) -> Handling<'static> + Send + Sync>,
    pub(in crate::worker) holds_transaction: bool,
}

impl InProcess {
    pub(in crate::worker) fn of_step(step: Arc<dyn Step>) -> Arc<Self> {
        let work = move |_, completion: Completion| {
            let step = Arc::clone(&step);
            async move { completion.commit(&*step).await }.boxed()
        };
        Arc::new(Self { work: Arc::new(work), holds_transaction: true })
    }
}

impl fmt::Debug for InProcess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("InProcess")
    }
}

#[async_trait]
impl Handler for InProcess {
    fn holds_transaction(&self) -> bool {
        self.holds_transaction
    }

    fn takes_write_turns(&self) -> bool {
        true
    }

    async fn handle(
        &self,
        consumer: &ConsumerName,
        mut deliveries: Vec<Delivery>,
        timeout: Duration,
    ) -> Outcome {
        let Some(delivery) = deliveries.pop() else { return Outcome::Applied };
        let (verdict, claim) = (Verdict::default(), delivery.claim.clone());
        let (consumer, holds_transaction) = (consumer.clone(), self.holds_transaction);
        let (work, given, inner) = (Arc::clone(&self.work), delivery.clone(), verdict.clone());
        let handler = async move {
            let run = || {
                work(given.clone(), Completion::new(&consumer, &given, &inner, holds_transaction))
            };
            let result =
                tolerating(run, |late, error| inner.get().is_none() && failed_late(late, error))
                    .await;
            let handled = result.as_ref().map(|()| Handled::First);
            inner
                .get()
                .get_or_insert_with(|| handled.map_err(|error| classify(error, &given.message)));
            result
        };
        if !self.holds_transaction {
            claim.begin();
        }
        // A call's effects cannot be rolled back, so its key waits until the handler has really returned.
        // A schedule waits too, because it promises one run at a time.
        let ends_within =
            if self.holds_transaction && !delivery.is_tick() { ENDS_WITHIN } else { Duration::MAX };
        let attempt = context::run(delivery.clone(), handler.boxed());
        #[cfg(feature = "opentelemetry")]
        let span = super::trace::begin(&delivery);
        #[cfg(feature = "opentelemetry")]
        let attempt = opentelemetry::trace::FutureExt::with_context(attempt, span.clone());
        match run_within(timeout, ends_within, attempt).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => verdict.fail(classify(&error, &delivery.message)),
            Err(error) => verdict.fail(interrupted(&claim, PublishClass::Failed, error)),
        }
        let outcome = match verdict.get().take() {
            Some(Ok(Handled::First)) => Outcome::Applied,
            Some(Ok(Handled::Repeat)) => Outcome::Duplicate,
            Some(Err(error)) => Outcome::Failed(error),
            None => {
                Outcome::Failed(PublishError::failed("the `around` hook did not run the handler"))
            }
        };
        #[cfg(feature = "opentelemetry")]
        super::trace::end(&span, &outcome);
        outcome
    }
}

fn failed_late(late: &LateAcks, error: &HandlerError) -> bool {
    !error.is_permanent() && late.caused(error.cause())
}

fn interrupted(claim: &DeliveryClaim, class: PublishClass, error: String) -> PublishError {
    PublishError::new(if claim.has_begun() { class } else { PublishClass::Unreachable }, error)
}
