//! What a lane relay knows of the outbox's subscribers.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;

use super::route::Routes;
use crate::error::{Error, ErrorKind, Result};
use crate::store::delivery::Subscribers;
use crate::store::{FetchResult, OutboxStore};

/// The error of a quarantined message that a worker requeues once someone takes it.
pub(crate) const NO_SUBSCRIBER: &str = "no subscriber or target takes this topic";

/// The address of a worker's relay that has no target.
pub(crate) const NO_TARGET: &str = "worker:";

/// Lists a target that takes no subscribed topic. Subscribers never take internal tasks.
pub(crate) const NO_TOPIC: &str = "$sendoff.unsubscribed";

#[derive(Default)]
pub(crate) struct Registry {
    /// Set if the relay runs in a worker.
    pub(crate) worker: Option<Arc<Arrivals>>,
    /// As of the latest read of rows.
    latest: Mutex<Arc<Subscribers>>,
    exist: AtomicBool,
    has_registered: AtomicBool,
}

impl Registry {
    pub(super) fn exist(&self) -> bool {
        self.exist.load(Relaxed)
    }

    pub(super) fn get(&self) -> Option<Arc<Subscribers>> {
        self.exist()
            .then(|| Arc::clone(&self.latest.lock().unwrap_or_else(PoisonError::into_inner)))
    }

    /// Reads the subscribers after the rows, so that it finds all who were there when those were sent.
    pub(super) async fn refresh(
        &self,
        outbox: &dyn OutboxStore,
        routes: &Routes,
        fetched: &FetchResult,
    ) -> Result<()> {
        let Some(store) = outbox.subscribed() else {
            self.exist.store(false, Relaxed);
            return Ok(());
        };
        let has_registered = self.has_registered.load(Relaxed);
        if fetched.rows.is_empty() && has_registered {
            return Ok(());
        }
        let mut all = store.subscribers().await?;
        if all.has_copies {
            return Err(Error::new(ErrorKind::Locked, "reading the subscribers")
                .subject(outbox.address())
                .detail("workers of 0.1.3 keep their deliveries in the outbox")
                .advice("upgrade the workers, or run `sendoff subscribers remove NAME`"));
        }
        let name = if self.worker.is_some() { Subscribers::WORKERS } else { Subscribers::RELAYS };
        let is_listed = has_registered && all.topics.contains_key(name);
        if !all.is_empty()
            && !is_listed
            && let Some(own) = listing(name, routes)
        {
            store.register(&own, Duration::ZERO).await?;
            all.topics.extend(own.topics);
        }
        self.has_registered.store(!all.is_empty(), Relaxed);
        self.exist.store(!all.is_empty(), Relaxed);
        *self.latest.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(all);
        Ok(())
    }
}

/// How a relay is listed among the subscribers. `None` if it has no target.
pub(crate) fn listing(name: &str, routes: &Routes) -> Option<Subscribers> {
    routes.targets().find(|(_, address)| *address != NO_TARGET)?;
    let (mut own, topics) = (Subscribers::default(), routes.shared_topics());
    topics.iter().for_each(|topic| own.add(name, topic.as_str()));
    if topics.is_empty() {
        own.add(name, NO_TOPIC);
    }
    Some(own)
}

/// Tells a worker for which subscribers its own relay has made deliveries.
#[derive(Default)]
pub(crate) struct Arrivals {
    names: Mutex<BTreeSet<String>>,
    added: Notify,
}

impl Arrivals {
    pub(super) fn add(&self, names: BTreeSet<String>) {
        self.names.lock().unwrap_or_else(PoisonError::into_inner).extend(names);
        self.added.notify_one();
    }

    pub(crate) async fn next(&self) -> BTreeSet<String> {
        self.added.notified().await;
        std::mem::take(&mut self.names.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
