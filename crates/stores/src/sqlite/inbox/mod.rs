//! The inbox on SQLite: admissions in the caller's own transaction, and the admin on the store's threads.
//!
//! There is one writer at a time, so a second admission waits for the write lock, as long as the caller's
//! `busy_timeout` says. What does not belong here: when a message is tried again.

mod admin;
mod admit;
mod seen;

pub use seen::SqliteClaims;
