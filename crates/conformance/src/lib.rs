//! Conformance suites for stores, relays, deliveries, barriers, inboxes, steps and publishers, and the private
//! servers that tests start.
//!
//! A new store starts with [`OutboxSubject`] and declares each [`Capability`] that it lacks. Tests
//! specific to one store or publisher live beside it.

pub mod barrier;
mod capability;
#[doc(hidden)]
pub mod cases;
pub mod delivery;
pub mod inbox;
mod outbox;
pub mod publisher;
pub mod relay;
pub mod servers;
pub mod step;
pub mod store;
pub mod subscription;

pub use capability::{Capability, run_without};
pub use outbox::{AnySubject, OutboxSubject};
