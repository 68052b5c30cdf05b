//! Adapts a [`Feed`] to a [`Subscription`].

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use tokio::task::{JoinError, JoinSet};

use super::held::Held;
use super::{Feed, Fetched};
use crate::consumer::port::{BrokerBacklog, Delivery, Outstanding, Receipt, Subscription};
use crate::consumer::{BrokerQueue, Checkpoints};
use crate::error::{Error, ErrorKind, Result};
use crate::message::Message;

/// A message is redelivered unless it gets a response or a deadline extension within this time.
const ACK_WAIT: Duration = Duration::from_secs(30);
/// How often to check for free space while memory is full.
const FULL_POLL: Duration = Duration::from_millis(50);

/// A [`Subscription`] to a [`Feed`].
///
/// A failed message stays in memory and unacknowledged until it is retried. Fetching pauses while
/// 10,000 messages or 64 MiB are held.
pub struct FeedSubscription<F: Feed> {
    shared: Arc<Shared<F>>,
    /// At most one fetch. It runs as a task because the consumer frequently cancels `next`.
    fetch: tokio::sync::Mutex<JoinSet<Result<()>>>,
}

struct Shared<F: Feed> {
    feed: F,
    held: Mutex<Held<F::Handle>>,
}

impl<F: Feed> FeedSubscription<F> {
    /// Wraps a feed. Nothing is fetched until the consumer asks.
    #[must_use]
    pub fn new(feed: F) -> Self {
        let shared = Arc::new(Shared { feed, held: Mutex::new(Held::new()) });
        Self { shared, fetch: tokio::sync::Mutex::new(JoinSet::new()) }
    }
}

impl<F: Feed> fmt::Debug for FeedSubscription<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("FeedSubscription").field(&self.shared.feed.address()).finish()
    }
}

impl<F: Feed> Shared<F> {
    fn held(&self) -> MutexGuard<'_, Held<F::Handle>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn fetch(self: Arc<Self>, max: usize) -> Result<()> {
        let capacity = self.held().capacity().min(max);
        if capacity == 0 {
            tokio::time::sleep(FULL_POLL).await;
            return Ok(());
        }
        let batch = self.feed.fetch(capacity).await?;
        self.hold(batch).await
    }

    async fn hold(&self, batch: Vec<Fetched<F::Handle>>) -> Result<()> {
        for repeat in self.hold_unless_repeated(batch) {
            self.feed.acknowledge(&repeat).await?;
        }
        Ok(())
    }

    /// Returns the handles of messages that were handled already, and that the inbox would not recognize.
    fn hold_unless_repeated(&self, batch: Vec<Fetched<F::Handle>>) -> Vec<F::Handle> {
        let mut held = self.held();
        if batch.is_empty() {
            held.expect_no_repeats();
        }

        let mut repeats = Vec::new();
        for fetched in batch {
            let is_current = self.feed.is_current(&fetched.handle);
            if is_current && held.take_repeat(&fetched) {
                repeats.push(fetched.handle);
            } else if !self.feed.divides_keys() {
                held.renew_or_append(fetched, |handle| self.feed.is_current(handle));
            } else if is_current {
                held.append(fetched);
            }
        }
        repeats
    }
}

fn fetch_result(ended: Result<Result<()>, JoinError>) -> Result<()> {
    ended
        .map_err(|error| Error::new(ErrorKind::Unexpected, "receiving messages").caused_by(error))?
}

/// No message has position 0.
fn position(receipt: &Receipt) -> u64 {
    receipt.0.parse().unwrap_or(0)
}

#[async_trait]
impl<F: Feed> Subscription for FeedSubscription<F> {
    fn address(&self) -> &str {
        self.shared.feed.address()
    }

    fn queues(&self) -> Vec<BrokerQueue> {
        self.shared.feed.queues()
    }

    fn keeps_other_topics(&self) -> bool {
        self.shared.feed.keeps_other_topics()
    }

    fn decode_again(&self, placeholder: &Message) -> Result<Message> {
        self.shared.feed.decode_again(placeholder)
    }

    fn ack_wait(&self) -> Duration {
        ACK_WAIT
    }

    async fn next(&self, max: usize) -> Result<Vec<Delivery>> {
        if max == 0 {
            return Ok(Vec::new());
        }
        let mut fetch = self.fetch.lock().await;
        let (has_new, due) = {
            let held = self.shared.held();
            (held.has_new(), held.next_due())
        };
        if !has_new {
            if fetch.is_empty() {
                fetch.spawn(Arc::clone(&self.shared).fetch(max));
            }
            let ended = match due {
                Some(due) => tokio::time::timeout_at(due, fetch.join_next()).await.ok().flatten(),
                None => fetch.join_next().await,
            };
            if let Some(ended) = ended {
                fetch_result(ended)?;
            }
        }
        let deliveries = self.shared.held().deliver(max, self.ack_wait());
        Ok(deliveries)
    }

    async fn remaining(&self) -> Result<Vec<Delivery>> {
        let mut fetch = self.fetch.lock().await;
        if let Some(ended) = fetch.join_next().await {
            fetch_result(ended)?;
        }

        loop {
            let capacity = self.shared.held().capacity();
            if capacity == 0 || self.shared.held().has_new() {
                break;
            }

            let batch = self.shared.feed.fetch_remaining(capacity).await?;
            if batch.is_empty() {
                break;
            }
            self.shared.hold(batch).await?;
        }

        let deliveries = self.shared.held().deliver(usize::MAX, self.ack_wait());
        Ok(deliveries)
    }

    async fn acknowledge(&self, receipt: &Receipt) -> Result<()> {
        let position = position(receipt);
        let handle = self.shared.held().handle(position);
        let Some(handle) = handle else { return Ok(()) };
        if self.shared.feed.is_current(&handle) {
            self.shared.feed.acknowledge(&handle).await?;
        } else {
            self.shared.held().expect_repeat(position, &handle);
        }
        self.shared.held().remove(position, &handle);
        Ok(())
    }

    async fn give_back(&self, receipt: &Receipt, after: Duration) -> Result<()> {
        self.shared.held().postpone(position(receipt), after);
        Ok(())
    }

    async fn terminate(&self, receipt: &Receipt) -> Result<()> {
        self.acknowledge(receipt).await
    }

    async fn keep(&self, receipt: &Receipt) -> Result<()> {
        self.shared.held().postpone(position(receipt), self.ack_wait());
        Ok(())
    }

    async fn outstanding(&self) -> Result<Outstanding> {
        let messages = u64::try_from(self.shared.held().outstanding()).unwrap_or(u64::MAX);
        Ok(Outstanding { messages, up_to: u64::MAX, more: false })
    }

    async fn is_there(&self, position: u64) -> Result<bool> {
        let handle = self.shared.held().handle(position);
        Ok(handle.is_some())
    }

    async fn redelivers_for(&self) -> Result<Option<Duration>> {
        self.shared.feed.redelivers_for().await
    }

    async fn release(&self) -> Result<()> {
        let mut fetch = self.fetch.lock().await;
        fetch.shutdown().await;
        self.shared.held().clear();
        self.shared.feed.release().await
    }

    fn use_checkpoints(&self, checkpoints: Checkpoints) {
        self.shared.feed.use_checkpoints(checkpoints);
    }

    fn is_last_chance(&self, delivery: &Delivery) -> bool {
        self.shared.held().is_last_chance(delivery.position)
    }

    fn check_key_order(&self) -> Result<()> {
        self.shared.feed.check_key_order()
    }

    fn can_hold(&self) -> bool {
        self.shared.feed.can_hold()
    }

    fn divides_keys(&self) -> bool {
        self.shared.feed.divides_keys()
    }

    fn take_revoked(&self) -> Vec<u64> {
        if !self.divides_keys() {
            return Vec::new();
        }
        self.shared.held().remove_revoked(|handle| self.shared.feed.is_current(handle))
    }

    async fn backlog(&self) -> Result<BrokerBacklog> {
        self.shared.feed.backlog().await
    }
}
