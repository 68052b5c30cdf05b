//! Runs workers in the background, and waits for their effects.

use std::time::Duration;

use sendoff_core::Worker;
use sendoff_core::relay::RelaySettings;
use sendoff_core::worker::WorkerBuilder;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

pub(super) const LEASE: Duration = Duration::from_secs(1);

pub(super) fn settings() -> RelaySettings {
    let mut settings =
        RelaySettings { lease: LEASE, publish_timeout: LEASE / 2, ..RelaySettings::default() };
    settings.backoff.first = Duration::from_millis(10);
    settings
}

/// A worker that runs until it is stopped or dropped.
pub(super) struct Running {
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Running {
    pub(super) async fn start(builder: WorkerBuilder) -> Self {
        let worker = builder.build().unwrap();
        worker.register().await.unwrap();
        Self::without_registering(worker)
    }

    pub(super) fn without_registering(worker: Worker) -> Self {
        let (stop, stopped) = oneshot::channel();
        let task = tokio::spawn(async {
            worker.run(async { stopped.await.unwrap_or_default() }).await;
        });
        Self { stop, task }
    }

    pub(super) async fn stop(self) {
        drop(self.stop);
        self.task.await.unwrap();
    }
}

/// Returns whether the condition came true within the limit.
pub(super) async fn within(limit: Duration, mut condition: impl AsyncFnMut() -> bool) -> bool {
    let deadline = Instant::now() + limit;
    while !condition().await {
        if Instant::now() > deadline {
            return false;
        }
        sleep(Duration::from_millis(100)).await;
    }
    true
}
