//! What a handle remembers about each lane.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::index::{Index, Waiting};

/// A relay's id and epoch.
pub(super) type Owner = (String, i64);

#[derive(Debug, Default)]
pub(super) struct LaneCache {
    /// Locked during fenced transactions too, which would otherwise conflict on the lane's row.
    pub(super) state: tokio::sync::Mutex<LaneState>,
    // The rest is outside that lock, so that sends and lease renewals never wait for a fetch.
    owner: Mutex<Option<Owner>>,
    pub(super) has_ready: AtomicBool,
    pub(super) has_notices: AtomicBool,
}

impl LaneCache {
    /// The relay that leased the lane through this handle, if any.
    pub(super) fn owner(&self) -> MutexGuard<'_, Option<Owner>> {
        self.owner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes the next fetch poll for ready rows.
    pub(super) fn expect_ready(&self) {
        self.has_ready.store(true, Ordering::SeqCst);
    }

    /// Makes the next fetch poll for notices.
    pub(super) fn expect_notices(&self) {
        self.has_notices.store(true, Ordering::SeqCst);
    }
}

/// Times are on the boot clock.
#[derive(Debug, Default)]
pub(super) struct LaneState {
    pub(super) index: Index,
    /// Waiting rows to read again before the index is used.
    pub(super) stale: BTreeSet<i64>,
    /// Ready rows above `polled_from` are not polled again until `next_poll`.
    pub(super) polled_from: i64,
    pub(super) next_poll: Duration,
    /// The last poll found the partition empty, so any row is new, even one with a low seq.
    pub(super) was_empty: bool,
    /// Until then, fetches also return rows below their starting point.
    pub(super) rewind_until: Duration,
    /// The last poll left notices unread.
    pub(super) is_behind: bool,
    pub(super) owner: Option<Owner>,
    /// How far the waiting rows are loaded, so that an interrupted load can resume.
    pub(super) loaded_through: i64,
    pub(super) loaded_at: Duration,
    pub(super) next_reload_check: Duration,
    pub(super) next_notices: Duration,
}

impl LaneState {
    pub(super) fn is_loaded_at(&self, epoch: i64) -> bool {
        self.loaded_through == i64::MAX && self.owner.as_ref().is_some_and(|owner| owner.1 == epoch)
    }

    pub(super) fn reload(&mut self) {
        self.index.waiting = Waiting::default();
        self.index.ready.complete = 0;
        self.loaded_through = 0;
    }
}
