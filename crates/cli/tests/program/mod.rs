//! The built program as its users run it: real processes, SQLite files, a file as the target.

#![expect(clippy::unwrap_used, reason = "an error that a test does not expect is its failure")]

mod backends;
mod bad_input;
mod barrier;
mod barrier_change;
mod barrier_lines;
mod barrier_refusals;
mod completions;
mod configuration;
mod doctor;
mod failover;
mod folder;
mod host;
mod host_amazon;
mod host_dynamodb;
mod host_example;
mod host_http;
mod host_nats;
mod http;
mod inbox;
mod job;
mod job_partner;
mod keep;
mod layout;
mod layout_desk;
mod libpq;
mod pause;
mod postgres;
mod quarantine;
mod relay;
mod released;
mod routes;
mod row_locks;
mod send;
mod serve;
mod serve_callback;
mod sqs;
mod stall;
mod stores;
mod up;
mod up_batch;
mod up_scripts;
mod verify;
mod watch;
mod webhook;
