//! The built program as its users run it: real processes, SQLite files, a file as the target.

#![expect(clippy::unwrap_used, reason = "an error that a test does not expect is its failure")]

mod backends;
mod backup;
mod bad_input;
mod barrier;
mod barrier_change;
#[cfg(feature = "nats")]
mod barrier_consume;
mod barrier_headers;
mod barrier_lines;
mod barrier_refusals;
#[cfg(all(feature = "kafka", feature = "nats", feature = "rabbitmq", feature = "redis"))]
mod brokers;
mod certificates;
mod checkpoint;
mod clock_step;
mod completions;
mod configuration;
#[cfg(feature = "demo")]
mod console;
mod console_command;
#[cfg(all(
    feature = "kafka",
    feature = "nats",
    feature = "rabbitmq",
    feature = "redis",
    feature = "sqs"
))]
mod consume;
#[cfg(feature = "kafka")]
mod debezium;
mod doctor;
#[cfg(all(feature = "nats", feature = "script"))]
mod failover;
mod folder;
#[cfg(target_os = "linux")]
mod full_disk;
#[cfg(feature = "script")]
mod host;
#[cfg(all(feature = "dynamodb", feature = "s3"))]
mod host_amazon;
#[cfg(feature = "script")]
mod host_authoring;
#[cfg(all(feature = "dynamodb", feature = "script"))]
mod host_dynamodb;
#[cfg(all(feature = "dynamodb", feature = "s3"))]
mod host_example;
#[cfg(feature = "script")]
mod host_example_partner;
#[cfg(feature = "script")]
mod host_http;
#[cfg(all(feature = "nats", feature = "script"))]
mod host_nats;
#[cfg(feature = "script")]
mod host_partners;
mod http;
mod inbox;
#[cfg(feature = "nats")]
mod job;
#[cfg(feature = "nats")]
mod job_partner;
mod layout;
mod layout_admin;
mod layout_deletes;
mod libpq;
mod managed;
mod messages;
mod migrate_print;
mod monitoring;
#[cfg(feature = "msk")]
mod msk;
mod mysql;
mod patterns;
mod pause;
mod pooler;
mod postgres;
mod quarantine;
mod relay;
mod released;
mod retention;
#[cfg(feature = "default")]
mod roles;
mod routes;
mod row_locks;
mod send;
mod sequences;
mod serve;
mod serve_callback;
mod sql_interface;
#[cfg(feature = "sqs")]
mod sqs;
mod stall;
mod store_urls;
mod stores;
mod tables;
#[cfg(feature = "demo")]
mod up;
#[cfg(feature = "demo")]
mod up_batch;
#[cfg(feature = "demo")]
mod up_scripts;
mod user_files;
#[cfg(feature = "demo")]
mod verify;
mod views;
mod wal;
mod webhook;
mod worker;
mod worker_advice;
mod worker_cost;
mod worker_fan_out;
mod worker_features;
mod worker_on_call;
mod worker_pool;
mod worker_protocol;
mod worker_schedules;
mod worker_sharing;
mod worker_stalls;
