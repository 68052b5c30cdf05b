//! Helpers that run a relay on a PostgreSQL store.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use sendoff_core::memory::MemoryPublisher;
use sendoff_core::relay::{Backoff, Readiness, RelayCounters, RelaySettings, Report};
use sendoff_core::store::{OutboxAdmin, Stats};
use sendoff_core::{ErrorKind, Relay};
use sendoff_stores::postgres::PostgresStore;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::postgres::fixture::{TIMEOUT, eventually};

/// A running relay, and the store failures that it reported.
pub(crate) struct Running {
    stop: Option<oneshot::Sender<()>>,
    task: JoinHandle<RelayCounters>,
    pub(crate) ready: Readiness,
    pub(crate) failures: Arc<Mutex<Vec<(ErrorKind, String)>>>,
}

pub(crate) fn relay(store: PostgresStore, target: &MemoryPublisher) -> Running {
    // No lease expires in these tests, so there should be no duplicates.
    relay_with(store, target, Duration::from_secs(60))
}

pub(crate) fn relay_with(
    store: PostgresStore,
    target: &MemoryPublisher,
    lease: Duration,
) -> Running {
    start(store, target, RelaySettings { lease, ..RelaySettings::default() })
}

/// A relay whose publishes can hang for longer than a test waits.
pub(crate) fn relay_with_long_timeout(store: PostgresStore, target: &MemoryPublisher) -> Running {
    let (lease, publish_timeout) = (10 * TIMEOUT, 2 * TIMEOUT);
    start(store, target, RelaySettings { lease, publish_timeout, ..RelaySettings::default() })
}

fn start(store: PostgresStore, target: &MemoryPublisher, settings: RelaySettings) -> Running {
    let failures: Arc<Mutex<Vec<(ErrorKind, String)>>> = Arc::default();
    let recorded = Arc::clone(&failures);
    let relay = Relay::builder(Arc::new(store), Arc::new(target.clone()))
        .settings(RelaySettings {
            poll: Duration::from_millis(20),
            backoff: Backoff { first: Duration::from_millis(20), max: Duration::from_millis(80) },
            ..settings
        })
        .report(move |report| {
            if let Report::StoreFailed(error) = report {
                recorded.lock().unwrap().push((error.kind(), error.to_string()));
            }
        })
        .build()
        .unwrap();
    let (stop, stopped) = oneshot::channel::<()>();
    let ready = relay.readiness();
    let task = tokio::spawn(relay.run(async move { drop(stopped.await) }));
    Running { stop: Some(stop), task, ready, failures }
}

impl Running {
    /// Whether it reported a failure of this kind.
    pub(crate) fn reported(&self, kind: ErrorKind) -> bool {
        self.failures.lock().unwrap().iter().any(|(reported, _)| *reported == kind)
    }

    pub(crate) async fn stop(mut self) {
        drop(self.stop.take());
        self.task.await.unwrap();
    }
}

/// Waits until the outbox is empty.
pub(crate) async fn drained(store: &PostgresStore) -> Stats {
    eventually("everything is published", || async {
        let stats = store.stats().await.ok()?;
        (stats.pending + stats.held + stats.quarantined == 0).then_some(stats)
    })
    .await
}
