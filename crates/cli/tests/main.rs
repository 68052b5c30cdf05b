//! Integration tests, in one binary to keep link time down.
//!
//! They need the three SQL databases and webhooks. A test that needs another feature is gated on it.

#![cfg_attr(
    not(feature = "default"),
    allow(dead_code, unused_imports, reason = "some helpers serve only the gated tests")
)]

// The manual describes the default build.
#[cfg(feature = "default")]
mod docs;
mod program;
