//! The subscribers of all workers. They are stored, so that during a deploy the old workers copy
//! messages for the new ones' subscribers, and the new for the old.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use sendoff::message::TopicPattern;
use sendoff::step::ItemAdmin;
use sendoff::store::OutboxAdmin;
use sendoff::{Error, Result};
use serde_json::json;

use super::copy::hash;
use super::protocol::Start;
use crate::store::Store;

/// Each subscriber's topics, by its name. They stay until an operator removes them.
const SUBSCRIBERS: &str = "$sendoff.subscribers";
/// In the same tenant, all subscribers of a running version of the application. While two versions
/// disagree on a subscriber's topics, it gets those of both.
const VERSION: &str = "version:";
/// Whether each worker's relay has targets, by its id.
const RELAYS: &str = "$sendoff.workers";
const TTL: Duration = Duration::from_secs(60);

type Stored = BTreeMap<String, Vec<String>>;

#[derive(Debug, Clone)]
pub(crate) struct Registry(Arc<dyn ItemAdmin>);

impl Registry {
    pub(crate) fn of(store: &Store) -> Result<Self> {
        store.items().map(Self)
    }

    /// Each subscriber's topics.
    pub(crate) async fn load(&self) -> Result<BTreeMap<String, Vec<TopicPattern>>> {
        let mut subscribers = BTreeMap::<String, Vec<TopicPattern>>::new();
        for (_, value) in self.0.list_items(SUBSCRIBERS).await? {
            for (name, topics) in serde_json::from_str::<Stored>(&value).unwrap_or_default() {
                let known = subscribers.entry(name).or_default();
                for pattern in topics.iter().filter_map(|text| text.parse().ok()) {
                    if !known.contains(&pattern) {
                        known.push(pattern);
                    }
                }
            }
        }
        Ok(subscribers)
    }

    /// Returns whether there was such a subscriber. A worker that runs it registers it again.
    pub(crate) async fn remove(&self, name: &str) -> Result<bool> {
        let mut existed = false;
        for (key, value) in self.0.list_items(SUBSCRIBERS).await? {
            if serde_json::from_str::<Stored>(&value).unwrap_or_default().contains_key(name) {
                self.0.delete_item(SUBSCRIBERS, &key).await?;
                existed = true;
            }
        }
        Ok(existed)
    }
}

/// One worker's entries.
#[derive(Debug)]
pub(crate) struct Registration {
    items: Arc<dyn ItemAdmin>,
    admin: Arc<dyn OutboxAdmin>,
    relay: String,
    has_targets: String,
    subscribers: Stored,
}

impl Registration {
    /// Well within [`TTL`].
    pub(crate) const RENEW_EVERY: Duration = Duration::from_secs(15);

    pub(crate) fn new(
        store: &Store,
        start: &Start,
        relay: &str,
        has_targets: bool,
    ) -> Result<Self> {
        let subscribers =
            start.subscribers.iter().map(|one| (one.name.clone(), one.topics.clone()));
        Ok(Self {
            items: store.items()?,
            admin: store.admin(),
            relay: relay.to_owned(),
            has_targets: has_targets.to_string(),
            subscribers: subscribers.collect(),
        })
    }

    pub(crate) async fn renew(&self) -> Result<()> {
        self.items.put_item(RELAYS, &self.relay, &self.has_targets, Some(TTL)).await?;
        let all = json!(self.subscribers).to_string();
        let key = format!("{VERSION}{:016x}", hash(&all));
        self.items.put_item(SUBSCRIBERS, &key, &all, Some(TTL)).await?;
        let stored = BTreeMap::from_iter(self.items.list_items(SUBSCRIBERS).await?);
        for (name, topics) in &self.subscribers {
            let value = json!({ name: topics }).to_string();
            if stored.get(name) != Some(&value) {
                self.items.put_item(SUBSCRIBERS, name, &value, None).await?;
            }
        }
        self.items.delete_expired_items(1_000).await.map(drop)
    }

    /// Refuses to share lanes with a relay that would treat the same message differently.
    pub(crate) async fn check_other_relays(&self) -> Result<()> {
        // A worker registers before its first heartbeat, so read in the opposite order.
        let relays = self.admin.activity().await?.relays.unwrap_or_default();
        let workers = BTreeMap::from_iter(self.items.list_items(RELAYS).await?);
        for relay in relays {
            let (what, advice) = match workers.get(&relay.id) {
                None => (
                    "is not a worker, and would publish the subscribers' messages elsewhere",
                    "stop it, and give its target to the worker with the option `to`",
                ),
                Some(theirs) if *theirs != self.has_targets => (
                    "and this worker disagree on whether other topics have a target",
                    "give all workers the same `to` or routes, and stop the others first",
                ),
                Some(_) => continue,
            };
            let what = format!("the running relay {} {what}", relay.id);
            return Err(Error::invalid("sharing the outbox", what).advice(advice));
        }
        Ok(())
    }
}

/// Refuses a relay that is not a worker's on an outbox that has subscribers.
pub(crate) async fn refuse_if_subscribed(store: &Store) -> Result<()> {
    let Ok(registry) = Registry::of(store) else { return Ok(()) };
    let what = match registry.load().await {
        Ok(subscribers) if subscribers.is_empty() => return Ok(()),
        Ok(subscribers) => {
            let names = Vec::from_iter(subscribers.into_keys()).join(", ");
            format!("it has subscribers ({names}), which only a worker serves")
        }
        // The relay's role may not read items, but it sees the workers that are running.
        Err(_) => {
            let relays = store.admin().activity().await.ok().and_then(|activity| activity.relays);
            let mut targets = relays.into_iter().flatten().filter_map(|relay| relay.target);
            if !targets.any(|target| target.contains(" (worker:")) {
                return Ok(());
            }
            "a worker is running on it".to_owned()
        }
    };
    Err(Error::invalid("sharing the outbox", what).advice(
        "give this target to the workers with their option `to`, or run `sendoff subscribers remove NAME`",
    ))
}
