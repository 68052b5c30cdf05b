//! What the consumer does with a message once its handler has ended.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::{Engine, OUTAGE_WAIT_MAX};
use crate::backoff::Backoff;
use crate::consumer::queues::{Position, Work};
use crate::consumer::step::Handled;
use crate::consumer::work::{End, Ended};
use crate::relay::suspects::Verdict;

/// How long a stop waits for messages at the broker's delivery limit to be quarantined.
const RESCUE_WITHIN: Duration = Duration::from_secs(10);

impl Engine {
    /// Records what a result shows about the handler's receiver, and judges a failed publish.
    fn judge(&mut self, position: Position, started_at: Instant, end: &End) -> Option<Verdict> {
        let receiver = &mut self.retries.receiver;
        match end {
            End::Handled(..) => receiver.accepted(position, started_at),
            End::Quarantined | End::Delayed(..) => receiver.settled(position),
            End::Unpublished(_, error) => {
                let alone = self.queues.running() == 1;
                let backoff = self.parts.settings.backoff;
                return Some(receiver.failed(position, error, (started_at, alone), backoff));
            }
            _ => {}
        }
        None
    }

    pub(super) async fn ended(&mut self, ended: Option<Ended>) {
        let Some(Ended { work, started_at, mut end }) = ended else { return };
        let position = work.position;
        let verdict = self.judge(position, started_at, &end);
        if let (Some(Verdict::Attempt), End::Unpublished(error, _)) = (verdict, &end) {
            self.tasks.spawn(Arc::clone(&self.executor).count_attempt(work, error.clone()));
            return;
        }
        let was_retry = self.retries.ended(position);
        if was_retry {
            // Without key order, returning a message costs an attempt and may dead-letter it.
            self.retries.are_failing = matches!(end, End::Failed(_) | End::Unavailable(_))
                || (matches!(end, End::Postponed(..) | End::Unpublished(..)) && self.ordered());
        }
        if !matches!(end, End::StoreFailed(_) | End::Unavailable(_)) {
            self.store_failures_in_a_row = 0;
        }
        let consumer = self.parts.name.as_str();
        if matches!(end, End::Handled(..) | End::Failed(_) | End::Quarantined | End::Delayed(..))
            && !self.retries.receiver.is_down()
        {
            self.outage.responded(consumer);
        }

        if let Some(error) = end.error()
            && let Err(store_error) = self.rescue(position, error).await
        {
            end = End::StoreFailed(store_error);
        }
        self.apply(&work, end, verdict, was_retry).await;

        if self.queues.is_revoked(position) {
            self.queues.settle(position);
        }
        if matches!(position, Position::Quarantine(_)) && !self.queues.contains(position) {
            self.requeued_settled_at = Some(Instant::now());
        }
    }

    async fn apply(&mut self, work: &Work, end: End, verdict: Option<Verdict>, was_retry: bool) {
        let consumer = self.parts.name.as_str();
        let position = work.position;
        match end {
            End::Closed => self.queues.put_back(position),
            End::Handled(handled, others) => {
                let outcome = match handled {
                    Handled::First => "handled",
                    Handled::Repeat => "repeat",
                };
                tracing::debug!(consumer, outcome, "message consumed");
                self.counters.handled += u64::from(handled == Handled::First);
                self.counters.repeats += u64::from(handled == Handled::Repeat);
                self.acknowledge(position).await;
                for (other, _) in work.others.iter().take(others) {
                    self.acknowledge(*other).await;
                }
            }
            End::Quarantined => self.terminate(position).await,
            End::Held => match position {
                Position::Broker(_) => self.acknowledge(position).await,
                // A later poll returns it, once it is no longer blocked.
                Position::Quarantine(_) => drop(self.queues.settle(position)),
            },
            // It was rescued.
            End::Failed(_) | End::Delayed(..) if !self.queues.contains(position) => {}
            End::Delayed(_, wait) => self.delay(position, wait).await,
            End::Failed(error) => {
                let failure = (self.parts.clock.now(), error);
                self.parts.progress.update(|status| status.last_failure = Some(failure));
                self.counters.retried += 1;
                let failures = self.queues.failures(position).saturating_add(1);
                let wait = self.parts.settings.backoff.wait_with_jitter(failures);
                self.retry(position, wait).await;
            }
            End::StoreFailed(error) | End::Unavailable(error) => {
                self.store_failed(position, was_retry, &error);
            }
            End::Unpublished(..) if verdict != Some(Verdict::Outage) => {
                self.parts.progress.update(|status| status.postponed += 1);
                self.queues.put_back(position);
            }
            End::Unpublished(text, error) => {
                let pause = error.class().requested_delay().unwrap_or_default();
                self.postpone(position, was_retry, &text, pause);
            }
            End::Postponed(error, pause) => self.postpone(position, was_retry, &error, pause),
        }
    }

    async fn terminate(&mut self, position: Position) {
        self.counters.quarantined += 1;
        if let Some(receipt) = self.queues.settle(position) {
            self.responder.terminate(&receipt).await;
        }
    }

    async fn retry(&mut self, position: Position, wait: Duration) {
        match position {
            Position::Broker(_) => self.return_message(position, true, wait).await,
            Position::Quarantine(_) => {
                self.queues.count_failure(position);
                self.retries.receiver.delay(position, wait);
                self.queues.put_back(position);
            }
        }
    }

    async fn delay(&mut self, position: Position, wait: Duration) {
        self.parts.progress.update(|status| status.postponed += 1);

        match position {
            Position::Broker(_) => self.return_message(position, false, wait).await,
            Position::Quarantine(_) => {
                self.retries.receiver.delay(position, wait);
                self.queues.put_back(position);
            }
        }
    }

    /// Quarantines a key's messages in order, if the broker could drop some while they wait.
    async fn rescue(&mut self, position: Position, cause: &str) -> Result<(), String> {
        for work in self.queues.endangered(position) {
            if let End::StoreFailed(error) = self.executor.rescue(&work, cause).await {
                return Err(error);
            }
            self.terminate(work.position).await;
        }
        Ok(())
    }

    pub(super) async fn rescue_all(&mut self) {
        let rescue_keys = async {
            while let Some(position) = self.queues.newest_last_chance() {
                self.rescue(position, "the consumer stopped").await?;
            }
            Ok(())
        };

        let result = timeout(RESCUE_WITHIN, rescue_keys).await;
        if let Err(error) = result.unwrap_or_else(|elapsed| Err(elapsed.to_string())) {
            tracing::error!(
                consumer = self.parts.name.as_str(),
                error,
                "failed to quarantine messages at the broker's delivery limit; it may drop them"
            );
        }
    }

    fn store_failed(&mut self, position: Position, was_retry: bool, error: &str) {
        let consumer = self.parts.name.as_str();
        tracing::warn!(consumer, %error, "the store is unavailable; will retry");
        self.counters.store_failures += 1;
        self.store_failures_in_a_row = self.store_failures_in_a_row.saturating_add(1);
        // One failure may be just a deadlock; more count as an outage.
        if self.store_failures_in_a_row > 1 {
            self.parts.progress.ready.set(false);
        }
        self.back_off(position, was_retry, self.store_failures_in_a_row);
    }

    /// Keeps a message through an outage of a service that the handler needs.
    fn postpone(&mut self, position: Position, was_retry: bool, error: &str, pause: Duration) {
        let failures = self.outage.failed(self.parts.name.as_str(), error, pause);
        self.back_off(position, was_retry, failures);
        self.begins_at = self.begins_at.max(Instant::now() + pause);
    }

    /// Keeps a message for a retry that costs no attempt, and delays the next handlers.
    fn back_off(&mut self, position: Position, was_retry: bool, failures_in_a_row: u32) {
        self.queues.put_back(position);
        // Without jitter at the limit, one message could meet a restarting receiver every time.
        let Backoff { first, max } = self.parts.settings.backoff;
        let backoff = Backoff { first, max: max.min(OUTAGE_WAIT_MAX) };
        self.retries.not_before = Instant::now() + backoff.wait_with_jitter(failures_in_a_row);
        // A message that fails again says nothing about the untried ones.
        if !was_retry {
            self.begins_at = self.begins_at.max(self.retries.not_before);
        }
    }

    async fn acknowledge(&mut self, position: Position) {
        let receipt = self.queues.settle(position);
        match position {
            Position::Broker(_) => {
                if let Some(receipt) = receipt {
                    self.responder.acknowledge(receipt).await;
                }
            }
            Position::Quarantine(n) => {
                if let Err(error) = self.parts.store.settle_requeued(n).await {
                    // The entry will be read again, and the inbox will detect the duplicate.
                    tracing::debug!(%error, "failed to remove a handled message from quarantine");
                }
            }
        }
    }
}
