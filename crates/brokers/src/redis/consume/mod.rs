//! A subscription on a consumer group. An entry that stays pending for `ack_wait` is reclaimed.

mod control;
mod group;
mod losses;
mod position;
mod reader;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use redis::{Cmd, FromRedisValue};
use sendoff_core::consumer::{
    BrokerBacklog, BrokerQueue, Checkpoints, Delivery, Outstanding, Receipt, Subscription,
};
use sendoff_core::inbox::ConsumerName;
use sendoff_core::{Error, Message, Result};
use tokio::sync::{Mutex, mpsc, oneshot};

use self::control::Request;
use self::group::Group;
use self::losses::Losses;
use self::reader::Reader;
use super::entry;
use super::reply::{self, Failure};
use crate::lock::lock;
use crate::request::reply_to;

/// Reads one stream, `redis://host?stream=NAME`, for a [`sendoff_core::Consumer`].
#[derive(Debug)]
pub struct RedisSubscription {
    address: String,
    group: Arc<Group>,
    reader: Arc<Mutex<Reader>>,
    control: OnceLock<mpsc::Sender<Request>>,
    has_gap: AtomicBool,
    /// The highest position delivered, to notice a server that has lost writes.
    highest: AtomicU64,
    losses: Arc<Losses>,
}

impl RedisSubscription {
    /// Subscribes in the group named as `consumer`. The first read connects, and creates a missing
    /// stream or group. A new group starts at the oldest entry.
    ///
    /// # Errors
    /// The URL is invalid or names no stream, or one of its TLS files is invalid.
    pub fn new(url: &str, consumer: &ConsumerName) -> Result<Self> {
        let group = Arc::new(Group::new(url, consumer)?);
        let losses = Arc::new(Losses::default());
        let reader = Reader::new(Arc::clone(&group), Arc::clone(&losses));

        Ok(Self {
            address: group.connector.address.to_string(),
            reader: Arc::new(Mutex::new(reader)),
            group,
            control: OnceLock::new(),
            has_gap: AtomicBool::new(false),
            highest: AtomicU64::new(0),
            losses,
        })
    }

    fn control(&self) -> &mpsc::Sender<Request> {
        self.control.get_or_init(|| control::spawn(Arc::clone(&self.group)))
    }

    async fn request(&self, request: Request) -> Result<()> {
        self.control().send(request).await.map_err(|_| self.stopped())
    }

    async fn query<T: FromRedisValue>(&self, command: Cmd) -> Result<T> {
        let (caller, reply) = oneshot::channel();
        self.request(Request::Query(command, caller)).await?;
        let reply = reply_to(self.control(), reply).await.ok_or_else(|| self.stopped())?;
        let parsed = reply.and_then(|reply| reply::parse(Some(reply)));
        parsed.map_err(|failure| failure.into_error(&self.address))
    }

    fn stopped(&self) -> Error {
        Failure::network("the connection's task has stopped").into_error(&self.address)
    }
}

#[async_trait]
impl Subscription for RedisSubscription {
    fn address(&self) -> &str {
        &self.address
    }

    fn queues(&self) -> Vec<BrokerQueue> {
        self.group.queues()
    }

    fn keeps_other_topics(&self) -> bool {
        self.group.is_list && self.group.connector.address.other_topics.are_kept()
    }

    fn decode_again(&self, placeholder: &Message) -> Result<Message> {
        entry::decode_again(&self.group.connector.address, &self.group.key, placeholder)
    }

    fn use_checkpoints(&self, checkpoints: Checkpoints) {
        *lock(&self.group.owner) = self.group.connector.address.ownership.owner(&checkpoints);
    }

    fn ack_wait(&self) -> Duration {
        self.group.ack_wait()
    }

    async fn next(&self, max: usize) -> Result<Vec<Delivery>> {
        let mut reader = Arc::clone(&self.reader).lock_owned().await;
        reader.drop_expired();
        if max > 0 && reader.buffer.is_empty() && reader.error.is_none() {
            // If this call is dropped, the task leaves its result in the reader for the next one.
            let filled = tokio::spawn(async move {
                reader.fill(max).await;
                reader
            });
            reader = filled.await.map_err(|_| self.stopped())?;
        }
        if let Some(error) = reader.error.take() {
            return Err(error);
        }

        self.has_gap.fetch_or(std::mem::take(&mut reader.has_gap), Ordering::Relaxed);
        let count = reader.buffer.len().min(if max == 0 { usize::MAX } else { max });
        let deliveries: Vec<_> = reader.buffer.drain(..count).collect();

        for position in deliveries.iter().filter_map(|one| position::of(&one.receipt.0)) {
            self.highest.fetch_max(position, Ordering::Relaxed);
            self.losses.mark_received(position);
        }
        Ok(deliveries)
    }

    async fn acknowledge(&self, receipt: &Receipt) -> Result<()> {
        self.request(Request::Acknowledge(receipt.0.clone())).await?;
        if let Some(position) = position::of(&receipt.0) {
            self.losses.mark_acknowledged(position);
        }
        Ok(())
    }

    async fn give_back(&self, receipt: &Receipt, after: Duration) -> Result<()> {
        self.request(Request::Defer(receipt.0.clone(), after)).await
    }

    async fn terminate(&self, receipt: &Receipt) -> Result<()> {
        self.acknowledge(receipt).await
    }

    async fn keep(&self, receipt: &Receipt) -> Result<()> {
        self.give_back(receipt, self.ack_wait()).await
    }

    async fn outstanding(&self) -> Result<Outstanding> {
        let (messages, last, more): (u64, String, bool) =
            self.query(self.group.outstanding()).await?;
        let rewound_to =
            position::of(&last).filter(|last| *last < self.highest.load(Ordering::Relaxed));
        Ok(Outstanding { messages, up_to: rewound_to.unwrap_or(u64::MAX), more })
    }

    fn take_gap(&self) -> bool {
        self.has_gap.swap(false, Ordering::Relaxed)
    }

    async fn is_there(&self, position: u64) -> Result<bool> {
        let (exists, is_pending, last): (bool, bool, String) =
            self.query(self.group.look_up(&position::id(position))).await?;
        // An entry that another process acknowledged stays in the stream, but will not come again.
        Ok(exists && (is_pending || position::of(&last).is_some_and(|last| last < position)))
    }

    async fn redelivers_for(&self) -> Result<Option<Duration>> {
        self.query::<()>(self.group.probe()).await.map(|()| None)
    }

    async fn backlog(&self) -> Result<BrokerBacklog> {
        let messages: Option<u64> = self.query(self.group.backlog()).await?;

        let mut backlog = messages.map(BrokerBacklog::of).unwrap_or_default();
        backlog.deleted = self.losses.count();
        backlog.counts_deleted = true;
        backlog.stall = self.group.denied_ack.within(3 * self.ack_wait());
        Ok(backlog)
    }

    async fn release(&self) -> Result<()> {
        self.losses.mark_released();
        self.request(Request::Release).await
    }
}
