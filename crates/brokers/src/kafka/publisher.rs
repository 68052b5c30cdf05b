//! Publishes records, and decides whether a failure concerns a record, its topic or the cluster.

use std::collections::HashMap;
use std::fmt;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::join_all;
use rdkafka::error::RDKafkaErrorCode as Code;
use sendoff_core::publisher::{PublishClass, PublisherLimits, RunLimits, RunResult};
use sendoff_core::{Message, PublishError, Publisher, Result};
use tokio::time::{Instant, timeout, timeout_at};

use super::address::{Address, invalid};
use super::producer::{Mode, Producer};
use super::record::Record;
use super::topic::{Partitions, is_missing, unusable};
use crate::lock::lock;

const IN_FLIGHT_MAX: usize = 10_000;
/// How often a record moves to another producer because of other records.
const RESENDS_MAX: usize = 8;
/// How long an unusable topic or partition is left alone.
const HOLD: Duration = Duration::from_secs(3);
const DESTROY_WAIT: Duration = Duration::from_secs(2);

/// Publishes to Kafka with an idempotent producer and `acks=all`. It connects on first use.
pub struct KafkaPublisher {
    address: Address,
    /// One producer per [`Mode`], started when needed. `None` after the close.
    producers: Mutex<Option<[Option<Arc<Producer>>; 3]>>,
    holds: Mutex<HashMap<(String, Scope), (PublishError, Instant)>>,
}

/// Which records of a topic are held back.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Scope {
    Topic,
    /// `None` stands for records that may go to any partition.
    Partition(Option<i32>),
}

enum Failure {
    Final(PublishError),
    /// Its producer was retired before the record left.
    Displaced,
    /// The broker rejected a whole batch.
    Rejected(Code),
}

impl From<PublishError> for Failure {
    fn from(error: PublishError) -> Self {
        Self::Final(error)
    }
}

impl KafkaPublisher {
    /// A publisher to `kafka://host:9092,host2:9092`. With `/TOPIC`, all messages go to that topic.
    ///
    /// # Errors
    /// The URL is invalid, or sets a librdkafka property that would break a guarantee.
    pub fn new(url: &str) -> Result<Self> {
        let address = Address::parse(url)?;
        if address.topics.len() > 1 {
            return Err(invalid("a target names at most one topic"));
        }
        let producers = Mutex::new(Some([None, None, None]));
        Ok(Self { address, producers, holds: Mutex::default() })
    }

    fn record<'a>(&'a self, message: &'a Message) -> Result<Record<'a>, PublishError> {
        if message.body().len() > self.address.properties.record_bytes_max {
            return Err(self.rejection(message, Code::MessageSizeTooLarge));
        }
        Record::new(message, self.address.topics.first().map_or(message.topic(), String::as_str))
    }

    fn producer(&self, mode: Mode, topic: &str) -> Result<Arc<Producer>, PublishError> {
        let mut producers = lock(&self.producers);
        let closed = || PublishError::unreachable("the publisher is closed");
        let slot = &mut producers.as_mut().ok_or_else(closed)?[mode as usize];
        if let Some(open) = slot.as_ref().filter(|producer| producer.is_open()) {
            return Ok(Arc::clone(open));
        }
        let started = Producer::start(&self.address.properties, mode, topic);
        let started = started.map_err(|error| PublishError::unreachable(error.to_string()))?;
        Ok(Arc::clone(slot.insert(started)))
    }

    fn batched(&self) -> Option<Arc<Producer>> {
        lock(&self.producers).as_ref()?[Mode::Batched as usize].clone()
    }

    /// The topic's partitions and the record's, if it can be sent now. Nothing is queued before a
    /// broker has responded, so a failure here is certain.
    async fn route(
        &self,
        producer: &Arc<Producer>,
        record: &Record<'_>,
        deadline: Instant,
    ) -> Result<(Partitions, Option<i32>), Failure> {
        let topic = record.topic;
        let partitions = match producer.cached(topic) {
            Some(cached) => cached,
            None => Box::pin(timeout_at(deadline, producer.look_up(topic)))
                .await
                .map_err(|_| PublishError::unreachable(producer.diagnosis.outage().to_string()))?,
        };
        if let Some(error) = producer.failure() {
            return Err(PublishError::unreachable(error.detail()).into());
        }
        let partitions = partitions.map_err(|code| match code {
            Code::PurgeQueue => Failure::Displaced,
            _ => self.hold(topic, Scope::Topic, &unusable(topic, code, "Write")),
        })?;
        let partition = record.partition(&partitions);
        self.check_holds(topic, partition)?;
        match partition {
            Some(number) if number >= partitions.count => {
                let count = partitions.count;
                let detail = format!("topic {topic} has no partition {number}: it has {count}");
                Err(PublishError::failed(detail).into())
            }
            Some(number) if partitions.leaderless.contains(&number) => {
                let detail =
                    format!("partition {number} of {topic} has no leader; start a replica");
                Err(self.hold(topic, Scope::Partition(partition), &detail))
            }
            _ => Ok((partitions, partition)),
        }
    }

    fn check_holds(&self, topic: &str, partition: Option<i32>) -> Result<(), PublishError> {
        let holds = lock(&self.holds);
        if holds.is_empty() {
            return Ok(());
        }
        let scopes = [Scope::Topic, Scope::Partition(partition)].into_iter();
        let mut found = scopes.filter_map(|scope| holds.get(&(topic.to_owned(), scope)));
        found.find(|(_, at)| at.elapsed() < HOLD).map_or(Ok(()), |(error, _)| Err(error.clone()))
    }

    /// Postpones this record and, for a while, others like it. They use no attempts, and do not
    /// fill the relay's in-flight limit.
    fn hold(&self, topic: &str, scope: Scope, reason: &dyn fmt::Display) -> Failure {
        let error = PublishError::new(PublishClass::Postponed { wait: HOLD }, reason.to_string());
        let (mut holds, key) = (lock(&self.holds), (topic.to_owned(), scope));
        if holds.get(&key).is_none_or(|(_, at)| at.elapsed() >= HOLD) {
            tracing::warn!(target_address = self.address.shown, topic, %error, "messages are postponed");
            holds.retain(|_, (_, at)| at.elapsed() < HOLD);
            holds.insert(key, (error.clone(), Instant::now()));
        }
        error.into()
    }

    /// What a failed delivery report means.
    fn classify(
        &self,
        producer: &Producer,
        topic: &str,
        partition: Option<i32>,
        code: Code,
    ) -> Failure {
        match code {
            Code::MessageSizeTooLarge
            | Code::MessageBatchTooLarge
            | Code::InvalidRecord
            | Code::InvalidDifferentRecord
            | Code::InvalidMessage
            | Code::InvalidTimestamp
            | Code::InvalidTopic
            | Code::PolicyViolation => Failure::Rejected(code),
            Code::QueueFull => {
                let class = PublishClass::Throttled { wait: Duration::from_millis(100) };
                PublishError::new(class, "librdkafka's queue is full").into()
            }
            Code::MessageTimedOut => {
                // The next producer finds out whether the whole cluster is gone.
                producer.retire();
                let detail = format!(
                    "no acknowledgement for topic {topic} within delivery.timeout.ms; check its \
                     leaders, min.insync.replicas and advertised.listeners. {}",
                    producer.diagnosis.last_failure().unwrap_or_default()
                );
                self.hold(topic, Scope::Partition(partition), &detail.trim_end())
            }
            // A denied or deleted topic loses its partitions in librdkafka.
            _ if is_missing(code)
                || matches!(
                    code,
                    Code::TopicAuthorizationFailed
                        | Code::UnknownPartition
                        | Code::UnsupportedCompressionType
                ) =>
            {
                producer.mark_unusable(topic, code);
                self.hold(topic, Scope::Topic, &unusable(topic, code, "Write"))
            }
            _ => {
                producer.retire();
                let unsent = matches!(code, Code::PurgeQueue | Code::Fatal);
                match producer.failure() {
                    Some(error) => error.clone().into(),
                    None if unsent => Failure::Displaced,
                    None => PublishError::new(PublishClass::Lost, code.to_string()).into(),
                }
            }
        }
    }

    /// The error for a record that was rejected on its own.
    fn rejection(&self, message: &Message, code: Code) -> PublishError {
        match code {
            Code::MessageSizeTooLarge | Code::MessageBatchTooLarge => {
                PublishError::too_large(format!(
                    "the message has {} bytes; as a record it exceeds the topic's max.message.bytes or \
                 the URL's message.max.bytes ({})",
                    message.size_bytes(),
                    self.address.properties.record_bytes_max
                ))
            }
            Code::InvalidRecord if message.key().is_none() => {
                PublishError::permanent(format!("{code}; a compacted topic needs a key"))
            }
            // A checksum error may not happen again.
            Code::InvalidMessage => PublishError::failed(code.to_string()),
            _ => PublishError::permanent(code.to_string()),
        }
    }

    async fn send(
        &self,
        record: &Record<'_>,
        mode: Mode,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let producer = self.producer(mode, record.topic)?;
        let (_, partition) = self.route(&producer, record, deadline).await?;
        let report = async { producer.send(record, partition)?.report(deadline).await };
        report.await.map_err(|code| self.classify(&producer, record.topic, partition, code))
    }

    /// Sends the leading records that share a partition.
    async fn send_run(&self, records: &[Record<'_>], confirmed: &mut usize) -> Result<(), Failure> {
        let deadline = Instant::now() + self.address.properties.delivery_timeout;
        let Some(first) = records.first() else { return Ok(()) };
        let (topic, producer) = (first.topic, self.producer(Mode::Gapless, first.topic)?);
        let (partitions, partition) = self.route(&producer, first, deadline).await?;
        let Some(place) = partition.map(|number| (topic.to_owned(), number)) else { return Ok(()) };
        let same =
            |next: &&Record<'_>| next.topic == topic && next.partition(&partitions) == partition;
        let records = &records[..records.iter().take_while(same).count()];
        let (alone, together) = records.split_at(usize::from(!producer.is_sequenced(&place)));
        for part in [alone, together] {
            let queued = part.iter().map_while(|record| producer.send(record, partition).ok());
            let queued: Vec<_> = queued.collect();
            let is_complete = queued.len() == part.len();
            for sent in queued {
                sent.report(deadline).await.map_err(|code| {
                    producer.retire();
                    self.classify(&producer, topic, partition, code)
                })?;
                *confirmed += 1;
            }
            if !is_complete {
                return Ok(());
            }
        }
        producer.mark_sequenced(place);
        Ok(())
    }
}

#[async_trait]
impl Publisher for KafkaPublisher {
    fn address(&self) -> &str {
        &self.address.shown
    }

    fn limits(&self) -> PublisherLimits {
        let body_bytes_max = self.address.properties.record_bytes_max;
        PublisherLimits { in_flight_max: IN_FLIGHT_MAX, body_bytes_max }
    }

    fn default_timeout(&self) -> Option<Duration> {
        let properties = &self.address.properties;
        let longer = properties.delivery_timeout + Duration::from_secs(1);
        properties.get("delivery.timeout.ms").map(|_| longer)
    }

    fn check(&self, message: &Message) -> Result<(), PublishError> {
        self.record(message).map(drop)
    }

    async fn publish(&self, message: &Message) -> Result<(), PublishError> {
        let deadline = Instant::now() + self.address.properties.delivery_timeout;
        let (record, mut mode) = (self.record(message)?, Mode::Batched);
        for _ in 0..=RESENDS_MAX {
            match self.send(&record, mode, deadline).await {
                Ok(()) => return Ok(()),
                Err(Failure::Final(error)) => return Err(error),
                Err(Failure::Rejected(code)) if mode == Mode::Isolated => {
                    return Err(self.rejection(message, code));
                }
                Err(Failure::Rejected(_)) => mode = Mode::Isolated,
                Err(Failure::Displaced) => {}
            }
            // Timing out on the next producer would retire that one too.
            if Instant::now() + self.address.properties.delivery_timeout / 2 > deadline {
                break;
            }
        }
        let class = PublishClass::Postponed { wait: HOLD };
        Err(PublishError::new(class, "Kafka timed out or rejected a batch; will retry"))
    }

    fn run_limits(&self, message: &Message) -> Option<RunLimits> {
        let record = self.record(message).ok()?;
        let partition = record.partition(&self.batched()?.cached(record.topic)?.ok()?)?;
        // Otherwise a denied topic would keep retiring the producer that all runs share.
        self.check_holds(record.topic, Some(partition)).ok()?;
        let group = BuildHasherDefault::<DefaultHasher>::new().hash_one((record.topic, partition));
        Some(RunLimits::new(IN_FLIGHT_MAX).with_group(group))
    }

    async fn publish_run(&self, messages: &[Arc<Message>]) -> RunResult {
        // After an outage, a single publish reconnects first.
        if self.batched().is_some_and(|producer| producer.failure().is_some()) {
            return RunResult::declined();
        }
        let records: Vec<_> = messages.iter().map_while(|next| self.record(next).ok()).collect();
        let mut confirmed = 0;
        match self.send_run(&records, &mut confirmed).await {
            Err(Failure::Final(error)) => RunResult::failed(confirmed, error),
            // The relay publishes the rest one at a time, which finds a rejected record.
            _ => RunResult::confirmed(confirmed),
        }
    }

    async fn reset(&self) {
        let producers = lock(&self.producers).as_mut().map(std::mem::take);
        destroy(producers.unwrap_or_default(), "the connection was reset").await;
    }

    async fn close(&self) {
        let producers = lock(&self.producers).take();
        destroy(producers.unwrap_or_default(), "the publisher is closed").await;
    }
}

async fn destroy(producers: [Option<Arc<Producer>>; 3], reason: &str) {
    let mut destroyed = Vec::new();
    for producer in producers.iter().flatten() {
        producer.fail(reason);
        destroyed.push(producer.destroyed());
    }
    drop(timeout(DESTROY_WAIT, join_all(destroyed)).await);
}

impl Drop for KafkaPublisher {
    fn drop(&mut self) {
        for producer in lock(&self.producers).iter().flatten().flatten() {
            producer.fail("the publisher is closed");
        }
    }
}

impl fmt::Debug for KafkaPublisher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("KafkaPublisher").field(&self.address).finish()
    }
}
