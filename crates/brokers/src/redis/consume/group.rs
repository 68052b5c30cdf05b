//! A consumer group and its commands.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use redis::{Cmd, cmd};
use sendoff_core::consumer::BrokerQueue;
use sendoff_core::inbox::ConsumerName;
use sendoff_core::{Error, Result};

use crate::lock::lock;
use crate::owner::Owner;
use crate::queue_name;
use crate::recent_failure::RecentFailure;
use crate::redis::address::{Layout, PARAMETERS};
use crate::redis::connector::Connector;
use crate::roles::Role;

/// Entries are reclaimed by idle time, not by owner, so all processes share one name and none is
/// left behind in the group.
const CONSUMER: &str = "sendoff";

/// No new entries are read while the group has this many pending.
pub(super) const PENDING_MAX: u64 = 100_000;
/// A fetch ends with the entry that reaches this size.
const BYTES_MAX: usize = 4 << 20;

const FETCH: &str = concat!(
    include_str!("group.lua"),
    include_str!("deleted.lua"),
    include_str!("owner.lua"),
    include_str!("fetch.lua")
);
const BACKLOG: &str = concat!(include_str!("group.lua"), include_str!("backlog.lua"));
const OUTSTANDING: &str = concat!(
    include_str!("group.lua"),
    "local last, pending = join()
     return { pending, last, #redis.call('XRANGE', stream, '(' .. last, '+', 'COUNT', 1) }"
);
const LOOK_UP: &str = concat!(
    include_str!("group.lua"),
    "local id, last = ARGV[2], join()
     local pending = redis.call('XPENDING', stream, group, id, id, 1)
     return { #redis.call('XRANGE', stream, id, id), #pending, last }"
);

#[derive(Debug)]
pub(super) struct Group {
    pub(super) connector: Arc<Connector>,
    /// The stream or list that the URL names.
    pub(super) key: String,
    /// The same, or the stream that holds the elements reserved from the list.
    stream: String,
    name: String,
    pub(super) is_list: bool,
    pub(super) owner: Mutex<Option<Owner>>,
    /// Acknowledgements are sent in the background.
    pub(super) denied_ack: RecentFailure,
}

impl Group {
    pub(super) fn new(url: &str, consumer: &ConsumerName) -> Result<Self> {
        let connector = Connector::new(url)?;
        let address = &connector.address;
        Role::Consuming.warn_of_unused(PARAMETERS, url, &address.to_string());

        let is_list = address.layout == Layout::List;
        let Some(key) = address.key.clone() else {
            let parameter = if is_list { "queue" } else { "stream" };
            return Err(Error::invalid("subscribing", format!("{address} names no {parameter}"))
                .advice(format!("add the parameter `{parameter}=NAME`")));
        };
        let name = address.group.as_deref().unwrap_or(consumer.as_str()).to_owned();
        let stream = if is_list { format!("{key}:sendoff:{name}") } else { key.clone() };
        Ok(Self {
            connector,
            key,
            stream,
            name,
            is_list,
            owner: Mutex::default(),
            denied_ack: RecentFailure::default(),
        })
    }

    pub(super) fn queues(&self) -> Vec<BrokerQueue> {
        let address = &self.connector.address;
        let service = address.sentinel.as_ref().map_or("", |sentinel| &sentinel.service);
        let database = address.database.to_string();
        let describe = |key: &str, group: &str| {
            let parts = ["redis", service, &database, key, group];
            queue_name::describe(&parts, &address.endpoints, &address.naming)
        };

        let mut group = describe(&self.stream, &self.name);
        group.is_named = address.group.is_some();
        if !self.is_list {
            return vec![group];
        }

        // All groups take elements from the list. Only a group's own reader gets those that it has reserved.
        let mut list = describe(&self.key, "");
        list.is_named = true;
        list.is_exclusive = false;
        vec![group, list]
    }

    pub(super) fn ack_wait(&self) -> Duration {
        self.connector.address.ack_wait
    }

    fn script(&self, source: &str) -> Cmd {
        let list = self.is_list.then_some(&self.key);
        let keys = 1 + usize::from(self.is_list);
        cmd("EVAL").arg(source).arg(keys).arg(&self.stream).arg(list).arg(&self.name).take()
    }

    /// An empty `cursor` skips the search for idle entries.
    pub(super) fn fetch(&self, cursor: &str, count: usize) -> Cmd {
        let idle_ms = self.ack_wait().as_millis();
        let owner = lock(&self.owner).clone().map(|owner| (owner.id, owner.takes_over));

        self.script(FETCH)
            .arg((CONSUMER, cursor, idle_ms, count, PENDING_MAX, BYTES_MAX))
            .arg(owner.unwrap_or_default())
            .take()
    }

    /// The error of a fetch that has found another owner.
    pub(super) fn refusal(&self) -> Option<Error> {
        lock(&self.owner).as_ref().map(|owner| owner.refusal("group", &self.name))
    }

    /// Blocks until there is something to fetch, without taking it.
    pub(super) fn wait(&self, after: &str, limit: Duration) -> Cmd {
        let key = &self.key;
        if self.is_list {
            return cmd("BLMOVE").arg((key, key, "LEFT", "LEFT", limit.as_secs_f64())).take();
        }
        cmd("XREAD").arg(("COUNT", 1, "BLOCK", limit.as_millis(), "STREAMS", key, after)).take()
    }

    /// Returns the pending count, the last delivered id, and whether entries follow it.
    pub(super) fn outstanding(&self) -> Cmd {
        self.script(OUTSTANDING)
    }

    pub(super) fn backlog(&self) -> Cmd {
        self.script(BACKLOG)
    }

    /// Returns whether the entry exists, whether it is pending, and the last delivered id.
    pub(super) fn look_up(&self, id: &str) -> Cmd {
        self.script(LOOK_UP).arg(id).take()
    }

    /// Fails if the stream is forbidden or of another type. Creates nothing.
    pub(super) fn probe(&self) -> Cmd {
        cmd("XLEN").arg(&self.stream).take()
    }

    pub(super) fn acknowledge(&self, id: &str) -> impl Iterator<Item = Cmd> {
        let delete = self.is_list.then(|| cmd("XDEL").arg((&self.stream, id)).take());
        delete.into_iter().chain([cmd("XACK").arg((&self.stream, &self.name, id)).take()])
    }

    /// Sets the idle time so that the entry is reclaimed after `delay`, at most `ack_wait`.
    pub(super) fn defer(&self, id: &str, delay: Duration) -> Cmd {
        let idle_ms = self.ack_wait().saturating_sub(delay).as_millis();
        let claim = (&self.stream, &self.name, CONSUMER, 0, id);
        cmd("XCLAIM").arg(claim).arg(("IDLE", idle_ms, "JUSTID")).take()
    }
}
