//! The worker processes as operators see them.

use std::collections::BTreeMap;

use sendoff_core::store::delivery::SubscriberStatus;
use sendoff_core::store::{LiveRelay, RelayId};
use sendoff_core::time::Timestamp;
use serde::Serialize;
use utoipa::ToSchema;

use super::health::WORKER;

/// A live worker process, as of its last heartbeat.
#[derive(Debug, Default, Serialize, ToSchema)]
pub struct Worker {
    pub id: String,
    pub host: String,
    pub subscribers: Vec<String>,
    /// Those of its subscribers that hung calls have stopped.
    pub stuck_subscribers: Vec<String>,
    /// The deliveries whose handlers are running.
    pub running: u64,
    /// How long the oldest of them has run.
    pub longest_running_ms: Option<u64>,
    /// Its version of Sendoff. Null while it leaves the outbox to another process.
    pub version: Option<String>,
    /// When it began to read the outbox. Null while it leaves that to another process.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub started_at: Option<Timestamp>,
    /// Where it publishes the messages that no subscriber takes.
    pub target: Option<String>,
}

impl Worker {
    /// A worker has the id of its own relay.
    fn new(id: &str, relays: &[LiveRelay]) -> Self {
        let relay = relays.iter().find(|relay| relay.id == id).cloned().unwrap_or_default();
        Self {
            id: id.to_owned(),
            host: RelayId::host_of(id).to_owned(),
            version: relay.version,
            started_at: relay.started_at,
            target: relay.target.filter(|target| target != WORKER),
            ..Self::default()
        }
    }
}

/// The workers of these subscribers, by host.
#[must_use]
pub fn list(subscribers: &[SubscriberStatus], relays: &[LiveRelay]) -> Vec<Worker> {
    let mut workers = BTreeMap::new();
    for subscriber in subscribers {
        for (id, report) in &subscriber.workers {
            let position = (RelayId::host_of(id), id);
            let worker = workers.entry(position).or_insert_with(|| Worker::new(id, relays));
            let longest_ms = report.oldest.first().map(|delivery| delivery.age_ms);

            worker.subscribers.push(subscriber.name.clone());
            worker.stuck_subscribers.extend(report.is_stuck.then(|| subscriber.name.clone()));
            worker.running = worker.running.saturating_add(report.deliveries);
            worker.longest_running_ms = worker.longest_running_ms.max(longest_ms);
        }
    }
    workers.into_values().collect()
}
