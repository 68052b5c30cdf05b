//! PostgreSQL tests beyond the conformance suite: other drivers and languages, the schema,
//! connections, and server and network failures.
#![cfg(feature = "postgres")]
#![allow(clippy::expect_used, clippy::unwrap_used, reason = "a test panics where it fails")]

mod barrier_close;
mod barrier_faults;
mod barrier_harness;
mod barrier_headers;
mod barrier_kills;
mod barrier_quorum;
mod barrier_races;
mod barrier_sql;
mod commit_times;
mod connections;
mod doctor;
#[cfg(any(
    feature = "deadpool-postgres-0_14",
    feature = "diesel-async-0_9",
    feature = "sea-orm-2",
    feature = "sqlx-0_9-postgres"
))]
mod drivers;
#[cfg(all(
    feature = "deadpool-postgres-0_14",
    feature = "diesel-async-0_9",
    feature = "sea-orm-2",
    feature = "sqlx-0_9-postgres"
))]
mod emit;
mod failover;
mod faults;
mod few_connections;
mod fixture;
mod full_disk;
mod held;
mod idle;
#[cfg(all(
    feature = "deadpool-postgres-0_14",
    feature = "diesel-async-0_9",
    feature = "sea-orm-2",
    feature = "sqlx-0_9-postgres"
))]
mod inbox;
mod known_failures;
mod late_commits;
mod notifications;
mod open_senders;
#[cfg(all(
    feature = "deadpool-postgres-0_14",
    feature = "diesel-async-0_9",
    feature = "sea-orm-2",
    feature = "sqlx-0_9-postgres"
))]
mod pooler;
mod quick_fetch;
mod relay;
mod renewals;
mod retention;
#[cfg(all(
    feature = "deadpool-postgres-0_14",
    feature = "diesel-async-0_9",
    feature = "sea-orm-2",
    feature = "sqlx-0_9-postgres"
))]
mod rights;
#[cfg(all(
    feature = "deadpool-postgres-0_14",
    feature = "diesel-async-0_9",
    feature = "sea-orm-2",
    feature = "sqlx-0_9-postgres"
))]
mod roles;
mod row_locks;
mod running;
mod schema;
#[cfg(all(
    feature = "deadpool-postgres-0_14",
    feature = "diesel-async-0_9",
    feature = "sea-orm-2",
    feature = "sqlx-0_9-postgres"
))]
mod schema_name;
mod send;
#[cfg(feature = "deadpool-postgres-0_14")]
mod send_deadpool;
#[cfg(feature = "diesel-async-0_9")]
mod send_diesel;
mod send_functions;
#[cfg(feature = "sea-orm-2")]
mod send_sea_orm;
#[cfg(feature = "sqlx-0_9-postgres")]
mod send_sqlx;
#[cfg(all(
    feature = "deadpool-postgres-0_14",
    feature = "diesel-async-0_9",
    feature = "sea-orm-2",
    feature = "sqlx-0_9-postgres"
))]
mod senders;
mod set_back;
mod sql_interface;
mod stalls;
mod sweep;
mod tls;
mod upgrade;
mod wal;
