//! A thread that polls librdkafka's consumer into a small buffer. It keeps polling while handlers
//! are stuck, so that the member stays in its group and answers rebalances.

mod callbacks;
mod measuring;
mod ownership;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Condvar, Mutex};
use std::time::{Duration, Instant};

use rdkafka::consumer::base_consumer::PartitionQueue;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code};
use rdkafka::message::BorrowedMessage;
use rdkafka::{ClientConfig, Message, Timestamp};
use sendoff_core::consumer::{BrokerBacklog, DeliveryContent, Fetched};
use sendoff_core::{Error, ErrorKind, Result};
use tokio::sync::{Notify, SetOnce};

use super::backlog::{Resets, Watermarks};
use super::corruption::{self, is_corruption};
use super::history::History;
use super::offsets::{Offsets, Partition, Position, list_of, partitions_in};
use super::{owner, recreation, start};
use crate::kafka::address::Address;
use crate::kafka::diagnosis::{Diagnosis, check_config, code, setup_failed};
use crate::kafka::record::receive;
use crate::kafka::topic::{is_missing, unusable};
use crate::lock::lock;
use crate::naming::Naming;
use crate::owner::Owner;

const POLL: Duration = Duration::from_millis(50);
const FETCH_WAIT: Duration = Duration::from_secs(1);
/// Pausing discards librdkafka's prefetched records, so it waits until the buffer stays full.
const PAUSE_AFTER: Duration = Duration::from_secs(1);
const RECORDS_MAX: usize = 1_000;
const BYTES_MAX: usize = 4 << 20;
/// Kafka does not count deliveries. This many records of the backlog are treated as redelivered,
/// so that the consumer notices one that crashes the process.
const SUSPECTS: usize = 1_000;
const RETRY_DENIED_AFTER: Duration = Duration::from_secs(3);

#[derive(Default)]
struct State {
    records: VecDeque<(Fetched<Position>, usize)>,
    bytes: usize,
    offsets: Offsets,
    /// Reported once.
    error: Option<Error>,
    is_disconnected: bool,
    is_leaving: bool,
    suspects: usize,
    backlog: BrokerBacklog,
    measuring_failure: Option<String>,
    high_watermarks: Watermarks,
    /// The group is rebalancing, or has not admitted this member.
    awaits_assignment: bool,
    /// When a fetch was denied that has not been retried yet.
    denied_at: Option<Instant>,
    /// A partition has stopped at `auto.offset.reset=error`, and librdkafka never resumes it.
    refused_reset: Option<String>,
    resets: Resets,
    /// librdkafka's words for the latest corrupt batch, which include its offset.
    corruption: String,
    /// The partitions that have stopped at a corrupt batch, with those words.
    stopped: BTreeMap<Partition, String>,
    /// The topics in which the client's positions have lost their meaning.
    recreated: BTreeSet<String>,
    /// When the group was found to belong to another database. Nothing is delivered or committed after that.
    refused_at: Option<Instant>,
}

impl State {
    fn is_full(&self) -> bool {
        !self.is_leaving && (self.records.len() >= RECORDS_MAX || self.bytes >= BYTES_MAX)
    }
}

#[derive(Default)]
pub(super) struct Member {
    state: Mutex<State>,
    diagnosis: Diagnosis,
    history: Arc<History>,
    topics: Vec<String>,
    group: String,
    owner: Option<Owner>,
    /// It is committed with each offset.
    metadata: String,
    naming: Naming,
    starts_at_end: bool,
    refuses_reset: bool,
    is_shared: bool,
    /// Under the newer protocol, a revocation is not followed by an assignment, and a member
    /// without partitions may never get one.
    has_classic_protocol: bool,
    has_split_queues: bool,
    joined_ms: Option<i64>,
    filled: Notify,
    emptied: Condvar,
    leaving: Condvar,
    left: SetOnce<()>,
}

impl Member {
    /// Fails if no consumer can have these properties.
    pub(super) fn check(address: &Address, group: &str) -> Result<()> {
        check_config::<BaseConsumer<Diagnosis>>(&Self::config(address, group))
    }

    fn config(address: &Address, group: &str) -> ClientConfig {
        // Event Hubs asks for sessions of 30 s, and allows four commits a second.
        let (session_ms, commit_ms) =
            if address.properties.is_event_hubs { ("30000", "1000") } else { ("10000", "200") };
        let mut config = address.properties.config(&[
            ("auto.offset.reset", "earliest"),
            ("check.crcs", "true"),
            ("auto.commit.interval.ms", commit_ms),
            ("queued.max.messages.kbytes", "8192"),
            // The limit in bytes counts only values, so this one bounds keys and headers.
            ("queued.min.messages", "100"),
            ("fetch.queue.backoff.ms", "10"),
            ("statistics.interval.ms", "2000"),
            ("topic.metadata.refresh.interval.ms", "10000"),
        ]);
        // Under the newer protocol the broker sets the session timeout.
        if config.get("group.protocol") != Some("consumer")
            && config.get("session.timeout.ms").is_none()
        {
            config.set("session.timeout.ms", session_ms);
        }
        recreation::log_topic_ids(&mut config);
        // librdkafka commits what we store: periodically, before a revocation and on leaving.
        config.set("group.id", group).set("enable.auto.offset.store", "false");
        config
    }

    pub(super) fn join(
        address: &Address,
        group: &str,
        owner: Option<Owner>,
        history: &Arc<History>,
    ) -> Result<Arc<Self>> {
        let mut config = Self::config(address, group);
        let has_split_queues = history.has_met_corruption.load(Ordering::Relaxed);
        if has_split_queues {
            // The limit now applies to each partition.
            config.set("queued.max.messages.kbytes", "512");
        }

        let starts_at_end = start::take_latest(&mut config);
        let words =
            [starts_at_end.then(|| start::STARTED.to_owned()), owner.as_ref().map(owner::mark)];

        let has_classic_protocol = config.get("group.protocol") != Some("consumer");
        let member = Self {
            state: Mutex::new(State {
                awaits_assignment: has_classic_protocol,
                ..State::default()
            }),
            diagnosis: Diagnosis::new(&address.properties),
            history: Arc::clone(history),
            topics: address.topics.clone(),
            naming: address.naming.clone(),
            group: group.to_owned(),
            owner,
            metadata: Vec::from_iter(words.into_iter().flatten()).join(" "),
            starts_at_end,
            refuses_reset: start::refuses_reset(&config),
            is_shared: address.is_shared,
            has_classic_protocol,
            has_split_queues,
            joined_ms: Timestamp::now().to_millis(),
            ..Self::default()
        };
        let client: BaseConsumer<Self> =
            config.create_with_context(member).map_err(setup_failed)?;

        let member = Arc::clone(client.context());
        let polled = Arc::clone(&member);
        let thread = std::thread::Builder::new().name("kafka-consumer".to_owned());
        thread.spawn(move || polled.run(Arc::new(client))).map_err(setup_failed)?;
        Ok(member)
    }

    pub(super) async fn take(&self, max: usize) -> Result<Vec<Fetched<Position>>> {
        if lock(&self.state).records.is_empty() {
            drop(tokio::time::timeout(FETCH_WAIT, self.filled.notified()).await);
        }
        let mut state = lock(&self.state);
        if let Some(error) = state.error.take() {
            return Err(error);
        }
        if state.is_disconnected && state.records.is_empty() {
            return Err(self.diagnosis.outage());
        }
        let mut taken = Vec::new();
        while taken.len() < max
            && let Some((fetched, bytes)) = state.records.pop_front()
        {
            state.bytes -= bytes;
            taken.push(fetched);
        }
        taken.retain(|fetched| fetched.handle.is_assigned());
        self.emptied.notify_one();
        Ok(taken)
    }

    pub(super) fn leave(&self) {
        lock(&self.state).is_leaving = true;
        self.emptied.notify_one();
        self.leaving.notify_one();
    }

    pub(super) fn has_left(&self) -> bool {
        self.left.initialized()
    }

    pub(super) async fn left(&self) {
        self.left.wait().await;
    }

    fn run(&self, client: Arc<BaseConsumer<Self>>) {
        std::thread::scope(|scope| {
            // Its queries wait behind fetches, and would hold up the records.
            let thread = std::thread::Builder::new().name("kafka-backlog".to_owned());
            let measuring = thread.spawn_scoped(scope, || self.keep_measuring(&client));

            if let Err(error) =
                measuring.map_err(setup_failed).and_then(|_| self.keep_polling(&client))
            {
                self.fail(error);
            }
            self.leave();
        });

        self.store_offsets(&client);
        self.rewind_recreated(&client);
        drop(client);
        lock(&self.state).offsets = Offsets::default();
        let _ = self.left.set(());
    }

    fn rewind_recreated(&self, client: &BaseConsumer<Self>) {
        let topics = lock(&self.state).recreated.clone();
        if !topics.is_empty()
            && let Err(error) = recreation::rewind(client, &topics)
        {
            tracing::warn!(%error, ?topics, "failed to rewind recreated topics; check the group's offsets");
        }
    }

    /// Leaves the group. The next fetch joins it again.
    fn fail(&self, error: Error) {
        self.history.record_failure(&error);
        lock(&self.state).error = Some(error);
        self.leave();
        self.filled.notify_one();
    }

    fn keep_polling(&self, client: &Arc<BaseConsumer<Self>>) -> Result<()> {
        if self.has_split_queues || self.owner.is_some() {
            // Runs the callback for the first token.
            drop(client.poll(POLL));
        }

        // Joining would interrupt the owner's members.
        self.check_owner(client);
        if lock(&self.state).is_leaving {
            return Ok(());
        }

        let mut queues = Vec::new();
        if self.has_split_queues {
            queues = corruption::split_queues(client, &self.topics);
        }

        let topics: Vec<_> = self.topics.iter().map(String::as_str).collect();
        client.subscribe(&topics).map_err(setup_failed)?;

        let mut is_paused = false;
        let mut is_idle = true;
        let mut stored_at = Instant::now();
        while !lock(&self.state).is_leaving {
            // After a failure, `throttle` resumes the partitions.
            is_paused = self.throttle(client, is_paused) || self.retry_denied(client).is_err();
            self.poll_common_queue(client, if is_idle { POLL } else { Duration::ZERO });

            is_idle = true;
            for (partition, queue) in &queues {
                is_idle &= !self.poll_partition(client, partition, queue);
            }

            if stored_at.elapsed() >= POLL {
                stored_at = Instant::now();
                self.store_offsets(client);
            }
        }
        Ok(())
    }

    fn poll_common_queue(&self, client: &BaseConsumer<Self>, wait: Duration) {
        match client.poll(wait) {
            Some(Ok(record)) => self.receive(&record),
            Some(Err(error)) => {
                self.report(&error);

                // Connections can fail in such quick succession that no poll comes back empty.
                let is_disconnected = lock(&self.state).is_disconnected;
                if !is_disconnected && self.diagnosis.take_all_down() {
                    self.probe(client);
                }
            }
            None if self.diagnosis.take_all_down() || lock(&self.state).is_disconnected => {
                self.probe(client);
            }
            None => {}
        }
    }

    fn probe(&self, client: &BaseConsumer<Self>) {
        let probe = client.fetch_metadata(Some(&self.topics[0]), FETCH_WAIT);
        lock(&self.state).is_disconnected = probe.is_err();
    }

    /// Returns whether the queue had anything. A queue that is not polled keeps its position.
    fn poll_partition(
        &self,
        client: &BaseConsumer<Self>,
        partition: &Partition,
        queue: &PartitionQueue<Self>,
    ) -> bool {
        let is_stopped = |state: &State| state.is_leaving || state.stopped.contains_key(partition);
        if is_stopped(&lock(&self.state)) {
            return false;
        }

        match queue.poll(Duration::ZERO) {
            Some(Ok(record)) => self.receive(&record),
            Some(Err(error)) if is_corruption(&error) => {
                drop(client.pause(&list_of([partition])));
                let mut state = lock(&self.state);
                let reason = state.corruption.clone();
                state.stopped.insert(partition.clone(), reason);
            }
            Some(Err(error)) => self.report(&error),
            None => return false,
        }
        true
    }

    /// librdkafka reports a denied fetch once, and again only after a pause. Without that, nothing
    /// would show whether an idle partition is still denied.
    fn retry_denied(&self, client: &BaseConsumer<Self>) -> KafkaResult<()> {
        let is_due = |denied_at: &mut Instant| denied_at.elapsed() >= RETRY_DENIED_AFTER;
        if lock(&self.state).denied_at.take_if(is_due).is_none() {
            return Ok(());
        }

        client.pause(&client.assignment()?)?;
        self.resume(client)
    }

    /// Waits for room in the buffer, or else pauses fetching. Returns whether it is paused.
    fn throttle(&self, client: &BaseConsumer<Self>, was_paused: bool) -> bool {
        let wait = if was_paused { Duration::ZERO } else { PAUSE_AFTER };
        drop(self.emptied.wait_timeout_while(lock(&self.state), wait, |state| state.is_full()));
        if lock(&self.state).is_full() {
            // Every time, because a rebalance may have added partitions.
            drop(client.assignment().and_then(|all| client.pause(&all)));
            return true;
        }
        was_paused && self.resume(client).is_err()
    }

    fn resume(&self, client: &BaseConsumer<Self>) -> KafkaResult<()> {
        let mut partitions = partitions_in(&client.assignment()?);
        partitions.retain(|partition| !lock(&self.state).stopped.contains_key(partition));
        client.resume(&list_of(&partitions))
    }

    fn receive(&self, record: &BorrowedMessage<'_>) {
        let content = receive(record, &self.naming);
        let mut state = lock(&self.state);
        if state.recreated.contains(record.topic()) || state.refused_at.is_some() {
            return;
        }

        let is_suspect =
            state.suspects < SUSPECTS && record.timestamp().to_millis() < self.joined_ms;
        state.suspects += usize::from(is_suspect);

        let position = state.offsets.receive(record.topic(), record.partition(), record.offset());
        state.is_disconnected = false;
        match content {
            Ok(content) => {
                let (DeliveryContent::Message(message)
                | DeliveryContent::Undecodable { stands_for: message, .. }) = &content;
                let bytes = message.size_bytes();
                let fetched = Fetched::new(position, content).delivered(1 + u64::from(is_suspect));
                state.bytes += bytes;
                state.records.push_back((fetched, bytes));
            }
            // Later records must not overtake it.
            Err(error) => {
                self.history.record_failure(&error);
                state.error = Some(error);
                state.is_leaving = true;
            }
        }
        self.filled.notify_one();
    }

    fn report(&self, error: &KafkaError) {
        let failed = |kind| Error::new(kind, "consuming from Kafka").detail(error.to_string());
        if is_corruption(error) {
            self.history.has_met_corruption.store(true, Ordering::Relaxed);
            return self.fail(failed(ErrorKind::Corrupt));
        }

        let is_fatal = matches!(error, KafkaError::MessageConsumptionFatal(_));
        let mut state = lock(&self.state);
        let error = match code(error) {
            // Other brokers may still be reachable; the probe decides.
            Code::AllBrokersDown
            | Code::BrokerTransportFailure
            | Code::Resolve
            | Code::SSL
            | Code::Authentication => return,
            code if is_missing(code) => unusable(&self.topics.join(" or "), code, "Read"),
            code @ Code::TopicAuthorizationFailed => {
                state.denied_at.get_or_insert_with(Instant::now);
                unusable(&self.topics.join(" or "), code, "Read")
            }
            Code::GroupAuthorizationFailed => {
                let error =
                    failed(ErrorKind::Denied).advice("grant the Read ACL on the consumer group");
                // It may be reported only once. Measurements then fail until the ACL is granted.
                state.backlog.stall = Some(error.to_string());
                error
            }
            Code::AutoOffsetReset | Code::LogTruncation => {
                let error = failed(ErrorKind::NotFound).advice(
                    "a partition has no valid offset; stop the consumer and set the group's \
                     offsets, or remove auto.offset.reset=error from the URL",
                );
                state.refused_reset = Some(error.to_string());
                error
            }
            _ => failed(ErrorKind::Unreachable),
        };

        self.history.record_failure(&error);
        state.error = Some(error);
        state.is_leaving |= is_fatal;
        self.filled.notify_one();
    }

    /// Starts from the client's positions, because they also pass aborted records and transaction
    /// markers, and carry the leader epoch by which the next member detects a truncated log.
    fn store_offsets(&self, client: &BaseConsumer<Self>) {
        let state = lock(&self.state);
        if !state.recreated.is_empty() || state.refused_at.is_some() {
            return;
        }
        drop(state);

        if let Ok(mut positions) = client.position() {
            lock(&self.state).offsets.hold_back(&mut positions);
            if !self.metadata.is_empty() {
                for mut position in positions.elements() {
                    position.set_metadata(&self.metadata);
                }
            }
            self.commit_callback(client.store_offsets(&positions), &positions);
        }
    }
}
