//! The [`Publisher`] for Kafka.

use std::fmt;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::join_all;
use sendoff_core::backend::Options;
use sendoff_core::publisher::{PublishBatch, PublisherLimits, RunLimits, RunResult};
use sendoff_core::{Message, PublishError, Publisher, Result};
use tokio::time::timeout;

use super::address::{Address, invalid};
use super::batch::Batcher;
use super::client::{Client, Failure};
use super::pace::IN_FLIGHT_MAX;
use super::parameters::PARAMETERS;
use super::producer::Producer;
use super::record::ORDER;
use crate::roles::Role;

const DESTROY_WAIT: Duration = Duration::from_secs(2);

/// Publishes to Kafka with an idempotent producer and `acks=all`. It connects on first use.
pub struct KafkaPublisher {
    client: Arc<Client>,
    batcher: Batcher,
}

impl KafkaPublisher {
    /// A publisher to `kafka://host:9092,host2:9092`. With `/TOPIC`, all messages go to that topic.
    ///
    /// # Errors
    /// The URL is invalid, or sets a librdkafka property that would break a guarantee or
    /// contradicts another.
    pub fn new(url: &str) -> Result<Self> {
        Self::open(url, &Options::default())
    }

    pub(super) fn open(url: &str, options: &Options) -> Result<Self> {
        let address = Address::open(url, options)?;
        if address.topics.len() > 1 {
            return Err(invalid("a target names at most one topic"));
        }
        Producer::check(&address.properties)?;
        Role::Publishing.warn_of_unused(PARAMETERS, url, &address.shown);

        let client = Arc::new(Client::new(address));
        Ok(Self { batcher: Batcher::new(Arc::clone(&client)), client })
    }

    async fn disconnect(&self, is_final: bool) {
        self.batcher.cancel().await;
        let producers = self.client.disconnect(is_final);
        let destroyed = join_all(producers.iter().map(|producer| producer.destroyed()));
        drop(timeout(DESTROY_WAIT, destroyed).await);
    }
}

#[async_trait]
impl Publisher for KafkaPublisher {
    fn address(&self) -> &str {
        &self.client.address.shown
    }

    fn limits(&self) -> PublisherLimits {
        let body_bytes_max = self.client.address.properties.record_bytes_max;
        PublisherLimits { in_flight_max: self.client.pace.in_flight_max(), body_bytes_max }
    }

    fn default_timeout(&self) -> Option<Duration> {
        // Our own timeouts come first, so that we can say which partition is stuck.
        Some(self.client.address.properties.throttled_timeout() + Duration::from_secs(2))
    }

    fn destination(&self, message: &Message) -> String {
        self.client.address.topics.first().map_or(message.topic(), String::as_str).to_owned()
    }

    fn check(&self, message: &Message) -> Result<(), PublishError> {
        self.client.record(message).map(drop)
    }

    async fn publish(&self, message: &Message) -> Result<(), PublishError> {
        self.client.publish(message, None, self.client.deadline()).await
    }

    fn hand_over(&self, batch: PublishBatch) -> Result<(), PublishBatch> {
        // Single publishes connect.
        if !self.client.batched().is_some_and(|producer| producer.is_open()) {
            return Err(batch);
        }
        self.batcher.push(batch);
        Ok(())
    }

    fn run_limits(&self, message: &Message) -> Option<RunLimits> {
        let topic = self.client.address.topics.first().map_or(message.topic(), String::as_str);
        let partitions = self.client.batched()?.cached(topic)?.ok()?;
        let partition = match message.headers().get(ORDER) {
            Some(_) => None,
            None => Some(self.client.record(message).ok()?.partition(&partitions)?),
        };
        // Otherwise a denied topic would keep retiring the producer that all runs share.
        self.client.check_holds(topic, partition).ok()?;
        let group = BuildHasherDefault::<DefaultHasher>::new().hash_one((topic, partition));
        Some(RunLimits::new(IN_FLIGHT_MAX).with_group(group))
    }

    async fn publish_run(&self, messages: &[Arc<Message>]) -> RunResult {
        // After an outage, a single publish reconnects first.
        if self.client.batched().is_some_and(|producer| producer.failure().is_some()) {
            return RunResult::declined();
        }
        let records: Vec<_> =
            messages.iter().map_while(|next| self.client.record(next).ok()).collect();
        let mut confirmed = 0;
        match self.client.send_run(&records, &mut confirmed).await {
            Err(Failure::Final(error)) => RunResult::failed(confirmed, error),
            // The relay publishes the rest one at a time, which finds a rejected record.
            _ => RunResult::confirmed(confirmed),
        }
    }

    async fn reset(&self) {
        self.disconnect(false).await;
    }

    async fn close(&self) {
        self.disconnect(true).await;
    }
}

impl Drop for KafkaPublisher {
    fn drop(&mut self) {
        self.client.disconnect(true);
    }
}

impl fmt::Debug for KafkaPublisher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("KafkaPublisher").field(&self.client.address).finish()
    }
}
