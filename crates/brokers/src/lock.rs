//! Locking without poisoning.

use std::sync::{Mutex, MutexGuard, PoisonError};

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // The guarded data is valid between any two statements.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
