//! The store suite.
//!
//! Implement [`OutboxSubject`](crate::OutboxSubject), or [`Subject`] for a store with every
//! capability, and call [`store_suite!`](crate::store_suite). Each case becomes a test. [`Facts`]
//! change what a case expects; only a missing [`Capability`](crate::Capability) excludes one.
//! [`CASES`] fixes the number of cases, so losing one fails the run.
#![allow(
    clippy::missing_panics_doc,
    clippy::missing_errors_doc,
    reason = "a case panics where the store breaks its contract, and fails where the store fails"
)]

pub mod action;
pub mod admin;
pub mod backlog;
pub mod bound;
pub mod browse;
pub mod claim;
pub mod claim_pause;
pub mod fence;
pub mod fetch;
pub(crate) mod fixture;
pub mod hold;
pub mod lease;
mod list;
pub mod pause;
pub mod policy;
pub mod quick_fetch;
pub mod relay;
pub mod repair;
pub mod retention;
pub mod roots;
pub mod route;
pub mod schema;
pub mod send;
pub mod settle;
pub mod stream;
pub(crate) mod subject;
pub mod survive;
pub mod wait;

pub use list::{CASES, check_the_list};
pub use sendoff_core::memory::PlainRow;
pub use subject::{Facts, OpenTransaction, Store, Subject};
