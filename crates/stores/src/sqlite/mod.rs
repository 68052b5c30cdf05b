//! The SQLite store: an outbox in your service's database file, shared between processes in WAL
//! mode.
//!
//! Send in a [`rusqlite::Transaction`], a [`rusqlite::Savepoint`] or, with the feature
//! `sqlx-0_9-sqlite`, a `sqlx::Transaction`. Other languages use [`INSERT_SQL`]. [`SqliteStore`]
//! serves the relay and the admin API.
//!
//! - **One lane.** SQLite has a single writer, so one relay holds the lease and others stand by.
//! - **No late commits.** Sequence numbers are assigned under the write lock, so a reader that sees
//!   `n` sees everything before it, and the [`sendoff_core::store::Horizon`] is exact.
//! - **A thread per connection**, fed by a bounded queue, keeps the async runtime unblocked. A
//!   cancelled call runs either completely or not at all.
//! - **Time** comes from the system clock, in whole milliseconds.
//!
//! ```
//! use sendoff_core::Outbox;
//! use sendoff_core::store::OutboxAdmin;
//! use sendoff_stores::sqlite::{SqliteOptions, SqliteStore};
//!
//! # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let folder = tempfile::tempdir()?;
//! # let path = folder.path().join("shop.db");
//! let store = SqliteStore::open(&path, SqliteOptions { create: true, ..Default::default() })?;
//! store.migrate().await?;
//!
//! let mut connection = rusqlite::Connection::open(&path)?;
//! connection.execute_batch("CREATE TABLE orders (item TEXT)")?;
//! let outbox = Outbox::new("shop");
//! let transaction = connection.transaction()?;
//! transaction.execute("INSERT INTO orders VALUES ('a tent')", [])?;
//! outbox.send_blocking(&transaction, &outbox.message("orders.placed").body("a tent").build()?)?;
//! transaction.commit()?;
//!
//! assert_eq!(store.stats().await?.pending, 1);
//! # Ok(()) }
//! ```
//!
//! [Barriers](sendoff_core::barrier) use the same transactions and take the write lock before
//! reading:
//!
//! ```
//! use sendoff_core::barrier::{BarrierAdmin, Barriers, Outcome};
//! # use sendoff_core::store::OutboxAdmin;
//! # use sendoff_stores::sqlite::{SqliteOptions, SqliteStore};
//! # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let folder = tempfile::tempdir()?;
//! # let path = folder.path().join("shop.db");
//! let store = SqliteStore::open(&path, SqliteOptions { create: true, ..Default::default() })?;
//! store.migrate().await?;
//! let barriers = Barriers::new();
//! let plan = barriers.plan("b")?.members(["a", "b"]).continue_with("done").build()?;
//! store.create_barrier(&plan).await??;
//!
//! let mut connection = rusqlite::Connection::open(&path)?;
//! let transaction = connection.transaction()?;
//! barriers.ack_blocking(&transaction, "b", "a", Outcome::ok())?;
//! assert!(barriers.ack_blocking(&transaction, "b", "b", Outcome::ok())?.complete);
//! transaction.commit()?;
//!
//! assert_eq!(store.stats().await?.pending, 1, "the continuation");
//! # Ok(()) }
//! ```
//!
//! [`SqliteEngine`] relays an external table, and [`SqliteEnvelopes`] accesses `babelqueue_outbox`
//! as the BabelQueue SDKs do.

mod action;
mod admin;
mod backlog;
mod barrier;
mod browse;
mod claim;
mod delivery;
mod doctor;
mod driver;
mod engine;
mod error;
mod fetch;
mod file;
mod history;
mod inbox;
mod key_sweep;
mod lease;
mod migrate;
mod notifications;
mod options;
mod owner;
mod pause;
mod printed;
mod quarantine;
mod relay;
mod retention;
mod schema;
mod send;
mod settle;
mod sql;
mod stall;
mod statistics;
mod step;
mod step_store;
mod store;
mod tail;
mod thread;
mod value;
mod worker;
mod write_lock;

pub(crate) use driver::SqliteDriver;
pub use engine::{SqliteEngine, SqliteEnvelopes, save_envelope};
pub use error::kind_of;
pub use inbox::SqliteClaims;
pub use options::{SqliteOptions, Synchronous};
pub use send::Rusqlite;
#[cfg(feature = "sqlx-0_9-sqlite")]
pub use send::Sqlx09;
pub use sql::INSERT_SQL;
pub use step::steps_by_rusqlite;
#[cfg(feature = "sqlx-0_9-sqlite")]
pub use step::steps_by_sqlx;
pub use store::SqliteStore;
