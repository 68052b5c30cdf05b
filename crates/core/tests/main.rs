//! Integration tests, in one binary to keep link time down.

mod batches;
mod coalescing;
mod consumer;
mod crashing_receiver;
mod cron;
mod feed;
mod idle;
mod intake;
mod limits;
mod memory;
mod precedence;
mod relay;
mod schedules;
mod shared_queues;
mod subscriber_states;
mod timeouts;
#[cfg(feature = "opentelemetry")]
mod tracing;
mod worker;
