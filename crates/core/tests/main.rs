//! Integration tests, in one binary to keep link time down.

mod batches;
mod consumer;
mod crashing_receiver;
mod feed;
mod memory;
mod reactor;
mod relay;
mod subscriber_states;
#[cfg(feature = "opentelemetry")]
mod tracing;
mod worker;
