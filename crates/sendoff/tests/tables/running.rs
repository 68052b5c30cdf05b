//! Runs relays in tests and collects their reports.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use sendoff::memory::MemoryPublisher;
use sendoff::relay::{Gate, Readiness, RelayCounters, Report, RowLockRelay, RowLockSettings};
use sendoff_core::publisher::Publisher;
use sendoff_core::store::ClaimStore;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// A report in a form that tests can compare.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Reported {
    pub(crate) what: &'static str,
    pub(crate) seq: i64,
    pub(crate) id: Option<String>,
    pub(crate) error: String,
}

pub(crate) type Reports = Arc<Mutex<Vec<Reported>>>;

pub(crate) fn summarize(report: &Report) -> Reported {
    let (what, seq, id, error) = match report {
        Report::Quarantined { seq, message, error, .. } => {
            ("quarantined", *seq, message.as_ref().map(|one| one.id().to_owned()), error.clone())
        }
        Report::PublishFailed { seq, message, error, .. } => {
            ("failed", *seq, Some(message.id().to_owned()), error.detail().to_owned())
        }
        Report::StoreFailed(error) => ("store", 0, None, error.to_string()),
        Report::Waiting(error) => ("waiting", 0, None, error.to_string()),
        Report::Fenced { seqs } => ("fenced", seqs[0], None, String::new()),
        _ => ("other", 0, None, String::new()),
    };
    Reported { what, seq, id, error }
}

/// A running relay.
pub(crate) struct Running {
    stop: Option<oneshot::Sender<()>>,
    task: JoinHandle<RelayCounters>,
    pub(crate) ready: Readiness,
    collected: Reports,
}

/// Settings with a short poll.
pub(crate) fn settings() -> RowLockSettings {
    RowLockSettings { poll: Duration::from_millis(20), ..RowLockSettings::default() }
}

pub(crate) fn run(store: Arc<dyn ClaimStore>, target: &MemoryPublisher) -> Running {
    run_with(store, Arc::new(target.clone()), settings(), None::<sendoff::relay::RelayGate>)
}

pub(crate) fn run_with(
    store: Arc<dyn ClaimStore>,
    target: Arc<dyn Publisher>,
    settings: RowLockSettings,
    gate: Option<impl Gate>,
) -> Running {
    let collected: Reports = Arc::default();
    let sink = Arc::clone(&collected);
    let mut relay = RowLockRelay::builder(store, target)
        .settings(settings)
        .report(move |report| sink.lock().unwrap().push(summarize(report)));
    if let Some(gate) = gate {
        relay = relay.gate(gate);
    }
    let relay = relay.build().unwrap();
    let (stop, stopped) = oneshot::channel::<()>();
    let ready = relay.readiness();
    let task = tokio::spawn(relay.run(async move { drop(stopped.await) }));
    Running { stop: Some(stop), task, ready, collected }
}

impl Running {
    pub(crate) fn reports(&self, what: &str) -> Vec<Reported> {
        let mut reported = self.collected.lock().unwrap().clone();
        reported.retain(|reported| reported.what == what);
        reported
    }

    /// Requests a stop without waiting for it.
    pub(crate) fn request_stop(&mut self) {
        drop(self.stop.take());
    }

    pub(crate) async fn stop(mut self) -> RelayCounters {
        self.request_stop();
        self.task.await.unwrap()
    }

    /// Simulates a crash by dropping the relay's future.
    pub(crate) async fn kill(self) {
        self.task.abort();
        assert!(self.task.await.unwrap_err().is_cancelled());
    }
}
