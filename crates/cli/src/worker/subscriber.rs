//! The targets of subscribers' copies.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use sendoff::message::{TopicPattern, split_subscriber};
use sendoff::publisher::{PublishClass, PublisherLimits};
use sendoff::{Message, PublishError, Publisher};

use super::copy::original;
use super::crashes::Crashes;
use super::dispatch::Dispatcher;
use super::fan_out::takes;
use super::registry::Registry;

/// A subscriber of this worker.
#[derive(Debug)]
pub(super) struct Subscriber {
    pub(super) name: String,
    pub(super) address: String,
    pub(super) topics: Vec<TopicPattern>,
    /// Its place in the dispatcher.
    pub(super) queue: usize,
    pub(super) in_flight_max: usize,
    pub(super) dispatcher: Arc<Dispatcher>,
    pub(super) crashes: Arc<Crashes>,
    pub(super) registry: Registry,
}

impl Subscriber {
    /// A copy made for another version of the subscriber waits for as long as that one runs.
    async fn pass_over(&self, message: &Message) -> Result<(), PublishError> {
        let subscribers = self.registry.load().await;
        let subscribers =
            subscribers.map_err(|error| PublishError::unreachable(error.to_string()))?;
        if subscribers.get(&self.name).is_some_and(|topics| takes(topics, message.topic())) {
            let class = PublishClass::Postponed { wait: Duration::from_secs(1) };
            return Err(PublishError::new(
                class,
                "only another version of the subscriber takes this topic",
            ));
        }
        tracing::warn!(
            event = "unsubscribed",
            subscriber = self.name,
            id = message.id(),
            source = message.source(),
            topic = message.topic(),
            "skipped a message, because its subscriber no longer takes the topic"
        );
        Ok(())
    }
}

#[async_trait]
impl Publisher for Subscriber {
    fn address(&self) -> &str {
        &self.address
    }

    fn limits(&self) -> PublisherLimits {
        PublisherLimits { in_flight_max: self.in_flight_max, ..PublisherLimits::default() }
    }

    /// The application times its handlers out, and the dispatcher notices if it does not.
    fn default_timeout(&self) -> Option<Duration> {
        Some(Duration::MAX)
    }

    fn keeps_default_timeout(&self) -> bool {
        true
    }

    async fn publish(&self, copy: &Message) -> Result<(), PublishError> {
        let message = original(copy, &self.name);
        let message = message.map_err(|error| PublishError::permanent(error.to_string()))?;
        if !takes(&self.topics, message.topic()) {
            return self.pass_over(&message).await;
        }
        let delivery = self.dispatcher.deliver(self.queue, message);
        self.crashes.watch(copy, &self.dispatcher, delivery).await
    }
}

/// All subscribers that this worker lacks. It is always unavailable, so the relay parks their copies.
#[derive(Debug)]
pub(super) struct Absent;

#[async_trait]
impl Publisher for Absent {
    fn address(&self) -> &str {
        "worker:"
    }

    async fn publish(&self, copy: &Message) -> Result<(), PublishError> {
        let name = split_subscriber(copy.topic()).unwrap_or_default().0;
        Err(PublishError::unreachable(format!(
            "this worker has no subscriber {name}, so its messages wait. That is normal during a \
             deploy. If it is gone for good, run `sendoff subscribers remove {name}`"
        )))
    }
}
