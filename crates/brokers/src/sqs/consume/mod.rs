//! An SQS queue as a subscription for [`sendoff_core::Consumer`].
//!
//! A standard queue has no order and no message positions, so use
//! [`sendoff_core::consumer::KeyOrder::Free`]. In a FIFO queue, SQS holds back a group's later
//! messages until the earlier one is deleted, and each request receives one message.

mod batcher;
mod pace;
mod read;

use std::collections::VecDeque;
use std::fmt;
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use aws_sdk_sqs::Client;
use aws_sdk_sqs::types::{Message as Received, MessageSystemAttributeName, QueueAttributeName};
use sendoff_amazon::{Amazon, explain};
use sendoff_core::consumer::{
    BrokerBacklog, BrokerQueue, Delivery, Outstanding, Receipt, Subscription,
};
use sendoff_core::{Error, ErrorKind, Message, Result};
use tokio::sync::{Mutex, OnceCell};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::SqsAddress;
use super::queue::find;
use crate::queue_name;
use batcher::{Action, Batcher};
use pace::{HIDE_MAX, Pace};
#[cfg(test)]
pub(super) use read::delivery;

/// The most messages in one response.
const RECEIVE_MAX: usize = 10;
/// How long shutdown waits for running receives.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(1_500);

/// Options of an [`SqsSubscription`].
#[derive(Debug, Clone)]
pub struct SqsOptions {
    /// The visibility timeout, in whole seconds; 30 s by default. The consumer extends it while it
    /// has the message, so it bounds the delay after a crash. SQS allows 12 h per receive in total.
    pub visibility: Duration,
}

impl Default for SqsOptions {
    fn default() -> Self {
        Self { visibility: Duration::from_secs(30) }
    }
}

/// Receives from one queue. It connects on first use.
pub struct SqsSubscription {
    address: SqsAddress,
    shown: String,
    options: SqsOptions,
    client: Client,
    queue: OnceCell<Queue>,
    inbound: Mutex<Inbound>,
    pace: std::sync::Mutex<Pace>,
}

/// The queue's URL and its acknowledgement batcher.
#[derive(Debug)]
struct Queue {
    url: String,
    batcher: Batcher,
}

/// Running receives, and messages that the consumer has not taken yet.
#[derive(Default)]
struct Inbound {
    /// They outlive a cancelled call, whose messages would otherwise stay hidden.
    receives: JoinSet<Result<Vec<Received>>>,
    here: VecDeque<Delivery>,
    /// Since when the consumer has been waiting for its last receives.
    stopped_at: Option<Instant>,
}

impl fmt::Debug for SqsSubscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SqsSubscription").field("address", &self.shown).finish_non_exhaustive()
    }
}

impl SqsSubscription {
    /// Subscribes to a queue. `amazon` must be configured for the queue's region.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] if the visibility timeout is not between 1 s and 12 h.
    pub fn new(address: SqsAddress, amazon: &Amazon, options: SqsOptions) -> Result<Self> {
        let seconds = options.visibility.as_secs();
        if seconds == 0 || seconds > HIDE_MAX.as_secs() {
            let what = "the visibility timeout must be between 1 s and 12 h";
            return Err(Error::invalid("reading a subscription", what));
        }
        Ok(Self {
            shown: address.to_string(),
            address,
            options,
            client: Client::new(amazon.config()),
            queue: OnceCell::new(),
            inbound: Mutex::default(),
            pace: Pace::new().into(),
        })
    }

    async fn queue(&self) -> Result<&Queue> {
        let found = self.queue.get_or_try_init(|| async {
            let url = find(&self.client, &self.address).await?;
            Ok(Queue { batcher: Batcher::new(self.client.clone(), url.clone()), url })
        });
        found.await
    }

    fn pace(&self) -> MutexGuard<'_, Pace> {
        self.pace.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// One response may have several messages of a FIFO group, but SQS sends none while one is in
    /// flight.
    fn batch_size(&self) -> usize {
        if self.address.is_fifo() { 1 } else { RECEIVE_MAX }
    }

    /// Starts receives for up to `max` messages in total.
    fn start_receives(&self, url: &str, max: usize, inbound: &mut Inbound) {
        let (each, mut pace) = (max.min(self.batch_size()), self.pace());
        let width = pace.width.min(max / each);
        if inbound.receives.len() >= width {
            return;
        }
        let asked = self
            .client
            .receive_message()
            .queue_url(url)
            .max_number_of_messages(i32::try_from(each).unwrap_or(1))
            .wait_time_seconds(seconds(pace.poll_time()))
            .visibility_timeout(seconds(self.options.visibility))
            .message_system_attribute_names(MessageSystemAttributeName::ApproximateReceiveCount)
            .message_system_attribute_names(MessageSystemAttributeName::MessageGroupId)
            .message_system_attribute_names(MessageSystemAttributeName::SentTimestamp)
            .message_attribute_names("All");
        for _ in inbound.receives.len()..width {
            let (asked, shown) = (asked.clone(), self.shown.clone());
            inbound.receives.spawn(async move {
                let received = asked.send().await;
                let received =
                    received.map_err(|error| explain("receiving messages", &shown, error))?;
                Ok(received.messages.unwrap_or_default())
            });
        }
    }

    /// Waits for one receive and buffers its messages. Cancel-safe.
    async fn finish_receive(&self, inbound: &mut Inbound) -> Result<()> {
        let Some(joined) = inbound.receives.join_next().await else { return Ok(()) };
        let (queue, mut pace) = (self.address.queue(), self.pace());
        let received = joined
            .map_err(|error| {
                Error::new(ErrorKind::Unexpected, "receiving messages").caused_by(error)
            })?
            .inspect_err(|_| pace.failed())?;
        let group = received.first().and_then(|first| read::fifo_group(queue, first));
        let bytes = received.iter().filter_map(Received::body).map(str::len).sum();
        pace.responded(received.len() == self.batch_size(), group);
        pace.limit_to_size(bytes);
        for message in &received {
            match read::receive(queue, message, &self.address.naming) {
                Ok(delivery) => {
                    pace.received(&delivery.receipt.0, self.options.visibility);
                    inbound.here.push_back(delivery);
                }
                Err(error) => tracing::warn!(queue, %error, "skipped an unreadable SQS message"),
            }
        }
        Ok(())
    }

    async fn enqueue(&self, receipt: &Receipt, action: Action) -> Result<()> {
        self.queue().await?.batcher.enqueue(receipt.0.clone(), action);
        Ok(())
    }

    /// Buffers the messages of the running receives. Cancel-safe.
    async fn finish_receives(&self, inbound: &mut Inbound) {
        while !inbound.receives.is_empty() {
            // A failed receive has no messages.
            drop(self.finish_receive(inbound).await);
        }
    }

    /// Returns prefetched messages to the queue, or they would stay hidden until they time out.
    async fn release_prefetched(&self, batcher: &Batcher) {
        let mut inbound = self.inbound.lock().await;
        let deadline = inbound.stopped_at.unwrap_or_else(Instant::now) + RESPONSE_TIMEOUT;
        let _ = timeout_at(deadline, self.finish_receives(&mut inbound)).await;
        for delivery in inbound.here.drain(..) {
            self.pace().finished(&delivery.receipt.0);
            batcher.enqueue(delivery.receipt.0, Action::Hide(0));
        }
    }

    /// Returns the sum of these attributes. They take one request, because requests are billed.
    async fn attributes(&self, names: &[QueueAttributeName]) -> Result<u64> {
        let asked = self.client.get_queue_attributes().queue_url(&self.queue().await?.url);
        let found = asked.set_attribute_names(Some(names.to_vec())).send().await;
        let found =
            found.map_err(|error| explain("reading queue attributes", &self.shown, error))?;

        let number = |name: &QueueAttributeName| {
            let value = found.attributes().and_then(|all| all.get(name));
            value.and_then(|value| value.parse::<u64>().ok()).ok_or_else(|| {
                Error::new(ErrorKind::Unexpected, "reading queue attributes")
                    .subject(self.shown.clone())
                    .detail(format!("the response has no {}", name.as_str()))
            })
        };
        names.iter().map(number).sum()
    }
}

fn seconds(time: Duration) -> i32 {
    let whole = time.as_secs() + u64::from(time.subsec_nanos() > 0);
    i32::try_from(whole.min(HIDE_MAX.as_secs())).unwrap_or(0)
}

#[async_trait]
impl Subscription for SqsSubscription {
    fn address(&self) -> &str {
        &self.shown
    }

    fn queues(&self) -> Vec<BrokerQueue> {
        let address = &self.address;
        let parts = ["sqs", address.region(), address.queue()];

        let mut queue = queue_name::describe(&parts, &[], &address.naming);
        queue.servers = vec![address.account().unwrap_or_default().to_owned()];
        queue.is_named = true;
        vec![queue]
    }

    fn keeps_other_topics(&self) -> bool {
        self.address.other_topics.are_kept()
    }

    fn decode_again(&self, placeholder: &Message) -> Result<Message> {
        read::decode_again(placeholder, &self.address.naming)
    }

    fn ack_wait(&self) -> Duration {
        self.options.visibility
    }

    async fn next(&self, max: usize) -> Result<Vec<Delivery>> {
        let mut inbound = self.inbound.lock().await;
        if max == 0 {
            // The final call. `outstanding` returns the messages of running receives to the queue.
            return Ok(inbound.here.drain(..).collect());
        }
        inbound.stopped_at = None;
        if inbound.here.is_empty() {
            self.start_receives(&self.queue().await?.url, max, &mut inbound);
            self.finish_receive(&mut inbound).await?;
        }
        let count = max.min(inbound.here.len());
        Ok(inbound.here.drain(..count).collect())
    }

    async fn remaining(&self) -> Result<Vec<Delivery>> {
        let mut inbound = self.inbound.lock().await;
        inbound.stopped_at.get_or_insert_with(Instant::now);
        self.finish_receives(&mut inbound).await;
        Ok(inbound.here.drain(..).collect())
    }

    async fn acknowledge(&self, receipt: &Receipt) -> Result<()> {
        self.pace().finished(&receipt.0);
        self.enqueue(receipt, Action::Delete).await
    }

    async fn give_back(&self, receipt: &Receipt, after: Duration) -> Result<()> {
        let after = self.pace().hide(&receipt.0, after);
        self.pace().finished(&receipt.0);
        self.enqueue(receipt, Action::Hide(seconds(after))).await
    }

    async fn terminate(&self, receipt: &Receipt) -> Result<()> {
        self.acknowledge(receipt).await
    }

    async fn keep(&self, receipt: &Receipt) -> Result<()> {
        let allowed = self.pace().hide(&receipt.0, self.options.visibility);
        if allowed.is_zero() {
            tracing::warn!(
                queue = self.shown,
                "a message has been in flight for 12 h; SQS will redeliver it"
            );
            return Ok(());
        }
        self.enqueue(receipt, Action::Hide(seconds(allowed))).await
    }

    async fn outstanding(&self) -> Result<Outstanding> {
        let batcher = &self.queue().await?.batcher;
        self.release_prefetched(batcher).await;
        batcher.flush().await;
        let hidden = QueueAttributeName::ApproximateNumberOfMessagesNotVisible;
        let messages = self.attributes(&[hidden]).await?;
        Ok(Outstanding { messages, up_to: u64::MAX, more: false })
    }

    fn is_ordered(&self) -> bool {
        false
    }

    fn orders_keys_itself(&self) -> bool {
        self.address.is_fifo()
    }

    async fn backlog(&self) -> Result<BrokerBacklog> {
        let visible = QueueAttributeName::ApproximateNumberOfMessages;
        let hidden = QueueAttributeName::ApproximateNumberOfMessagesNotVisible;
        let mut backlog = BrokerBacklog::of(self.attributes(&[visible, hidden]).await?);

        backlog.stall = self.queue().await?.batcher.denied.within(3 * self.options.visibility);
        Ok(backlog)
    }

    /// Always true: SQS cannot look up a message.
    async fn is_there(&self, _position: u64) -> Result<bool> {
        Ok(true)
    }

    async fn redelivers_for(&self) -> Result<Option<Duration>> {
        let seconds = self.attributes(&[QueueAttributeName::MessageRetentionPeriod]).await?;
        Ok(Some(Duration::from_secs(seconds)))
    }
}
