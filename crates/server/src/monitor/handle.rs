//! A view of a relay that stays usable while the relay runs.

use sendoff_core::Worker;
use sendoff_core::relay::{Progress, Readiness, Relay, RowLockRelay, Timings};

/// The readiness, counters and timings of a [`Relay`], a [`RowLockRelay`] or a script host.
#[derive(Debug)]
#[non_exhaustive]
pub struct RelayHandle {
    /// Whether the relay is ready.
    pub readiness: Readiness,
    /// Its counters.
    pub progress: Progress,
    pub(super) timings: Timings,
    pub(super) has_lanes: bool,
}

impl From<&Relay> for RelayHandle {
    fn from(relay: &Relay) -> Self {
        let (readiness, progress) = (relay.readiness(), relay.progress());
        Self { readiness, progress, timings: relay.timings(), has_lanes: true }
    }
}

impl From<&Worker> for RelayHandle {
    fn from(worker: &Worker) -> Self {
        let (readiness, progress) = (worker.readiness(), worker.progress());
        Self { readiness, progress, timings: worker.timings(), has_lanes: true }
    }
}

impl From<&RowLockRelay> for RelayHandle {
    fn from(relay: &RowLockRelay) -> Self {
        let (readiness, progress) = (relay.readiness(), relay.progress());
        Self { readiness, progress, timings: relay.timings(), has_lanes: false }
    }
}

#[cfg(feature = "script")]
impl From<&sendoff_script::host::Host> for RelayHandle {
    fn from(host: &sendoff_script::host::Host) -> Self {
        let (readiness, progress) = (host.readiness(), host.progress());
        Self { readiness, progress, timings: host.timings(), has_lanes: true }
    }
}
