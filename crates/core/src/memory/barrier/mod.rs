//! In-memory barriers, using the single-writer algorithm in [`crate::barrier::plain`].
//!
//! Like SQLite's writer, a transaction locks all barriers from its first barrier call until it
//! ends. Others, including readers, wait up to [`LOCK_TIMEOUT`]. Transactions that touch no barrier
//! still run concurrently.

mod admin;
mod batch;
mod ledger;
mod sweep;
mod transaction;

use std::time::Duration;

/// How long a transaction waits for the barrier lock before it fails with a conflict.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);
