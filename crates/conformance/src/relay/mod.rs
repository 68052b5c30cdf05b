//! The relay suite: the guarantees of every kind of relay, on every store.
//!
//! Each case's name states what it checks. The store suite covers the store's side of the contract.
#![allow(
    clippy::missing_panics_doc,
    clippy::missing_errors_doc,
    clippy::expect_used,
    missing_docs,
    reason = "a case panics where a relay breaks its contract, fails where the store fails, and is named \
              by the sentence that it checks"
)]

pub mod action;
pub mod drain;
pub mod gate;
mod harness;
mod list;
pub mod modes;
pub mod report;
pub mod time;

pub use list::{CASES, check_the_list};
