//! Records in the registry which queue of a broker a subscriber reads.
//!
//! Subscribers that read the same queue would compete for its messages. So whoever reads a message
//! stores it for all of them, including those that have no worker at the moment.

use std::collections::BTreeSet;

use sha2::{Digest, Sha256};

use super::broker_queue::BrokerQueue;
use crate::message::TopicPattern;

/// Begins a mark that is stored as one of its subscriber's topics. Relays ignore reserved topics.
const PREFIX: &str = "$sendoff.queue.";
/// More would not fit in a topic.
const SERVERS_MAX: usize = 20;

/// Hashes of a [`BrokerQueue`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct QueueMark {
    name: String,
    decoding: String,
    servers: BTreeSet<String>,
}

impl QueueMark {
    pub(crate) fn of(queue: &BrokerQueue) -> Self {
        let servers = BTreeSet::from_iter(queue.servers.iter().map(|server| hash(server, 4)));

        Self {
            name: hash(&queue.name, 12),
            decoding: hash(&queue.decoding, 4),
            servers: servers.into_iter().take(SERVERS_MAX).collect(),
        }
    }

    /// `None` for any other topic.
    pub(super) fn parse(topic: &str) -> Option<Self> {
        let mut parts = topic.strip_prefix(PREFIX)?.split('.').map(str::to_owned);
        Some(Self { name: parts.next()?, decoding: parts.next()?, servers: parts.collect() })
    }

    pub(super) fn to_topic(&self) -> Option<TopicPattern> {
        let servers = Vec::from_iter(self.servers.iter().map(String::as_str)).join(".");
        format!("{PREFIX}{}.{}.{servers}", self.name, self.decoding).parse().ok()
    }

    pub(crate) fn has_same_name(&self, other: &Self) -> bool {
        self.name == other.name
    }

    pub(crate) fn is_same_queue(&self, other: &Self) -> bool {
        self.has_same_name(other) && !self.servers.is_disjoint(&other.servers)
    }

    pub(crate) fn decodes_alike(&self, other: &Self) -> bool {
        self.decoding == other.decoding
    }
}

fn hash(text: &str, bytes: usize) -> String {
    hex::encode(&Sha256::digest(text)[..bytes])
}
