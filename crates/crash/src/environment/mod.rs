//! A run's database and broker, and reading back committed orders and deliveries.
//!
//! [`crate::round`] decides when to inject faults.

mod arrivals;
mod broker;
mod fence_audit;
mod store;

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use sendoff_conformance::servers::{MySql, Postgres};
use sendoff_core::store::OutboxAdmin;

use crate::ledger::{Arrival, Committed};
use crate::writers::Database;

pub(crate) use broker::Broker;
use store::Store;

/// Which database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum StoreKind {
    /// A private PostgreSQL.
    Postgres,
    /// A private PostgreSQL, to which most messages are emitted, with relays in WAL mode.
    PostgresWal,
    /// A private MariaDB, or the MySQL in `SENDOFF_TEST_MYSQL_SERVER`.
    Mysql,
    /// An SQLite file.
    Sqlite,
}

/// Which broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum TargetKind {
    /// A private NATS server with JetStream.
    Nats,
    /// A current NATS server, with a stream that takes ordered runs.
    NatsBatched,
    /// A Kafka topic with three partitions.
    Kafka,
    /// A RabbitMQ queue: classic if the server is killed, otherwise quorum.
    Rabbitmq,
    /// A Redis stream, with `appendfsync always`.
    Redis,
    /// A file of JSON lines.
    File,
}

/// A run's database and broker.
pub struct Environment {
    store: Store,
    broker: Broker,
    runtime: tokio::runtime::Runtime,
    folder: tempfile::TempDir,
}

impl fmt::Debug for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Environment").field("folder", &self.folder.path()).finish_non_exhaustive()
    }
}

impl Environment {
    /// Starts both, with empty tables and an empty stream that forgets message ids after
    /// `dedup_window`. Only a `breakable` broker may be killed or paused.
    ///
    /// # Errors
    /// If a server does not start or the tables cannot be created.
    pub fn start(
        store: StoreKind,
        target: TargetKind,
        breakable: bool,
        dedup_window: Duration,
    ) -> io::Result<Self> {
        let open = async |folder: &Path| match store {
            StoreKind::Postgres => Store::postgres(false).await,
            StoreKind::PostgresWal => Store::postgres(true).await,
            StoreKind::Mysql => Store::mysql().await,
            StoreKind::Sqlite => Store::sqlite(folder).await,
        };
        Self::on(open, target, breakable, dedup_window)
    }

    /// Like [`Environment::start`], in the empty database `shop` of a MySQL cluster's primary.
    ///
    /// # Errors
    /// Those of [`Environment::start`].
    pub fn on_mysql(url: &str, target: TargetKind, dedup_window: Duration) -> io::Result<Self> {
        let open = async |_: &Path| Store::on_mysql(None, url.to_owned()).await;
        Self::on(open, target, false, dedup_window)
    }

    /// Continues on a MySQL cluster's new primary.
    ///
    /// # Errors
    /// The store cannot be opened.
    pub fn follow_mysql(&mut self, primary: &MySql) -> io::Result<()> {
        self.store.follow(primary)
    }

    fn on(
        open: impl AsyncFnOnce(&Path) -> io::Result<Store>,
        target: TargetKind,
        breakable: bool,
        dedup_window: Duration,
    ) -> io::Result<Self> {
        let folder = tempfile::Builder::new().prefix("sendoff-crash-").tempdir()?;
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let (store, broker) = runtime.block_on(async {
            let store = open(folder.path()).await?;
            let broker = Broker::start(target, breakable, dedup_window, folder.path()).await?;
            io::Result::Ok((store, broker))
        })?;
        Ok(Self { store, broker, runtime, folder })
    }

    /// The relays' `--store`.
    #[must_use]
    pub fn store_url(&self) -> String {
        self.store.url()
    }

    /// The relays' `--to`.
    #[must_use]
    pub fn target_url(&self) -> String {
        self.broker.url()
    }

    /// The database that the writers use.
    #[must_use]
    pub fn database(&self) -> Database {
        self.store.database()
    }

    /// The store's admin API.
    #[must_use]
    pub fn admin(&self) -> Arc<dyn OutboxAdmin> {
        self.store.admin()
    }

    /// Whether the relays are done with the slot's messages, if any, from before `since`.
    #[must_use]
    pub fn has_read_slot(&self, since: Instant) -> bool {
        self.block_on(self.store.has_read_slot(since))
    }

    /// A temporary folder for the processes' logs and marks.
    #[must_use]
    pub fn folder(&self) -> PathBuf {
        self.folder.path().to_owned()
    }

    /// Runs a future to completion.
    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(future)
    }

    /// Returns the orders committed since the last call. The writers must be stopped.
    ///
    /// # Errors
    /// If the database cannot be read.
    pub fn committed(&mut self) -> io::Result<Vec<Committed>> {
        self.runtime.block_on(self.store.committed())
    }

    /// Returns the deliveries since the last call, in arrival order.
    ///
    /// # Errors
    /// If the broker cannot be read.
    pub fn arrived(&mut self) -> io::Result<Vec<Arrival>> {
        self.runtime.block_on(self.broker.arrived())
    }

    /// Returns the publish results that the database accepted from a relay that did not own the
    /// row's lane. A trigger records them, independently of Sendoff.
    ///
    /// # Errors
    /// If the database cannot be read.
    pub fn fence_violations(&self) -> io::Result<Vec<String>> {
        self.runtime.block_on(self.store.texts(fence_audit::VIOLATIONS))
    }

    /// The ids that a subscriber's handler has written, in order.
    pub(crate) fn handled(&self, subscriber: &str) -> io::Result<Vec<String>> {
        self.block_on(self.store.texts(&format!(
            "SELECT id FROM handled WHERE subscriber = '{subscriber}' ORDER BY pos"
        )))
    }

    /// The ids for which a subscriber has had more than one delivery.
    pub(crate) fn stored_twice(&self) -> io::Result<Vec<String>> {
        let is_postgres = self.store_url().starts_with("postgres");
        let outcomes =
            if is_postgres { "sendoff.outbox_outcome" } else { "sendoff_outbox_outcome" };

        let query =
            format!("SELECT id FROM {outcomes} GROUP BY subscriber, id HAVING count(*) > 1");
        self.block_on(self.store.texts(&query))
    }

    /// The database server.
    ///
    /// # Errors
    /// The store is not PostgreSQL.
    pub fn postgres(&mut self) -> io::Result<&mut Postgres> {
        self.store.server()
    }

    /// Continues on a promoted standby, and returns the former primary.
    ///
    /// # Errors
    /// The store is not PostgreSQL.
    pub fn replace_postgres(&mut self, promoted: Postgres) -> io::Result<Postgres> {
        self.store.replace(promoted)
    }

    /// Crashes the database server, leaves it down for `down`, and starts it again.
    ///
    /// # Errors
    /// If there is no server, or it does not restart.
    pub fn crash_store(&mut self, hard: bool, down: Duration) -> io::Result<()> {
        self.store.crash(hard, down)
    }

    /// Kills the broker, leaves it down for `down`, and starts it again.
    ///
    /// # Errors
    /// If there is no private broker, or it does not restart.
    pub fn crash_broker(&mut self, down: Duration) -> io::Result<()> {
        self.broker.crash(down)
    }

    /// Freezes the broker for `silent`, leaving its connections open.
    ///
    /// # Errors
    /// If there is no private broker.
    pub fn silence_broker(&mut self, silent: Duration) -> io::Result<()> {
        self.broker.silence(silent)
    }
}
