//! One call of a subscriber's handler.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::timeout;

use super::buffer::Job;
use super::handler::{Delivery, Outcome};
use super::parts::Parts;
use crate::consumer::DeliveryClaim;
use crate::inbox::ConsumerName;
use crate::publisher::{PublishClass, PublishError};
use crate::store::delivery::{GiveUp, Update};

/// How long the store may take to show that it is up.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The handler runs only if the update `before` is stored.
pub(super) fn call(
    parts: &Arc<Parts>,
    subscriber: usize,
    jobs: &[Job],
    before: Option<Update>,
) -> impl Future<Output = Outcome> + use<> {
    let deliveries = Vec::from_iter(jobs.iter().map(|job| delivery(parts, subscriber, job)));
    let parts = Arc::clone(parts);
    parts.progress.begun(jobs.len() as u64);
    async move {
        if let Some(update) = before
            && !parts.deliveries.update(&[update]).await.is_ok_and(|found| found == [true])
        {
            return Outcome::Cancelled;
        }
        let one = &parts.subscribers[subscriber];
        // A message that is retried can be quarantined again, which the inbox must not take for a duplicate.
        let give_up = deliveries.first().filter(|first| first.give_up.is_some());
        let consumer = give_up.and_then(|first| {
            ConsumerName::new(format!("{}:{}", one.name, first.claim.seq).as_str()).ok()
        });
        let members = deliveries.iter().filter(|one| one.member.is_some());
        let claims = Vec::from_iter(members.map(|one| one.claim.clone()));
        let handle = async {
            one.handler
                .handle(consumer.as_ref().unwrap_or(&one.name), deliveries, one.timeout)
                .await
        };
        match AssertUnwindSafe(handle).catch_unwind().await {
            Ok(Outcome::Failed(error)) if error.class() == PublishClass::Lost => {
                let is_up =
                    matches!(timeout(PROBE_TIMEOUT, parts.deliveries.queues()).await, Ok(Ok(_)));
                Outcome::Failed(if is_up {
                    error
                } else {
                    PublishError::unreachable(error.detail())
                })
            }
            Ok(Outcome::Applied) => keep_results(&parts, &claims).await,
            Ok(outcome) => outcome,
            Err(_) => Outcome::Failed(PublishError::failed("the handler panicked")),
        }
    }
}

async fn keep_results(parts: &Parts, claims: &[DeliveryClaim]) -> Outcome {
    for claim in claims {
        if let Some(result) = claim.take_result()
            && let Err(error) = parts.deliveries.keep_result(&result).await
        {
            return Outcome::Failed(PublishError::new(PublishClass::Lost, error.to_string()));
        }
    }
    Outcome::Applied
}

fn delivery(parts: &Parts, subscriber: usize, Job { row, message, .. }: &Job) -> Delivery {
    let mut claim = DeliveryClaim::new(row.seq, row.claim.unwrap_or_default());
    claim.isolation = parts.subscribers[subscriber].isolation;
    Delivery {
        message: message.clone(),
        claim,
        subscriber: row.subscriber.trim_end_matches(GiveUp::SUFFIX).to_owned(),
        attempt: row.attempts.saturating_add(1),
        is_last_attempt: parts.is_last_attempt(row),
        give_up: row.give_up.clone(),
        around: parts.around.clone(),
        completions: Arc::clone(&parts.completions),
        member: row.member.clone(),
    }
}
