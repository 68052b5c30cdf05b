//! Sends records, and decides whether a failure concerns a record, its topic or the cluster.

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rdkafka::error::RDKafkaErrorCode as Code;
use sendoff_core::publisher::PublishClass;
use sendoff_core::{Message, PublishError, Result};
use tokio::time::Instant;

use super::address::Address;
use super::pace::Pace;
use super::producer::{Mode, Producer, Queued, SKIPPED};
use super::record::Record;
use super::topic::{Partitions, is_missing, unusable};
use crate::lock::lock;

/// How often a record moves to another producer because of other records.
const RESENDS_MAX: usize = 8;
/// How long an unusable topic or partition is left alone.
const HOLD: Duration = Duration::from_secs(3);
/// How long the relay waits after the broker throttled a request.
const THROTTLED: PublishClass = PublishClass::Throttled { wait: Duration::from_secs(1) };

pub(super) struct Client {
    pub(super) address: Address,
    pub(super) pace: Arc<Pace>,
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

pub(super) enum Failure {
    Final(PublishError),
    /// Its producer was retired before the record left, or [skipped](SKIPPED) it. It is sent again.
    NotStored,
    /// The broker rejected a whole batch.
    Rejected(Code),
}

impl From<PublishError> for Failure {
    fn from(error: PublishError) -> Self {
        Self::Final(error)
    }
}

impl Client {
    pub(super) fn new(address: Address) -> Self {
        let pace = Arc::new(Pace::new(address.properties.delivery_timeout));
        let producers = Mutex::new(Some([None, None, None]));
        Self { address, pace, producers, holds: Mutex::default() }
    }

    pub(super) fn deadline(&self) -> Instant {
        Instant::now() + self.address.properties.delivery_timeout
    }

    pub(super) fn record<'a>(&'a self, message: &'a Message) -> Result<Record<'a>, PublishError> {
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
        let started = Producer::start(&self.address.properties, &self.pace, mode, topic);
        let started = started.map_err(|error| PublishError::unreachable(error.to_string()))?;
        Ok(Arc::clone(slot.insert(started)))
    }

    pub(super) fn batched(&self) -> Option<Arc<Producer>> {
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
            None => Box::pin(producer.within(deadline, producer.look_up(topic))).await.ok_or_else(
                || PublishError::unreachable(producer.diagnosis.outage().to_string()),
            )?,
        };
        if let Some(error) = producer.failure() {
            return Err(PublishError::unreachable(error.detail()).into());
        }
        let partitions = partitions.map_err(|code| match code {
            Code::PurgeQueue => Failure::NotStored,
            _ => self.hold(topic, Scope::Topic, &unusable(topic, code, "Write")).into(),
        })?;
        let partition = self.partition(&partitions, record)?;
        Ok((partitions, partition))
    }

    /// The record's partition, if that accepts records now.
    pub(super) fn partition(
        &self,
        partitions: &Partitions,
        record: &Record<'_>,
    ) -> Result<Option<i32>, Failure> {
        let (topic, partition) = (record.topic, record.partition(partitions));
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
                Err(self.hold(topic, Scope::Partition(partition), &detail).into())
            }
            _ => Ok(partition),
        }
    }

    pub(super) fn check_holds(
        &self,
        topic: &str,
        partition: Option<i32>,
    ) -> Result<(), PublishError> {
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
    fn hold(&self, topic: &str, scope: Scope, reason: &dyn fmt::Display) -> PublishError {
        let error = PublishError::new(PublishClass::Postponed { wait: HOLD }, reason.to_string());
        let (mut holds, key) = (lock(&self.holds), (topic.to_owned(), scope));
        if holds.get(&key).is_none_or(|(_, at)| at.elapsed() >= HOLD) {
            tracing::warn!(target_address = self.address.shown, topic, %error, "messages are postponed");
            holds.retain(|_, (_, at)| at.elapsed() < HOLD);
            holds.insert(key, (error.clone(), Instant::now()));
        }
        error
    }

    /// What a failed delivery report means.
    pub(super) fn classify(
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
            SKIPPED => Failure::NotStored,
            Code::ThrottlingQuotaExceeded => PublishError::new(THROTTLED, code.to_string()).into(),
            Code::QueueFull => {
                let class = PublishClass::Throttled { wait: Duration::from_millis(100) };
                PublishError::new(class, "librdkafka's queue is full").into()
            }
            Code::MessageTimedOut => {
                // The next producer finds out whether the whole cluster is gone.
                producer.retire();
                let detail = format!(
                    "no acknowledgement for topic {topic} within delivery.timeout.ms, so records \
                     may arrive twice; raise it if the broker is slow or throttling, or check the \
                     leaders, min.insync.replicas and advertised.listeners. {}",
                    producer.diagnosis.last_failure().unwrap_or_default()
                );
                let held = self.hold(topic, Scope::Partition(partition), &detail.trim_end());
                held.with_unknown_outcome().into()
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
                self.hold(topic, Scope::Topic, &unusable(topic, code, "Write")).into()
            }
            _ => {
                producer.retire();
                let unsent = matches!(code, Code::PurgeQueue | Code::Fatal);
                match producer.failure() {
                    Some(error) => error.clone().into(),
                    None if unsent => Failure::NotStored,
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
            // Event Hubs throttles with this code, so it never proves that the record is at fault.
            Code::PolicyViolation => PublishError::new(
                THROTTLED,
                format!("{code}; check the broker's throughput quota and record policies"),
            ),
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
        let report = async {
            let mut queued = Queued::new(&producer);
            queued.push(0, record, partition)?;
            queued.next(deadline).await.ok_or(Code::MessageTimedOut)?.1
        };
        report.await.map_err(|code| self.classify(&producer, record.topic, partition, code))
    }

    /// Publishes one message. `failure` is the result of an attempt as part of a batch.
    pub(super) async fn publish(
        &self,
        message: &Message,
        mut failure: Option<Failure>,
        deadline: Instant,
    ) -> Result<(), PublishError> {
        let (record, mut mode) = (self.record(message)?, Mode::Batched);
        for _ in 0..=RESENDS_MAX {
            let result = match failure.take() {
                Some(failure) => Err(failure),
                None => self.send(&record, mode, deadline).await,
            };
            match result {
                Ok(()) => return Ok(()),
                Err(Failure::Final(error)) => return Err(error),
                Err(Failure::Rejected(code)) if mode == Mode::Isolated => {
                    return Err(self.rejection(message, code));
                }
                Err(Failure::Rejected(_)) => mode = Mode::Isolated,
                Err(Failure::NotStored) => {}
            }
            // Timing out on the next producer would retire that one too.
            if Instant::now() + self.address.properties.delivery_timeout / 2 > deadline {
                break;
            }
        }
        let class = PublishClass::Postponed { wait: HOLD };
        Err(PublishError::new(class, "Kafka timed out or rejected a batch; will retry"))
    }

    /// Sends the leading records that share a partition, or that may span those of their topic.
    /// Each partition stores a prefix of its records.
    pub(super) async fn send_run(
        &self,
        records: &[Record<'_>],
        confirmed: &mut usize,
    ) -> Result<(), Failure> {
        let deadline = self.deadline();
        let Some(first) = records.first() else { return Ok(()) };
        let (topic, producer) = (first.topic, self.producer(Mode::Gapless, first.topic)?);
        let (partitions, partition) = self.route(&producer, first, deadline).await?;
        let target = |next: &Record<'_>| match next.spans_partitions {
            _ if next.topic != topic => None,
            true => self.partition(&partitions, next).ok()?,
            false => next.partition(&partitions).filter(|number| Some(*number) == partition),
        };
        let targets: Vec<i32> = records.iter().map_while(target).collect();
        let mut positions = HashSet::new();
        let (alone, together): (Vec<usize>, _) = (0..targets.len()).partition(|at| {
            positions.insert(targets[*at])
                && !producer.is_sequenced(&(topic.to_owned(), targets[*at]))
        });
        // A purge reports later records before earlier ones that are in flight.
        let mut reports = vec![None; targets.len()];
        for part in [alone, together] {
            let mut queued = Queued::new(&producer);
            let push = |at: &&usize| queued.push(**at, &records[**at], Some(targets[**at])).is_ok();
            let pushed = part.iter().take_while(push).count();
            for &at in &part[..pushed] {
                while reports[at].is_none() {
                    let next = queued.next(deadline).await;
                    let (index, report) = next.unwrap_or((at, Err(Code::MessageTimedOut)));
                    reports[index] = Some(report);
                }
                *confirmed +=
                    reports[*confirmed..].iter().take_while(|it| **it == Some(Ok(()))).count();
                if let Some(Err(code)) = reports[at] {
                    producer.retire();
                    let failure = self.classify(&producer, topic, Some(targets[at]), code);
                    return if at == *confirmed { Err(failure) } else { Ok(()) };
                }
            }
            if pushed < part.len() {
                return Ok(());
            }
        }
        positions
            .into_iter()
            .for_each(|number| producer.mark_sequenced((topic.to_owned(), number)));
        Ok(())
    }

    /// Fails all unconfirmed records. Unless `is_final`, the next publish reconnects.
    pub(super) fn disconnect(&self, is_final: bool) -> Vec<Arc<Producer>> {
        let mut slots = lock(&self.producers);
        let (producers, reason) = if is_final {
            (slots.take(), "the publisher is closed")
        } else {
            (slots.as_mut().map(std::mem::take), "the connection was reset")
        };
        drop(slots);
        producers
            .into_iter()
            .flatten()
            .flatten()
            .inspect(|producer| producer.fail(reason))
            .collect()
    }
}
