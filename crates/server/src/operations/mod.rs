//! Operations shared by the `sendoff` program, the admin API and the console. Not a stable Rust
//! API.
//!
//! An operation that is a single call to a store's `...Admin` trait has no wrapper here.

pub mod barriers;
pub mod display;
pub mod doctor;
pub mod errors;
pub mod headers;
pub mod health;
pub mod inbox;
pub mod limits;
pub mod messages;
pub mod pauses;
pub mod quarantine;
pub mod resend;
pub mod results;
pub mod sample;
pub mod subscribers;
pub mod why;

pub(crate) use sendoff_core::store::doctor::COUNT_MAX;
pub mod workers;
