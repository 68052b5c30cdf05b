//! Consumes a queue as a [`Feed`].
//!
//! Nothing is nacked, because a quorum queue would requeue the message at the back. Unacknowledged
//! messages return to the front, in order, when the connection ends.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use lapin::message::Delivery;
use lapin::types::ShortString;
use sendoff_core::consumer::{
    BrokerBacklog, BrokerQueue, Checkpoint, Checkpoints, Feed, FeedSubscription, Fetched,
    Subscription,
};
use sendoff_core::inbox::ConsumerName;
use sendoff_core::{Error, ErrorKind, Message, Result};
use tokio::time::Instant;

use super::address::{Address, PARAMETERS, short};
use super::connection::{Connection, Connector};
use super::fingerprint::fingerprint;
use super::member::Member;
use super::owner;
use super::read::{decode_again, delivery_count, receive};
use super::rejection::explain;
use super::stream::{Resumption, StreamReader};
use super::takeover::Takeover;
use super::topology::{find_queue, is_for_one_consumer};
use crate::lock::lock;
use crate::owner::Owner;
use crate::queue_name;
use crate::roles::Role;

const CONSUMING: &str = "consuming from RabbitMQ";
/// After a node fails, a quorum queue needs a moment to elect a leader and requeue our messages.
/// Until then it can report no consumers, and would give a new one later messages.
const FAILOVER_WAIT: Duration = Duration::from_secs(4);
/// The deliveries that are kept in reserve, in case the process dies before it quarantines a message.
const SPARE_DELIVERIES: u64 = 3;

/// Subscribes to `amqp://HOST/VHOST?queue=NAME`. The queue defaults to the consumer's name. It
/// connects on first use, and waits while the queue has another consumer unless `shared=true`.
///
/// # Errors
/// The URL or a TLS file is invalid.
pub fn subscribe(url: &str, consumer: &ConsumerName) -> Result<Arc<dyn Subscription>> {
    let mut address = Address::parse(url)?;
    Role::Consuming.warn_of_unused(PARAMETERS, url, &address.shown);

    let name =
        short("consumer name", consumer.as_str()).map_err(|why| Error::invalid(CONSUMING, why))?;
    Ok(Arc::new(FeedSubscription::new(QueueFeed {
        is_named: address.queue.is_some(),
        queue: address.queue.get_or_insert(name).clone(),
        takeover: Mutex::new(Takeover::new(address.heartbeat())),
        connector: Connector::new(address)?,
        joins: AtomicU64::new(0),
        member: Mutex::new(None),
        checkpoints: Mutex::new(None),
        is_stream: AtomicBool::new(false),
        deleted: AtomicU64::new(0),
    })))
}

#[derive(Debug)]
struct QueueFeed {
    connector: Connector,
    queue: ShortString,
    /// The URL names the queue.
    is_named: bool,
    joins: AtomicU64,
    takeover: Mutex<Takeover>,
    member: Mutex<Option<Arc<Member>>>,
    checkpoints: Mutex<Option<Checkpoints>>,
    is_stream: AtomicBool,
    /// The messages that a stream deleted unread.
    deleted: AtomicU64,
}

/// Delivery tags restart at 1 on each channel.
#[derive(Clone, PartialEq)]
struct Handle {
    generation: u64,
    tag: u64,
}

impl QueueFeed {
    fn member(&self) -> Option<Arc<Member>> {
        lock(&self.member).clone()
    }

    fn owner(&self, handle: &Handle) -> Option<Arc<Member>> {
        self.member().filter(|member| member.generation == handle.generation)
    }

    fn checkpoint(&self) -> Option<Checkpoint> {
        let name = format!("amqp {} {}", self.connector.address.login.vhost, self.queue);
        lock(&self.checkpoints).as_ref().map(|all| all.lasting(&name))
    }

    fn database(&self) -> Option<Owner> {
        self.connector.address.ownership.owner(lock(&self.checkpoints).as_ref()?)
    }

    /// Before the first join, only an earlier reader's checkpoint shows that the queue is a stream.
    async fn is_known_as_stream(&self) -> Result<bool> {
        match self.checkpoint() {
            Some(checkpoint) if self.joins.load(Ordering::Relaxed) == 0 => {
                Ok(checkpoint.load().await?.is_some())
            }
            _ => Ok(self.is_stream.load(Ordering::Relaxed)),
        }
    }

    /// Returns the numbers of consumers and of ready messages.
    async fn count(&self, connection: &Connection) -> Result<(u32, u32)> {
        let mut consumers = 0;
        let mut ready = 0;

        // The server reports zeros if a quorum queue is slow to answer, so ask more than once.
        for _ in 0..3 {
            let found = find_queue(&connection.amqp, &self.queue);
            let found = self.connector.within(CONSUMING, found).await?;
            consumers = found.consumer_count().max(consumers);
            ready = found.message_count().max(ready);
        }
        Ok((consumers, ready))
    }

    fn has_another_consumer(&self) -> Error {
        Error::new(ErrorKind::Locked, CONSUMING)
            .subject(self.queue.as_str())
            .detail("the queue has another consumer")
            .advice(format!(
                "stop it, or add shared=true if order does not matter; one on a failed node is \
                 ignored once messages have waited for {:?}",
                lock(&self.takeover).stall_max
            ))
    }

    /// Fails while another consumer may hold earlier messages. Quorum queues ignore the `exclusive`
    /// flag, so this counts consumers instead. Returns how many it ignores.
    async fn check_consumers(&self, connection: &Connection) -> Result<u32> {
        let queue = &self.queue;
        let (consumers, ready) = self.count(connection).await?;

        let is_allowed = lock(&self.takeover).allows(consumers, ready, Instant::now());
        if !is_allowed {
            return Err(self.has_another_consumer());
        }
        if consumers > 0 {
            tracing::warn!(
                queue = queue.as_str(),
                consumers,
                "ignoring consumers that seem to be on a failed node; with \
                 x-single-active-consumer, the server would decide"
            );
        }
        Ok(consumers)
    }

    /// Drops a member that has failed, and waits until it is safe to join again.
    async fn leave(&self, member: &Member) {
        *lock(&self.member) = None;
        let was_connected = member.connection.amqp.status().connected();
        member.connection.abort();
        if let Some(stream) = &member.stream {
            return stream.finish().await;
        }
        if was_connected || self.connector.address.shared {
            return;
        }
        tokio::time::sleep(FAILOVER_WAIT).await;
        if self.connector.is_down(&member.connection.endpoint).await {
            lock(&self.takeover).node_failed();
        }
    }

    async fn join(&self) -> Result<Arc<Member>> {
        // On the consumer's own connection, a reply would wait behind the deliveries.
        let control = self.connector.connect().await?;
        let joined = Box::pin(self.join_as_owner(&control)).await;
        control.close().await;

        let member = Arc::new(joined?);
        self.is_stream.store(member.stream.is_some(), Ordering::Relaxed);
        *lock(&self.member) = Some(Arc::clone(&member));
        Ok(member)
    }

    /// The check comes first, because a consumer that leaves again uses up its messages' deliveries.
    async fn join_as_owner(&self, control: &Connection) -> Result<Member> {
        let Some(database) = self.database() else {
            return Box::pin(self.join_beside(control)).await;
        };
        let queue = self.queue.as_str();

        let check = Box::pin(owner::check(&control.amqp, queue, &database));
        if !self.connector.within(CONSUMING, check).await? {
            return Err(database.refusal("queue", queue));
        }

        let member = Box::pin(self.join_beside(control)).await?;
        let claim = Box::pin(owner::claim(&control.amqp, queue, &database));
        if member.stream.is_none() && !self.connector.within(CONSUMING, claim).await? {
            member.connection.close().await;
            return Err(database.refusal("queue", queue));
        }
        Ok(member)
    }

    async fn join_beside(&self, control: &Connection) -> Result<Member> {
        let is_shared = self.connector.address.shared;
        let ignored = if is_shared { 0 } else { self.check_consumers(control).await? };

        let member =
            self.consume(control, None).await?.map_err(|error| explain(CONSUMING, &error))?;
        let (consumers, _) = self.count(control).await?;

        // Another reader has passed the check at the same time. Both may leave, and retry with jitter.
        if !is_shared && consumers > ignored.saturating_add(1) {
            member.connection.close().await;
            return Err(self.has_another_consumer());
        }
        if consumers > 0 {
            return Ok(member);
        }

        // AMQP does not show a queue's type. A stream counts no consumers, and only it takes an offset.
        match self.consume(control, Some(StreamReader::load(self.checkpoint()).await?)).await? {
            Ok(reader) => {
                reader.stream.iter().for_each(StreamReader::start_saving);
                member.connection.close().await;
                Ok(reader)
            }
            Err(refusal) if refusal.to_string().contains("invalid arg") => Ok(member),
            Err(refusal) => Err(explain(CONSUMING, &refusal)),
        }
    }

    /// Consumes on a new connection to the same node. The inner error is the server's.
    async fn consume(
        &self,
        control: &Connection,
        stream: Option<StreamReader>,
    ) -> Result<lapin::Result<Member>> {
        let Self { connector, queue, .. } = self;
        let mut connection = connector.connect_to(&control.endpoint).await?;
        if connector.address.create {
            connection = connector.declared(connection).await?;
        }

        let generation = self.joins.fetch_add(1, Ordering::Relaxed);
        let join =
            Box::pin(Member::join(connection, &connector.address, queue, generation, stream));
        connector.within(CONSUMING, async { Ok(join.await) }).await
    }

    /// Returns `None` once the consumer has been cancelled.
    async fn receive(&self, member: &Member, max: usize) -> Result<Option<Vec<Fetched<Handle>>>> {
        let taken = member.take(max).await.map_err(|error| explain(CONSUMING, &error))?;
        let Some(mut batch) = taken else { return Ok(None) };

        if let Some(stream) = &member.stream {
            match stream.check_resumption(batch.first()) {
                Resumption::Continues => {}
                Resumption::Repeats => {
                    let ack = member.acknowledge(batch.remove(0).delivery_tag);
                    self.connector.within(CONSUMING, ack).await?;
                }
                Resumption::Skips(count) => _ = self.deleted.fetch_add(count, Ordering::Relaxed),
                Resumption::Recreated => {
                    return Err(Error::new(ErrorKind::NotFound, CONSUMING)
                        .subject(self.queue.as_str())
                        .detail(
                            "the stream lacks the message last read; reading it from its start",
                        ));
                }
            }
            batch.iter_mut().for_each(|delivery| stream.receive(delivery));
        }

        batch
            .into_iter()
            .map(|delivery| self.read(member, delivery))
            .collect::<Result<_>>()
            .map(Some)
    }

    fn read(&self, member: &Member, delivery: Delivery) -> Result<Fetched<Handle>> {
        let address = &self.connector.address;
        let handle = Handle { generation: member.generation, tag: delivery.delivery_tag };
        let fingerprint = fingerprint(&delivery);
        let counted = delivery_count(&delivery).unwrap_or(0);
        let earlier_deliveries = counted.max(delivery.redelivered.into());

        let content = receive(self.queue.as_str(), delivery, &address.naming)?;

        let is_near = |limit: u64| counted >= limit - SPARE_DELIVERIES.min(limit / 2);
        let mut fetched =
            Fetched::new(handle, content).delivered(earlier_deliveries.saturating_add(1));
        fetched.is_last_chance = address.delivery_limit.is_some_and(is_near);
        fetched.fingerprint = fingerprint;
        Ok(fetched)
    }

    async fn warn_unless_shared(&self, connection: &Connection) {
        let check = is_for_one_consumer(&connection.amqp, &self.queue);
        if self.connector.within(CONSUMING, check).await.unwrap_or(false) {
            tracing::warn!(
                queue = self.queue.as_str(),
                "the queue gives all messages to one consumer, despite shared=true; to share the \
                 work, have it created from a URL with both create=true and shared=true"
            );
        }
    }
}

#[async_trait]
impl Feed for QueueFeed {
    type Handle = Handle;

    fn address(&self) -> &str {
        &self.connector.address.shown
    }

    fn queues(&self) -> Vec<BrokerQueue> {
        let address = &self.connector.address;
        let parts = ["amqp", &address.login.vhost, self.queue.as_str()];

        let mut queue = queue_name::describe(&parts, &address.endpoints, &address.naming);
        queue.is_named = self.is_named;
        vec![queue]
    }

    fn keeps_other_topics(&self) -> bool {
        !self.is_stream.load(Ordering::Relaxed) && self.connector.address.other_topics.are_kept()
    }

    fn decode_again(&self, placeholder: &Message) -> Result<Message> {
        decode_again(self.queue.as_str(), placeholder, &self.connector.address.naming)
    }

    async fn fetch(&self, max: usize) -> Result<Vec<Fetched<Handle>>> {
        let member = match self.member() {
            Some(member) => member,
            None => self.join().await?,
        };
        let cancelled = || {
            Error::new(ErrorKind::Unreachable, CONSUMING)
                .detail("the server cancelled the consumer")
                .advice("check that the queue exists and its node is up")
        };

        let received = self.receive(&member, max).await;
        let received = received.and_then(|batch| batch.ok_or_else(cancelled));
        if received.is_err() {
            self.leave(&member).await;
        }
        received
    }

    async fn fetch_remaining(&self, max: usize) -> Result<Vec<Fetched<Handle>>> {
        // A stream does not count deliveries, so its messages can be left unread.
        let Some(member) = self.member().filter(|member| member.stream.is_none()) else {
            return Ok(Vec::new());
        };

        member.cancel();
        while let Some(batch) = self.receive(&member, max).await? {
            if !batch.is_empty() {
                return Ok(batch);
            }
        }
        Ok(Vec::new())
    }

    async fn acknowledge(&self, handle: &Handle) -> Result<()> {
        let Some(member) = self.owner(handle) else { return Ok(()) };
        let ack = member.acknowledge(handle.tag);
        // Repeating an ack that did arrive is a protocol error, so start over instead.
        self.connector.within(CONSUMING, ack).await.inspect_err(|_| member.connection.abort())
    }

    async fn release(&self) -> Result<()> {
        lock(&self.takeover).reset();
        let Some(member) = lock(&self.member).take() else { return Ok(()) };
        match &member.stream {
            Some(stream) => stream.finish().await,
            None => member.wait_for_acknowledgements(&self.queue).await,
        }

        self.connector.within(CONSUMING, member.channel.close(200, "OK".into())).await?;
        member.connection.close().await;
        Ok(())
    }

    async fn redelivers_for(&self) -> Result<Option<Duration>> {
        // The consumer calls this at startup, so a wrong password or queue is reported then.
        let connection = self.connector.connect().await?;
        let found = find_queue(&connection.amqp, &self.queue);
        let found = self.connector.within(CONSUMING, found).await;
        if found.is_ok() && self.connector.address.shared {
            self.warn_unless_shared(&connection).await;
        }
        connection.close().await;
        found.map(|_| None)
    }

    async fn backlog(&self) -> Result<BrokerBacklog> {
        let member = self.member();
        let mut backlog = BrokerBacklog::default();
        backlog.deleted = self.deleted.load(Ordering::Relaxed);

        // A stream's count includes the messages that have been read.
        if self.is_known_as_stream().await? {
            return Ok(backlog);
        }

        // While deliveries wait to be read, a reply on their connection would come after them.
        let found = match &member {
            Some(member) if !member.connection.throttle().is_behind() => {
                // It has a channel of its own, because a refusal would close that of the deliveries.
                let find = find_queue(&member.connection.amqp, &self.queue);
                self.connector.within(CONSUMING, find).await?
            }
            _ => {
                let connection = self.connector.connect().await?;
                let find = find_queue(&connection.amqp, &self.queue);
                let found = self.connector.within(CONSUMING, find).await;
                connection.close().await;
                found?
            }
        };

        // The server reports zeros if a quorum queue does not answer. A true count includes us.
        if member.as_ref().is_some_and(|member| !member.is_cancelled())
            && found.consumer_count() == 0
        {
            return Err(Error::new(ErrorKind::Unreachable, CONSUMING)
                .detail("the queue does not report its consumer")
                .advice("check that a majority of the queue's nodes are up"));
        }

        let unacknowledged =
            member.map_or(0, |member| member.unacknowledged.load(Ordering::Relaxed));
        backlog.messages = Some(unacknowledged.saturating_add(found.message_count().into()));
        Ok(backlog)
    }

    fn use_checkpoints(&self, checkpoints: Checkpoints) {
        *lock(&self.checkpoints) = Some(checkpoints);
    }

    fn is_current(&self, handle: &Handle) -> bool {
        self.owner(handle).is_some_and(|member| member.channel.status().connected())
    }
}
