//! Connection events, reported from background tasks.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Notify;

#[derive(Debug, Default)]
pub(super) struct Signals {
    interrupted: AtomicBool,
    notify: Notify,
}

impl Signals {
    /// Records that a delivery may have been lost.
    pub(super) fn interrupted(&self) {
        self.interrupted.store(true, Ordering::SeqCst);
        self.notify.notify_one();
    }

    /// Returns and clears the flag.
    pub(super) fn take_interrupted(&self) -> bool {
        self.interrupted.swap(false, Ordering::SeqCst)
    }

    pub(super) async fn wait(&self) {
        while !self.interrupted.load(Ordering::SeqCst) {
            self.notify.notified().await;
        }
    }
}
