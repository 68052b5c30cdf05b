//! Tests of the MySQL store, on MariaDB or MySQL.

#![cfg(feature = "mysql")]

#[cfg(feature = "sqlx-0_9-mysql")]
mod barrier;
#[cfg(feature = "sqlx-0_9-mysql")]
mod barrier_races;
#[cfg(feature = "sqlx-0_9-mysql")]
mod caller;
mod counts;
mod database;
mod external;
mod few_connections;
#[cfg(feature = "sqlx-0_9-mysql")]
mod inbox;
mod locks;
mod migration;
mod relay;
mod renewals;
mod sends;
mod server;
mod set_back;
mod stalled_sends;
mod trigger;
