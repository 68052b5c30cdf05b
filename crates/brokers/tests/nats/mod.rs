//! Tests of NATS JetStream against private servers.
#![cfg(feature = "nats")]
#![expect(clippy::unwrap_used, reason = "an error that a test does not expect is its failure")]

mod batches;
mod cluster;
mod consume;
mod doctor;
mod faults;
mod interest;
mod runs;
mod security;
mod server;
mod stream;
mod suite;
