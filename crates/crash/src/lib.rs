//! The crash harness: kills relays, databases and brokers at random points, and compares what
//! committed with what arrived.
//!
//! The source of truth is an application table, `orders`, written in the same transactions as the
//! messages. Each relay runs in its own process, built from the library as a user would build it,
//! with thin wrappers that record each message's progress ([`marks`], [`watched`]). A round kills a
//! relay, the database or the broker, or freezes a relay until its lease expires. It counts only if
//! messages were in progress. After each stretch of rounds, the outbox is drained and checked for
//! losses, deliveries without a commit, key order violations and unexplained duplicates.
//!
//! [`chain`] is a separate end-to-end test, from an outbox through a broker and an inbox to a file.
//! [`workers`] gives the orders to subscribers instead of a broker.
//!
//! Start with [`run`], which drives the test. [`round`] injects one fault, [`ledger`] compares,
//! [`environment`] manages the database and broker, [`writers`] simulates the application, and
//! [`relays`] manages the relay processes.

pub mod chain;
pub mod environment;
pub mod ledger;
pub mod marks;
pub mod order;
pub mod outcome;
mod process;
pub mod relay;
pub mod relays;
pub mod round;
pub mod run;
mod subscription;
pub mod watched;
pub mod workers;
pub mod writers;

use std::fmt::Display;
use std::io;

/// Wraps an error with the operation that failed.
fn failed(operation: &str, error: impl Display) -> io::Error {
    io::Error::other(format!("{operation}: {error}"))
}
