//! The store for MySQL 8.0 and later and MariaDB 10.11 and later.
//!
//! Send in a [`mysql_async::Transaction`] or, with the feature `sqlx-0_9-mysql`, a
//! `sqlx::Transaction`. Other languages use [`INSERT_SQL`]. [`MySqlStore`] serves the relay and the
//! admin API.
//!
//! - **64 lanes**, chosen by the CRC-32 of the key, because MySQL 9.6 has no `MD5()`.
//! - **Names are binary** and times are microseconds since 1970, so a connection's collation,
//!   character set and time zone change nothing.
//! - **The store's connections use READ COMMITTED** and lock rows only by primary key, so they take
//!   no gap locks. Senders may use any isolation level.
//! - **Relays poll**, since the server has no notifications. Use [`sendoff_core::outbox::Wake`] in
//!   the sender's process.
//!
//! A name's column is one byte longer than its limit, so a truncated value fails its check in any
//! `sql_mode`. The relay never waits for a sender.
//!
//! Reading a barrier uses your transaction's snapshot, unless the transaction has changed that barrier.
//! Sends and barrier calls can change `LAST_INSERT_ID()`, so read yours first. If you cancel a mysql_async
//! call, for example with a timeout, drop the transaction.

mod action;
mod address;
mod admin;
mod backlog;
mod barrier;
mod browse;
mod claim;
mod connection;
mod connector;
mod delivery;
mod delivery_locks;
mod doctor;
mod driver;
mod engine;
mod error;
mod executor;
#[cfg(feature = "sqlx-0_9-mysql")]
mod executor_sqlx;
mod fetch;
mod fields;
mod history;
mod holds;
mod inbox;
mod items;
mod lease;
mod listing;
mod login;
mod long_values;
mod option_file;
mod options;
mod parameters;
mod pause;
mod pool;
mod printed;
mod quarantine;
mod relay;
mod schema;
mod send;
mod server;
mod settle;
mod sql;
mod stall;
mod step;
mod store;
mod sweep;
mod trigger;
mod tunnel;
mod uncommitted;

pub(crate) use driver::MySqlDriver;
pub use engine::MySqlEngine;
pub use error::kind_of;
pub use executor::MySqlAsync;
#[cfg(feature = "sqlx-0_9-mysql")]
pub use executor_sqlx::{Sqlx09, kind_of_sqlx};
pub use options::MySqlOptions;
pub(crate) use parameters::is_parameter;
pub use sql::INSERT_SQL;
pub use step::steps_by_mysql_async;
#[cfg(feature = "sqlx-0_9-mysql")]
pub use step::steps_by_sqlx;
pub use store::MySqlStore;
