//! An in-memory store and target, for tests and as a reference implementation.
//!
//! [`MemoryStore`] implements the full contract of [`crate::store`]: leases with fencing epochs,
//! waiting and held rows, quarantine, the deduplication horizon, and concurrent transactions whose
//! rows get their positions when written and become visible at commit. Barriers have one writer at
//! a time, as in SQLite: a transaction that touches one locks them all until it ends. The store
//! passes the same test suite as the databases. Nothing is durable.
//!
//! [`MemoryPublisher`] records the messages it receives and can be scripted to fail.

mod abort;
mod action;
mod admin;
mod backlog;
mod barrier;
mod barrier_tables;
mod batch;
mod claim;
mod delivery;
mod fetch;
mod grant;
mod handling;
mod inbox;
mod intake;
mod lease;
mod lines;
mod member;
mod pause;
mod publisher;
mod retention;
mod roots;
mod row;
mod schedule;
mod script;
mod settle;
mod shared;
mod state;
mod store;
mod subscribers;
mod tables;
mod tail;
mod transaction;

pub use publisher::{Delivery, MemoryCounters, MemoryPublisher};
pub use row::PlainRow;
pub use script::{Act, On};
pub use store::MemoryStore;
pub use transaction::{Memory, MemoryTransaction};
