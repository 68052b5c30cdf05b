//! The store for PostgreSQL 15 and later.
//!
//! - [`send`] writes messages in your transaction. Other languages use [`INSERT_SQL`] or the SQL
//!   functions `sendoff.send`, `sendoff.send_json` and `sendoff.send_text`.
//! - [`PostgresStore`] serves the relay and the admin API on its own connections.
//! - [`WalStore`] feeds a relay from logical replication, including what [`Within::emitting`] sends.
//! - [`PostgresWaker`] notifies relays in other processes after a commit.
//! - [`Roles`] defines least-privilege grants. Migrations must run as the schema's owner.
//! - [`SchemaName`] selects a schema other than `sendoff`.
//! - [`PostgresEngine`] relays an external table, and [`PostgresEnvelopes`] accesses
//!   `babelqueue_outbox` as the BabelQueue SDKs do.

mod action;
mod admin;
mod announce;
mod backlog;
mod barrier;
mod browse;
mod claim;
mod connect;
mod delivery;
mod delivery_locks;
mod doctor;
mod driver;
mod engine;
mod error;
mod failover;
mod fetch;
mod frozen;
mod history;
mod inbox;
mod insert;
mod lease;
mod listen;
mod lock_wait;
mod migrations;
mod options;
mod pause;
mod pool;
mod printed;
mod provider;
mod relay;
mod retention;
mod roles;
mod schema;
mod schema_name;
pub mod send;
#[cfg(feature = "deadpool-postgres-0_14")]
mod send_deadpool;
#[cfg(feature = "diesel-async-0_9")]
mod send_diesel;
#[cfg(feature = "sea-orm-2")]
mod send_sea_orm;
#[cfg(feature = "sqlx-0_9-postgres")]
mod send_sqlx;
mod server;
mod session;
mod settle;
mod sql;
mod stall;
mod statement;
pub mod step;
mod step_store;
mod store;
mod sweep;
mod tail;
mod wake_ups;
mod waker;
mod wal;
mod wire;
mod within;

pub(crate) use connect::{is_key_value, is_parameter, split_pairs};
pub(crate) use driver::{PostgresDriver, is_valid_url};
pub use engine::{PostgresEngine, PostgresEnvelopes};
pub use error::error_kind;
pub use inbox::{PostgresClaims, PostgresSeen};
pub use options::{Pooler, PostgresOptions};
pub use roles::{BarrierCommands, Role, Roles};
pub use schema_name::SchemaName;
pub use sql::INSERT_SQL;
pub use store::PostgresStore;
pub use waker::PostgresWaker;
pub use wal::{WalDrop, WalInit, WalOptions, WalPreview, WalStore};
pub use within::Within;

#[cfg(test)]
mod tests;
