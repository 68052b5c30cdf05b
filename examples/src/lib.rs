//! The Rust blocks of the README and of `docs/`, compiled as doc tests.
//!
//! The example programs are one level up.

#![allow(
    rustdoc::invalid_codeblock_attributes,
    reason = "`no-run: reason` is for the test of the pages, rustdoc takes it for a slip of `no_run`"
)]

#[doc = include_str!("../../README.md")]
#[cfg(doctest)]
pub mod readme {}

#[doc = include_str!("../../docs/languages/rust.md")]
#[cfg(doctest)]
pub mod send_from_rust {}

#[doc = include_str!("../../docs/relay/inbox.md")]
#[cfg(doctest)]
pub mod consume_once {}

#[doc = include_str!("../../docs/contributing/add-a-backend.md")]
#[cfg(doctest)]
pub mod add_a_backend {}

#[doc = include_str!("../../docs/barriers/reference.md")]
#[cfg(doctest)]
pub mod barriers {}
