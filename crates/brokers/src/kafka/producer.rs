//! One librdkafka producer, the thread that polls it, and the topic metadata that it has fetched.
//!
//! librdkafka cannot withdraw a single record, and a gap in its sequence numbers is hard to recover
//! from. So whenever a record must not be sent, the whole producer is retired and replaced.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use rdkafka::error::RDKafkaErrorCode as Code;
use rdkafka::producer::{
    BaseProducer, BaseRecord, DeliveryResult, Producer as _, ProducerContext, PurgeConfig,
};
use rdkafka::{ClientConfig, Message, Offset};
use sendoff_core::publisher::PublishClass;
use sendoff_core::{PublishError, Result};
use tokio::sync::{OnceCell, SetOnce, mpsc};
use tokio::time::Instant;

use super::creation::Creator;
use super::diagnosis::{Diagnosis, check_config, code, setup_failed};
use super::pace::Pace;
use super::properties::Properties;
use super::record::Record;
use super::topic::{Partitions, is_missing};
use crate::lock::lock;

const POLL: Duration = Duration::from_millis(100);
const DRAIN_POLL: Duration = Duration::from_millis(5);
/// How long a producer that lost all connections may take to get a response.
const PROBE: Duration = Duration::from_millis(500);
/// How long metadata is used: that of a healthy topic, and of any other.
const HEALTHY_FOR: Duration = Duration::from_secs(30);
const UNHEALTHY_FOR: Duration = Duration::from_secs(1);
/// Far below the brokers' `producer.id.expiration.ms`.
const SEQUENCED_FOR: Duration = Duration::from_secs(10);
/// librdkafka never forgets a topic.
const TOPICS_MAX: usize = 10_000;
/// Roughly what Sendoff's headers add to a record.
const HEADER_BYTES: usize = 256;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// Unrelated records share batches, and a rejected batch does not stop later ones.
    Batched,
    /// One record per batch, to find which record of a rejected batch is at fault.
    Isolated,
    /// For ordered runs: nothing more is sent after a rejection.
    Gapless,
}

/// Reported for a record that librdkafka calls delivered, although no broker gave it an offset.
///
/// librdkafka assumes that a failed batch was stored if a later one succeeds. But a partition accepts
/// any sequence number from a producer that it does not know, so the failed batch may be missing.
pub(super) const SKIPPED: Code = Code::NoOffset;

type Native = BaseProducer<Diagnosis>;
pub(super) type Report = Result<(), Code>;
/// Where a record's report goes, with the index that its sender gave it.
type Reports = mpsc::UnboundedSender<(usize, Report)>;
/// A topic's metadata and its expiry, fetched once for all who wait.
type Lookup = OnceCell<(Result<Partitions, Code>, Instant)>;

impl ProducerContext for Diagnosis {
    type DeliveryOpaque = Box<(usize, Reports)>;

    fn delivery(&self, result: &DeliveryResult<'_>, opaque: Self::DeliveryOpaque) {
        let (index, reports) = *opaque;
        let report = match result {
            Ok(record) if Offset::from_raw(record.offset()) == Offset::Invalid => Err(SKIPPED),
            Ok(_) => Ok(()),
            Err((error, _)) => Err(code(error)),
        };

        let _ = reports.send((index, report));
    }
}

pub(super) struct Producer {
    /// `None` once retired. Locked while a record is queued, so that none follows the purge.
    client: Mutex<Option<Arc<Native>>>,
    pub(super) diagnosis: Arc<Diagnosis>,
    /// Why unconfirmed records must fail, instead of moving to the next producer.
    failure: OnceLock<PublishError>,
    destroyed: SetOnce<()>,
    has_responded: AtomicBool,
    topics: Mutex<HashMap<String, Arc<Lookup>>>,
    sequenced: Mutex<HashMap<(String, i32), Instant>>,
    creator: Creator,
    pace: Arc<Pace>,
    timeout: Duration,
}

impl Producer {
    /// Fails if no producer can have these properties.
    pub(super) fn check(properties: &Properties) -> Result<()> {
        check_config::<Native>(&Self::config(properties, Mode::Batched))
    }

    fn config(properties: &Properties, mode: Mode) -> ClientConfig {
        let timeout = properties.delivery_timeout;
        let mut config = properties.config(&[("linger.ms", "0")]);
        config.set("enable.idempotence", "true").set("acks", "all");
        config.set("message.max.bytes", properties.record_bytes_max.to_string());
        // Our own deadline comes first, unless the process is suspended or throttled.
        config.set("message.timeout.ms", properties.throttled_timeout().as_millis().to_string());
        config.set("statistics.interval.ms", (timeout / 4).as_millis().min(1_000).to_string());
        if !properties.creation.is_empty() {
            // The broker would create a topic first, with its own defaults.
            config.set("allow.auto.create.topics", "false");
        }
        if mode == Mode::Isolated {
            config.set("batch.num.messages", "1");
        } else if mode == Mode::Gapless {
            // The guarantee does not cover expiry, which could drop just the start of a run.
            config.set("enable.gapless.guarantee", "true").set("message.timeout.ms", "0");
        }
        config
    }

    /// `topic` is only used to probe the connection.
    pub(super) fn start(
        properties: &Properties,
        pace: &Arc<Pace>,
        mode: Mode,
        topic: &str,
    ) -> Result<Arc<Self>> {
        let config = Self::config(properties, mode);
        let client =
            config.create_with_context(Diagnosis::new(properties)).map_err(setup_failed)?;
        let client: Arc<Native> = Arc::new(client);
        let producer = Arc::new(Self {
            client: Mutex::new(Some(Arc::clone(&client))),
            diagnosis: Arc::clone(client.context()),
            failure: OnceLock::new(),
            destroyed: SetOnce::new(),
            has_responded: AtomicBool::new(false),
            topics: Mutex::default(),
            sequenced: Mutex::default(),
            creator: Creator::new(properties),
            pace: Arc::clone(pace),
            timeout: properties.delivery_timeout,
        });
        let (polled, topic) = (Arc::clone(&producer), topic.to_owned());
        let thread = std::thread::Builder::new().name("kafka-producer".to_owned());
        thread.spawn(move || polled.run(client, &topic)).map_err(setup_failed)?;
        Ok(producer)
    }

    fn run(&self, client: Arc<Native>, topic: &str) {
        while self.is_open() {
            client.poll(POLL);
            if client.client().fatal_error().is_some() {
                self.retire();
            } else if self.diagnosis.take_all_down()
                && client.client().fetch_metadata(Some(topic), PROBE).is_err()
            {
                self.fail(self.diagnosis.outage().to_string());
            }
        }
        // Requests that were already sent may still be confirmed, but not retried.
        let end = Instant::now() + self.timeout;
        while self.failure().is_none() && client.in_flight_count() > 0 && !self.left(end).is_zero()
        {
            client.purge(PurgeConfig::default().queue());
            client.poll(DRAIN_POLL);
        }
        client.purge(PurgeConfig::default().queue().inflight());
        client.poll(DRAIN_POLL);
        drop(client);
        let _ = self.destroyed.set(());
    }

    /// The time until `deadline`. The timeout starts again when a throttling broker resumes reading.
    fn left(&self, deadline: Instant) -> Duration {
        let resumed = self.diagnosis.throttled_until().map(|until| until + self.timeout);
        deadline.max(resumed.unwrap_or(deadline)).saturating_duration_since(Instant::now())
    }

    /// `None` if the time runs out.
    pub(super) async fn within<T>(
        &self,
        deadline: Instant,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let mut work = pin!(work);
        loop {
            match tokio::time::timeout(self.left(deadline), &mut work).await {
                Err(_) if !self.left(deadline).is_zero() => {}
                result => return result.ok(),
            }
        }
    }

    pub(super) fn is_open(&self) -> bool {
        lock(&self.client).is_some()
    }

    pub(super) fn failure(&self) -> Option<&PublishError> {
        self.failure.get()
    }

    /// Stops accepting records, and reports those not yet sent as [`Code::PurgeQueue`].
    pub(super) fn retire(&self) {
        let mut slot = lock(&self.client);
        let Some(client) = slot.take() else { return };
        let advice = match client.client().fatal_error() {
            Some((Code::ClusterAuthorizationFailed, _)) => Some(
                "grant the Write ACL on a topic, or IdempotentWrite on the cluster before Kafka 2.8",
            ),
            Some((Code::UnsupportedFeature, _)) => Some("it needs Kafka 0.11 or later"),
            _ => None,
        };
        if let Some(advice) = advice {
            let detail = format!("Kafka refused an idempotent producer; {advice}");
            let _ = self.failure.set(PublishError::unreachable(detail));
        }
        client.purge(PurgeConfig::default().queue().non_blocking());
    }

    /// Retires it without waiting for outstanding responses.
    pub(super) fn fail(&self, reason: impl AsRef<str>) {
        let _ = self.failure.set(PublishError::new(PublishClass::Lost, reason));
        self.retire();
    }

    pub(super) async fn destroyed(&self) {
        self.destroyed.wait().await;
    }

    /// The metadata in the cache, unless it has expired.
    pub(super) fn cached(&self, topic: &str) -> Option<Result<Partitions, Code>> {
        let topics = lock(&self.topics);
        let (partitions, expiry) = topics.get(topic)?.get()?;
        (Instant::now() < *expiry).then(|| partitions.clone())
    }

    /// Fetches metadata. The error is [`Code::PurgeQueue`] if the producer is retired meanwhile.
    pub(super) async fn look_up(self: &Arc<Self>, topic: &str) -> Result<Partitions, Code> {
        let (lookup, is_new) = {
            let mut topics = lock(&self.topics);
            if topics.len() > TOPICS_MAX {
                self.retire();
            }
            let lookup = topics.entry(topic.to_owned()).or_default();
            let is_new = !lookup.initialized();
            if lookup.get().is_some_and(|(_, expiry)| *expiry <= Instant::now()) {
                *lookup = Arc::default();
            }
            (Arc::clone(lookup), is_new)
        };
        let fetch = || async {
            let (producer, topic) = (Arc::clone(self), topic.to_owned());
            let fetched = tokio::task::spawn_blocking(move || producer.fetch(&topic, is_new));
            let fetched = fetched.await.unwrap_or(Err(Code::PurgeQueue));
            let healthy = fetched.as_ref().is_ok_and(|all| all.leaderless.is_empty());
            (fetched, Instant::now() + if healthy { HEALTHY_FOR } else { UNHEALTHY_FOR })
        };
        lookup.get_or_init(fetch).await.0.clone()
    }

    fn fetch(&self, topic: &str, is_new: bool) -> Result<Partitions, Code> {
        let end = Instant::now() + self.timeout;
        // The first request may make the broker create the topic, which takes a moment.
        let mut creation_waits = if is_new { 5 } else { 0 };
        // Short calls at first, because a call cannot be interrupted.
        let (mut wait, mut may_create) = (PROBE / 2, true);
        while !self.left(end).is_zero() {
            let client = lock(&self.client).clone().ok_or(Code::PurgeQueue)?;
            let metadata = client.client().fetch_metadata(Some(topic), wait).ok();
            match metadata.as_ref().and_then(|all| all.topics().first().map(Partitions::of)) {
                Some(Err(code))
                    if is_missing(code)
                        && std::mem::take(&mut may_create)
                        && metadata.as_ref().is_some_and(|all| self.creator.create(all, topic)) =>
                {
                    creation_waits = 20;
                }
                Some(Err(code))
                    if creation_waits > 0
                        && (is_missing(code) || code == Code::LeaderNotAvailable) =>
                {
                    creation_waits -= 1;
                    std::thread::sleep(POLL);
                }
                // librdkafka asks for its producer id on a metadata response, or else after 500 ms.
                // The first response often misses, because it also closes the bootstrap connection.
                Some(Ok(_)) if !self.has_responded.swap(true, Ordering::Relaxed) => {}
                Some(partitions) => return partitions,
                None => {
                    wait = (wait * 2).min(self.left(end));
                    std::thread::sleep(DRAIN_POLL);
                }
            }
        }
        self.fail(self.diagnosis.outage().to_string());
        Err(Code::PurgeQueue)
    }

    /// Caches an error that a publish revealed. The lookup after it also clears librdkafka's copy.
    pub(super) fn mark_unusable(&self, topic: &str, code: Code) {
        let lookup = Lookup::from((Err(code), Instant::now() + UNHEALTHY_FOR));
        lock(&self.topics).insert(topic.to_owned(), Arc::new(lookup));
    }

    /// Whether the partition's leader enforces this producer's sequence numbers. Until it has stored
    /// a batch it accepts any number, so a second batch could overtake a rejected first one.
    pub(super) fn is_sequenced(&self, partition: &(String, i32)) -> bool {
        lock(&self.sequenced).get(partition).is_some_and(|at| at.elapsed() < SEQUENCED_FOR)
    }

    pub(super) fn mark_sequenced(&self, partition: (String, i32)) {
        lock(&self.sequenced).insert(partition, Instant::now());
    }
}

/// Records in a producer's queue. Dropping it before their reports retires the producer: the caller
/// may have lost its lease, so they must not be sent later.
pub(super) struct Queued<'a> {
    producer: &'a Producer,
    sender: Reports,
    reports: mpsc::UnboundedReceiver<(usize, Report)>,
    unreported: usize,
    /// The number and total size of all records pushed.
    pushed: (usize, usize),
}

impl<'a> Queued<'a> {
    pub(super) fn new(producer: &'a Producer) -> Self {
        let (sender, reports) = mpsc::unbounded_channel();
        Self { producer, sender, reports, unreported: 0, pushed: (0, 0) }
    }

    /// Queues a record. `index` identifies its report.
    pub(super) fn push(
        &mut self,
        index: usize,
        record: &Record<'_>,
        partition: Option<i32>,
    ) -> Result<(), Code> {
        let parts = [record.key.as_deref(), record.value].into_iter().flatten();
        let bytes = HEADER_BYTES + parts.map(<[u8]>::len).sum::<usize>();
        let record = BaseRecord {
            topic: record.topic,
            partition,
            payload: record.value,
            key: record.key.as_deref(),
            timestamp: record.timestamp_ms(),
            headers: Some(record.headers()),
            delivery_opaque: Box::new((index, self.sender.clone())),
        };
        let client = lock(&self.producer.client);
        client.as_ref().ok_or(Code::PurgeQueue)?.send(record).map_err(|(error, _)| code(&error))?;
        self.unreported += 1;
        self.pushed = (self.pushed.0 + 1, self.pushed.1 + bytes);
        Ok(())
    }

    pub(super) fn len(&self) -> usize {
        self.unreported
    }

    /// The next report, in any order. `None` at the deadline.
    pub(super) async fn next(&mut self, deadline: Instant) -> Option<(usize, Report)> {
        let report = match self.reports.try_recv() {
            Ok(report) => report,
            Err(_) => self.producer.within(deadline, self.reports.recv()).await??,
        };
        self.unreported -= 1;
        if report.1.is_ok() {
            let (count, bytes) = self.pushed;
            self.producer.pace.confirmed(bytes / count);
        }
        Some(report)
    }
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        if self.reports.len() < self.unreported {
            self.producer.retire();
        }
    }
}
