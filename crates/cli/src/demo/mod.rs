//! The demo: `sendoff up` runs it and `sendoff verify` checks what it delivered.
//!
//! [`shop`] is a small service with an outbox and barriers, and [`scenario`] is a script host with one
//! tenant. Nothing else in the program depends on this module.
//!
//! An upload is a set of documents with a plain barrier. Its tables, topics and JSON keys say "batch",
//! because released demos use those names.

mod scenario;
mod shop;
mod sqlite;
pub(crate) mod up;
pub(crate) mod verify;
