//! Consumes topics as a member of a consumer group.

mod backlog;
mod corruption;
mod history;
mod member;
mod offsets;
mod owner;
mod queries;
mod recreation;
mod start;

use std::fmt;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::backend::Options;
use sendoff_core::consumer::{
    BrokerBacklog, BrokerQueue, Checkpoints, Feed, FeedSubscription, Fetched, Subscription,
};
use sendoff_core::inbox::ConsumerName;
use sendoff_core::{Error, Message, Result};

use self::history::History;
use self::member::Member;
use self::offsets::Position;
use super::address::{Address, invalid};
use super::inspect::inspect;
use super::parameters::PARAMETERS;
use super::record::decode_again;
use crate::lock::lock;
use crate::owner::Owner;
use crate::queue_name;
use crate::roles::Role;

const LEAVE_WAIT: Duration = Duration::from_secs(10);

/// Subscribes to `kafka://host:9092/TOPIC[,TOPIC...]`. The group is named after `consumer`, unless
/// the URL has `group=NAME`. It is joined at the first fetch.
///
/// A partition's committed offset never passes a record that has not been acknowledged.
/// Several topics need `order=topic`, unless the consumer keeps no key order.
/// With `shared=true`, every process of the consumer is active, on the partitions that it is assigned.
///
/// # Errors
/// The URL is invalid or names no topic.
pub fn subscribe(url: &str, consumer: &ConsumerName) -> Result<Arc<dyn Subscription>> {
    open(url, consumer, &Options::default())
}

pub(super) fn open(
    url: &str,
    consumer: &ConsumerName,
    options: &Options,
) -> Result<Arc<dyn Subscription>> {
    let address = Address::open(url, options)?;
    if address.topics.is_empty() {
        return Err(invalid("it names no topic to consume").advice("append /TOPIC to the hosts"));
    }
    let group = address.group.clone().unwrap_or_else(|| consumer.as_str().to_owned());
    Member::check(&address, &group)?;
    Role::Consuming.warn_of_unused(PARAMETERS, url, &address.shown);

    let feed = KafkaFeed {
        address,
        group,
        member: Mutex::default(),
        history: Arc::default(),
        owner: Mutex::default(),
        checkpoints: Mutex::default(),
    };
    Ok(Arc::new(FeedSubscription::new(feed)))
}

struct KafkaFeed {
    address: Address,
    group: String,
    member: Mutex<Option<Arc<Member>>>,
    history: Arc<History>,
    owner: Mutex<Option<Owner>>,
    /// Only with `auto.offset.reset=latest`.
    checkpoints: Mutex<Option<Checkpoints>>,
}

impl KafkaFeed {
    fn join(&self) -> Result<Arc<Member>> {
        let mut slot = lock(&self.member);
        if let Some(refusal) = slot.as_ref().and_then(|member| member.refusal()) {
            return Err(refusal);
        }
        if let Some(member) = slot.as_ref().filter(|member| !member.has_left()) {
            return Ok(Arc::clone(member));
        }

        let owner = lock(&self.owner).clone();
        let member = Member::join(&self.address, &self.group, owner, &self.history)?;
        Ok(Arc::clone(slot.insert(member)))
    }

    async fn synchronize_starts(&self) -> Result<()> {
        let Some(checkpoints) = lock(&self.checkpoints).clone() else { return Ok(()) };
        self.history.starts.synchronize(&checkpoints, &self.group, &self.address.topics).await
    }

    fn leave(&self) -> Option<Arc<Member>> {
        lock(&self.member).take().inspect(|member| member.leave())
    }
}

#[async_trait]
impl Feed for KafkaFeed {
    type Handle = Position;

    fn address(&self) -> &str {
        &self.address.shown
    }

    fn queues(&self) -> Vec<BrokerQueue> {
        let Address { endpoints, topics, naming, group, .. } = &self.address;

        let describe = |topic: &String| {
            let mut queue = queue_name::describe(&["kafka", &self.group, topic], endpoints, naming);
            queue.is_named = group.is_some();
            // Members of one group may read different topics, so none can read for all others.
            queue.is_exclusive = false;
            queue.kafka_topic = Some(topic.clone());
            queue
        };
        topics.iter().map(describe).collect()
    }

    fn decode_again(&self, placeholder: &Message) -> Result<Message> {
        decode_again(placeholder, &self.address.naming)
    }

    async fn fetch(&self, max: usize) -> Result<Vec<Fetched<Position>>> {
        self.synchronize_starts().await?;
        self.join()?.take(max).await
    }

    async fn acknowledge(&self, position: &Position) -> Result<()> {
        position.acknowledge();
        Ok(())
    }

    fn is_current(&self, position: &Position) -> bool {
        position.is_assigned()
    }

    fn check_key_order(&self) -> Result<()> {
        let Address { topics, orders_each_topic, shown, .. } = &self.address;
        if *orders_each_topic || topics.iter().all(|topic| *topic == topics[0]) {
            return Ok(());
        }

        let cause = "Kafka keeps no order between its topics, so a key's messages could overtake each other";
        Err(Error::invalid("subscribing", cause).subject(shown.clone()).advice(
            "publish them to one Kafka topic and read that, or add order=topic to the URL to \
             accept order within each topic",
        ))
    }

    fn can_hold(&self) -> bool {
        true
    }

    fn divides_keys(&self) -> bool {
        self.address.is_shared
    }

    fn use_checkpoints(&self, checkpoints: Checkpoints) {
        *lock(&self.owner) = self.address.ownership.owner(&checkpoints);
        if start::take_latest(&mut self.address.properties.config(&[])) {
            *lock(&self.checkpoints) = Some(checkpoints);
        }
    }

    async fn backlog(&self) -> Result<BrokerBacklog> {
        let member = lock(&self.member).clone();
        let mut backlog = member.as_ref().map(|member| member.backlog()).unwrap_or_default();
        backlog.stall = backlog.stall.or_else(|| self.history.lasting_failure());
        backlog.deleted = self.history.deleted.load(Ordering::Relaxed);
        backlog.counts_deleted = true;

        // A stall explains more than the failed measurement that it causes.
        match member.and_then(|member| member.measuring_failure()) {
            Some(error) if backlog.stall.is_none() => Err(error),
            _ => Ok(backlog),
        }
    }

    async fn release(&self) -> Result<()> {
        let Some(member) = self.leave() else { return Ok(()) };
        let synchronized = self.synchronize_starts().await;

        // Its thread keeps trying. Whatever it fails to commit is delivered again.
        drop(tokio::time::timeout(LEAVE_WAIT, member.left()).await);
        synchronized
    }

    async fn redelivers_for(&self) -> Result<Option<Duration>> {
        let topics = inspect(&self.address).await?;
        let longest = |so_far: Duration, next: Option<Duration>| Some(so_far.max(next?));
        Ok(topics.iter().map(|topic| topic.retention()).try_fold(Duration::ZERO, longest))
    }
}

impl Drop for KafkaFeed {
    fn drop(&mut self) {
        self.leave();
    }
}

impl fmt::Debug for KafkaFeed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("KafkaFeed").field(&self.address).field(&self.group).finish()
    }
}
