//! Counts the entries that were deleted before they could be handled.

use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Debug, Default)]
pub(super) struct Losses {
    count: AtomicU64,
    /// The highest position that the consumer has received since it last gave up its deliveries.
    received_up_to: AtomicU64,
}

impl Losses {
    pub(super) fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    pub(super) fn add_unread(&self, entries: u64) {
        self.count.fetch_add(entries, Ordering::Relaxed);
    }

    /// The consumer itself counts an entry whose redelivery it is waiting for.
    pub(super) fn add_pending(&self, position: u64) {
        if position > self.received_up_to.load(Ordering::Relaxed) {
            self.count.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(super) fn mark_received(&self, position: u64) {
        self.received_up_to.fetch_max(position, Ordering::Relaxed);
    }

    pub(super) fn mark_released(&self) {
        self.received_up_to.store(0, Ordering::Relaxed);
    }
}
