//! Redis Streams, with a private server for each test.
#![cfg(feature = "redis")]
#![allow(clippy::unwrap_used, reason = "a helper that fails should fail its test")]

mod babelqueue;
mod consume;
mod doctor;
mod durability;
mod failover;
mod publish;
mod security;
mod server;
mod suite;
