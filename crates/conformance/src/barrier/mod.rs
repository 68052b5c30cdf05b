//! The barrier suite, for every store (G5).
//!
//! Implement [`Subject`] and call [`barrier_suite!`](crate::barrier_suite). Each case becomes a
//! test. [`CASES`] fixes the number of cases.
#![allow(
    clippy::missing_panics_doc,
    clippy::missing_errors_doc,
    reason = "a case panics where the store breaks its contract, and fails where the store fails"
)]

pub mod ack;
pub mod batch;
pub mod change;
pub mod create;
pub mod deadline;
pub mod evidence;
mod fixture;
pub mod headers;
mod keys;
pub mod lifetime;
mod list;
pub(crate) mod model;
pub mod nest;
pub mod order;
pub mod policy;
pub mod probe;
pub mod read;
pub mod reopen;
mod subject;
pub mod transaction;

pub use keys::WrittenKeys;
pub use list::{CASES, check_the_list};
pub use subject::{End, OpenTransaction, Store, Subject};
