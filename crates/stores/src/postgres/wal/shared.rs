//! What a session shares with the relay's calls.

use std::sync::atomic::{AtomicBool, AtomicI64};
use std::sync::{Mutex, MutexGuard, PoisonError};

use sendoff_core::Error;
use sendoff_core::store::Stall;
use tokio::sync::{Notify, watch};

use super::queue::Queue;
use super::source::Source;

pub(super) struct Shared {
    pub(super) source: Source,
    queue: Mutex<Queue>,
    /// Wake the relay, the writer and the reader.
    pub(super) wake: Notify,
    pub(super) spill: Notify,
    pub(super) space: Notify,
    /// The next fetch must read the outbox too.
    pub(super) outbox_changed: AtomicBool,
    /// The LSN that `run_once` waits for, or 0.
    pub(super) drain_lsn: AtomicI64,
    /// The last failure, until a working session writes a checkpoint.
    pub(super) failure: watch::Sender<Option<Stall>>,
}

impl Shared {
    pub(super) fn new(source: Source) -> Self {
        Self {
            source,
            queue: Mutex::default(),
            wake: Notify::new(),
            spill: Notify::new(),
            space: Notify::new(),
            outbox_changed: AtomicBool::new(true),
            drain_lsn: AtomicI64::new(0),
            failure: watch::Sender::new(None),
        }
    }

    pub(super) fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the failure, and logs it if it is new.
    pub(super) fn report(&self, error: &Error) {
        if self.set_failure(Some(Stall::from(error))) {
            tracing::error!(
                event = "wal_failed", slot = self.source.options.slot, kind = error.kind().as_str(), %error,
                "cannot read or advance the replication slot"
            );
        }
    }

    /// Returns whether it changed.
    pub(super) fn set_failure(&self, failure: Option<Stall>) -> bool {
        self.failure.send_if_modified(|last| std::mem::replace(last, failure) != *last)
    }
}
