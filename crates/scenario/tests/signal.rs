//! A shared value that wakes its waiters in the order in which they came.
//!
//! Tokio's `watch` wakes them in a random order, which no seed controls.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

#[derive(Debug, Default)]
pub(crate) struct Signal<T> {
    value: Mutex<T>,
    changes: Notify,
}

impl<T> Signal<T> {
    pub(crate) fn new(value: T) -> Self {
        Self { value: Mutex::new(value), changes: Notify::new() }
    }

    pub(crate) fn get(&self) -> MutexGuard<'_, T> {
        self.value.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set(&self, new: T) {
        self.update(|value| *value = new);
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut T)) {
        change(&mut self.get());
        self.changes.notify_waiters();
    }

    pub(crate) async fn until(&self, holds: impl Fn(&T) -> bool) {
        loop {
            let changed = self.changes.notified();
            if holds(&self.get()) {
                return;
            }
            changed.await;
        }
    }
}
