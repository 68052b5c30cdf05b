//! SQLite-specific tests: files, processes, locks and threads. The shared store suite runs in
//! `sqlite_conformance.rs`.

#![cfg(feature = "sqlite")]
#![expect(clippy::unwrap_used, reason = "an error that a test does not expect is its failure")]

#[cfg(feature = "sqlx-0_9-sqlite")]
mod barrier;
mod file;
mod fixture;
mod full_disk;
mod locks;
mod notifications;
mod processes;
mod relay;
mod renewals;
mod retention;
mod sends;
mod set_back;
#[cfg(feature = "sqlx-0_9-sqlite")]
mod sqlx;
