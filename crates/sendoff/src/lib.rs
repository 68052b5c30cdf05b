//! Transactional outbox, relay, inbox and barriers: messaging as durable as your database.
//!
//! A service that commits to its database and then publishes to a broker can crash in between. With
//! Sendoff, the message is a row in your own transaction. A [`Relay`] publishes committed rows and
//! deletes them once the broker has confirmed them. On the receiving side, the [`Inbox`] and
//! [`Consumer`] apply each message's effects once, and [`barrier`] waits for a set of
//! acknowledgements.
//!
//! # Send
//!
//! You open and commit the transaction; [`Outbox::send`] adds one statement. Sending without a
//! transaction does not compile.
//!
#![cfg_attr(feature = "sqlite", doc = "```")]
#![cfg_attr(not(feature = "sqlite"), doc = "```ignore")]
//! use sendoff::sqlite::{SqliteOptions, SqliteStore};
//! use sendoff::store::OutboxAdmin;
//! use sendoff::{Outbox, Relay};
//! # use std::sync::Arc;
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let folder = tempfile::tempdir()?;
//! # let path = folder.path().join("shop.db");
//! let store = SqliteStore::open(&path, SqliteOptions { create: true, ..Default::default() })?;
//! store.migrate().await?;
//!
//! let mut connection = rusqlite::Connection::open(&path)?;
//! connection.execute_batch("CREATE TABLE orders (item TEXT)")?;
//! let outbox = Outbox::new("shop");
//!
//! let transaction = connection.transaction()?;
//! transaction.execute("INSERT INTO orders VALUES ('a tent')", [])?;
//! let placed = outbox.message("orders.placed").key("customer-7").body("a tent").build()?;
//! outbox.send_blocking(&transaction, &placed)?;
//! transaction.commit()?; // dropping it would discard both the order and the message
//!
//! // The relay runs in this process, in another one, or as `sendoff relay`.
//! let publisher = Arc::new(sendoff::memory::MemoryPublisher::new());
//! let store = Arc::new(store);
//! let relay = Relay::builder(store.clone(), publisher).build()?;
//! let once = relay.run_once(store, std::future::pending()).await?;
//! assert_eq!(once.tally.settled, 1);
//! # Ok(()) }
//! ```
//!
//! # Choose a relay
//!
//! | Use | When |
//! | --- | --- |
//! | [`Relay`] | By default. It publishes Sendoff's outbox concurrently, in order per key |
//! | [`relay::Receiver`] | The same, but a closure in your process handles the messages |
//! | [`Worker`] | To run subscribers in your process, as a job queue does, with their writes applied once |
//! | [`relay::RowLockRelay`] | To poll an [`external`] table, continuously or until it is drained. It locks rows while it publishes them |
//! | `babelqueue::outbox::OutboxRelay` | To keep code that uses BabelQueue's outbox and transport interfaces |
//!
//! # Guarantees
//!
//! A message exists if and only if its transaction committed. It is delivered at least once, always
//! with the same id, and messages with the same key are first delivered in send order.
//! `docs/guide/guarantees.md` lists every guarantee and its limits.
//!
//! # Features
//!
//! None is on by default.
//!
//! | Feature | Adds |
//! | --- | --- |
//! | `postgres`, `mysql`, `sqlite` | That store, and sending with tokio-postgres, mysql_async or rusqlite |
//! | `sqlx-0_9-postgres`, `sqlx-0_9-mysql`, `sqlx-0_9-sqlite` | That store, and sending with sqlx |
//! | `deadpool-postgres-0_14`, `diesel-async-0_9`, `sea-orm-2` | Sending with that driver |
//! | `kafka`, `nats`, `rabbitmq`, `redis`, `sqs`, `webhook`, `file` | That target |
//! | `msk` | Kafka with IAM, for Amazon MSK |
//! | `formats` | BabelQueue, CloudEvents and Debezium formats |
//! | `script` | The host for tenants' Luau scripts |
//! | `dynamodb`, `s3` | A store and buckets for the script host |
//! | `amazon` | AWS region, endpoint and credentials |
//! | `server` | The HTTP API, console, health checks and metrics as an axum router |
//! | `opentelemetry` | Trace propagation from the sender to the publish |
//!
//! To add your own target or store, see [`backend`].

pub mod backend;
pub mod external;
pub mod store;

pub use sendoff_core::{
    Consumer, Error, ErrorKind, Headers, Inbox, Limits, Message, Outbox, PublishError, Publisher,
    Relay, Result, Wake, Worker,
};
pub use sendoff_core::{
    barrier, consumer, error, inbox, memory, message, outbox, relay, schedule, time, worker,
};

/// Re-exports modules that need a feature, and names the feature in their summaries.
macro_rules! optional {
    ($($feature:literal => $($module:ident)::+ $(as $name:ident)?;)*) => {$(
        #[cfg(feature = $feature)]
        #[doc = concat!("Feature `", $feature, "`:")]
        #[doc(inline)]
        pub use $($module)::+ $(as $name)?;
    )*};
}

optional! {
    "dynamodb" => sendoff_stores::dynamodb;
    "file" => sendoff_brokers::file;
    "kafka" => sendoff_brokers::kafka;
    "mysql" => sendoff_stores::mysql;
    "nats" => sendoff_brokers::nats;
    "postgres" => sendoff_stores::postgres;
    "rabbitmq" => sendoff_brokers::rabbitmq;
    "redis" => sendoff_brokers::redis;
    "sqlite" => sendoff_stores::sqlite;
    "sqs" => sendoff_brokers::sqs;
    "webhook" => sendoff_brokers::webhook;

    "amazon" => sendoff_amazon as amazon;
    "formats" => sendoff_formats::babelqueue;
    "formats" => sendoff_formats::debezium;
    "formats" => sendoff_formats::event;
    "formats" => sendoff_formats::json;
    "script" => sendoff_script as script;
    "server" => sendoff_server as server;
}

// Released paths of items that are documented elsewhere.
#[doc(hidden)]
pub use {
    sendoff_brokers::*,
    sendoff_core::{lane, publisher, step, text},
    sendoff_stores::*,
};
