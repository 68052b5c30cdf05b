//! One call of a subscriber's handler.

use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::FutureExt;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::attempt::AttemptResult;
use super::buffer::Job;
use crate::barrier::members::KNOWN_WITHIN;
use crate::consumer::DeliveryClaim;
use crate::inbox::ConsumerName;
use crate::publisher::{PublishClass, PublishError};
use crate::store::delivery::{BatchMember, Membership, Update};
use crate::worker::handlers::handler::Delivery;
use crate::worker::setup::Setup;

/// How long the store may take to show that it is up.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// What the engine keeps of a delivery that it has given to a handler.
pub(super) struct Control {
    pub(super) abort: watch::Sender<bool>,
    /// It has the handler's result.
    pub(super) claim: DeliveryClaim,
}

/// Stores the update `before`, if there is one, and then calls the handler. Each job gets a control.
pub(super) fn call(
    setup: &Arc<Setup>,
    subscriber: usize,
    jobs: &[Job],
    before: Option<Update>,
    called_at: Arc<OnceLock<Instant>>,
) -> (Vec<Control>, impl Future<Output = AttemptResult> + use<>) {
    let members = Vec::from_iter(jobs.iter().filter_map(|job| job.row.member.as_deref().cloned()));
    let has_waited =
        !members.is_empty() && jobs.iter().any(|job| job.may_be_older_than(KNOWN_WITHIN));
    let is_undecided = jobs.iter().any(|job| job.row.membership == Membership::Undecided);

    let (deliveries, controls): (Vec<_>, Vec<_>) =
        jobs.iter().map(|job| delivery(setup, subscriber, job)).unzip();
    let signals = Vec::from_iter(controls.iter().map(|control| control.abort.clone()));

    let setup = Arc::clone(setup);
    setup.progress.begun(jobs.len() as u64);
    let running = async move {
        if let Some(update) = before
            && !setup.deliveries.update(&[update]).await.is_ok_and(|found| found == [true])
        {
            return AttemptResult::Cancelled;
        }

        let call_handler = async {
            called_at.get_or_init(Instant::now);
            attempt(&setup, subscriber, deliveries).await
        };

        // The members of one call have the same batch.
        let Some((store, BatchMember { batch, .. })) =
            setup.deliveries.batches().zip(members.first())
        else {
            return call_handler.await;
        };
        // A member that is released here is skipped at its next claim.
        if has_waited && setup.cancellations.is_cancelled(store, batch).await {
            return AttemptResult::Cancelled;
        }

        let undecided = if is_undecided { &members[..] } else { &[] };
        let mut running = pin!(call_handler);
        tokio::select! {
            biased;
            result = &mut running => return result,
            () = setup.cancellations.aborted(store, batch, undecided) => {}
        };

        for signal in signals {
            signal.send_replace(true);
        }
        Some(running.await)
            .filter(|result| !result.blames_a_message())
            .unwrap_or(AttemptResult::Cancelled)
    };
    (controls, running)
}

async fn attempt(setup: &Setup, subscriber: usize, deliveries: Vec<Delivery>) -> AttemptResult {
    let one = &setup.subscribers[subscriber];
    // A message can be quarantined several times. Each give-up delivery has its own consumer name, so
    // that the inbox does not take it for a duplicate.
    let give_up = deliveries.first().filter(|first| first.give_up.is_some());
    let consumer = give_up.and_then(|first| {
        ConsumerName::new(format!("{}:{}", one.name, first.claim.seq).as_str()).ok()
    });
    let members = deliveries.iter().filter(|one| one.member.is_some());
    let claims = Vec::from_iter(members.map(|one| one.claim.clone()));
    let handle = async {
        one.handler.handle(consumer.as_ref().unwrap_or(&one.name), deliveries, one.timeout).await
    };
    match AssertUnwindSafe(handle).catch_unwind().await.map(AttemptResult::from) {
        Ok(AttemptResult::Disconnected(error)) => {
            match timeout(PROBE_TIMEOUT, setup.deliveries.queues()).await {
                Ok(Ok(_)) => AttemptResult::Disconnected(error),
                // The database is down for the worker too, so the message is not to blame.
                _ => AttemptResult::Unavailable(PublishError::unreachable(error.detail())),
            }
        }
        Ok(AttemptResult::Applied) => keep_results(setup, &claims).await,
        Ok(result) => result,
        Err(_) => AttemptResult::Failed(PublishError::failed("the handler panicked")),
    }
}

/// Stores the results of batch members whose handlers had no transaction to store them in.
async fn keep_results(setup: &Setup, claims: &[DeliveryClaim]) -> AttemptResult {
    for claim in claims {
        if let Some(result) = claim.take_result()
            && let Err(error) = setup.deliveries.keep_result(&result).await
        {
            return AttemptResult::Disconnected(PublishError::new(
                PublishClass::Lost,
                error.to_string(),
            ));
        }
    }
    AttemptResult::Applied
}

fn delivery(
    setup: &Setup,
    subscriber: usize,
    Job { row, message, .. }: &Job,
) -> (Delivery, Control) {
    let subscriber = &setup.subscribers[subscriber];
    let mut claim = DeliveryClaim::new(row.seq, row.claim.unwrap_or_default());
    claim.isolation = subscriber.isolation;
    let control = Control { abort: watch::Sender::new(false), claim: claim.clone() };

    // Any sender can write the header into the outbox.
    let is_from_outbox = row.message_seq != 0;
    let delivery = Delivery {
        message: if is_from_outbox { message.without_record() } else { message.clone() },
        claim,
        subscriber: row.owner().to_owned(),
        sent_at: row.created_at.unwrap_or(row.sent_at),
        attempt: row.attempts.saturating_add(1),
        is_last_attempt: setup.is_last_attempt(row),
        give_up: row.give_up.clone(),
        around: setup.around.clone(),
        completions: Arc::clone(&setup.completions),
        write_turns: setup.completion_turns.clone().filter(|_| !subscriber.holds_transaction()),
        member: row.member.clone(),
        abort: control.abort.subscribe(),
    };
    (delivery, control)
}
