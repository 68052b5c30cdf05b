//! The inbox suite, for every store (G4): admissions, retention, claims and the quarantine.
//!
//! Implement [`Subject`] and call [`inbox_suite!`](crate::inbox_suite). Each case becomes a test.
//! [`CASES`] fixes the number of cases.
#![allow(
    clippy::missing_panics_doc,
    clippy::missing_errors_doc,
    reason = "a case panics where the store breaks its contract, and fails where the store fails"
)]

pub mod admit;
#[doc(hidden)]
pub mod checkpoint;
pub mod claim;
pub mod concurrency;
mod fixture;
pub mod lines;
mod list;
pub mod quarantine;
pub mod retention;
pub mod separation;
mod subject;

pub use crate::barrier::End;
pub use list::{CASES, check_the_list};
pub use subject::{OpenTransaction, Store, Subject};
