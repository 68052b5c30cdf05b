//! Integration tests, in one binary to keep link time down.

mod aborts;
mod babelqueue;
mod batches;
mod bounded_reads;
mod deliveries;
mod dynamodb;
#[cfg(feature = "postgres")]
mod environment;
mod fake_broker;
mod guards;
mod handler_cases;
mod intake;
mod invalid_values;
mod large_writes;
mod limits;
mod listing;
mod message_status;
mod mysql;
#[cfg(feature = "sqlx-0_9-sqlite")]
mod on_thread;
mod order;
mod postgres;
mod postgres_barrier;
mod postgres_conformance;
mod postgres_inbox;
mod postgres_step;
mod refused_records;
mod replacements;
mod schedules;
mod sqlite;
mod sqlite_barrier;
mod sqlite_conformance;
mod sqlite_inbox;
mod sqlite_step;
mod sqlite_writes;
