//! The inbox on PostgreSQL: admissions in the caller's own transaction by every driver that sends, and
//! the admin on the store's connections.
//!
//! What does not belong here: when a message is tried again.

mod admin;
mod admit;
mod claim;
mod seen;

pub use seen::{PostgresClaims, PostgresSeen};
