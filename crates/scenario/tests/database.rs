//! The stores, and the application's transactions on each.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use sendoff_conformance::servers::{filled_database, fresh_mysql_database};
use sendoff_core::backend::Store;
use sendoff_core::barrier::{BarrierTransaction, Barriers, PlanBuilder};
use sendoff_core::consumer::{DeliveryClaim, Handled, HandlerError, StepError};
use sendoff_core::inbox::ConsumerName;
use sendoff_core::memory::MemoryStore;
use sendoff_core::outbox::{Abort, Transaction};
use sendoff_core::store::delivery::{DeliveryFilter, DeliveryRow, DeliveryStore};
use sendoff_core::time::Clock;
use sendoff_core::{Inbox, Message, Outbox};
use sendoff_stores::mysql::{self, MySqlOptions, MySqlStore};
use sendoff_stores::postgres::{self, Pooler, PostgresOptions, PostgresStore, SchemaName};
use sendoff_stores::sqlite::{self, SqliteOptions, SqliteStore};
use sqlx::pool::PoolOptions;
use tempfile::TempDir;
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::simulated::SimulatedSqlite;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Backend {
    Memory,
    Postgres,
    MySql,
    Sqlite,
    SimulatedSqlite,
}

impl Backend {
    pub(crate) fn is_virtual(self) -> bool {
        matches!(self, Self::Memory | Self::SimulatedSqlite)
    }
}

#[derive(Debug)]
pub(crate) enum Database {
    Memory(MemoryStore),
    Postgres(String, sqlx::PgPool),
    MySql(String, sqlx::MySqlPool),
    Sqlite(TempDir, sqlx::SqlitePool),
    SimulatedSqlite(Box<SimulatedSqlite>),
}

/// What the application does to a batch in a transaction.
#[derive(Debug, Clone)]
pub(crate) enum Write {
    FanOut(Box<PlanBuilder>, Vec<Message>),
    Add(String, Vec<Message>),
    Nest { parent: String, child: String },
    Abort(String),
}

pub(crate) const SQLITE_FILE: &str = "shop.db";
const OPERATOR_TIMEOUT: Duration = Duration::from_secs(120);

fn pool<D: sqlx::Database>(url: &str) -> sqlx::Pool<D> {
    PoolOptions::new().max_connections(2).connect_lazy(url).unwrap()
}

fn open_postgres(url: &str) -> Store {
    Arc::new(PostgresStore::new(url, PostgresOptions::default()).unwrap()).into_store()
}

fn open_sqlite(folder: &TempDir, busy_timeout: Duration) -> Store {
    let options = SqliteOptions { create: true, busy_timeout, ..SqliteOptions::default() };
    Arc::new(SqliteStore::open(&folder.path().join(SQLITE_FILE), options).unwrap()).into_store()
}

fn migrate_postgres(url: &str) -> io::Result<()> {
    let migrated = Handle::current().block_on(open_postgres(url).admin().migrate());
    migrated.map(drop).map_err(io::Error::other)
}

impl Database {
    pub(crate) async fn create(backend: Backend, clock: &Clock) -> Self {
        match backend {
            Backend::Memory => Self::Memory(MemoryStore::with_clock(clock.clone())),
            Backend::Postgres => {
                let copy = spawn_blocking(|| filled_database("sendoff", migrate_postgres));
                let url = copy.await.unwrap().unwrap();
                Self::Postgres(url.clone(), pool(&url))
            }
            Backend::MySql => {
                let url = fresh_mysql_database().unwrap();
                Self::MySql(url.clone(), pool(&url))
            }
            Backend::Sqlite => {
                let folder = tempfile::tempdir().unwrap();
                let path = folder.path().join(SQLITE_FILE);
                Self::Sqlite(folder, pool(path.to_str().unwrap()))
            }
            Backend::SimulatedSqlite => {
                Self::SimulatedSqlite(SimulatedSqlite::create(clock).into())
            }
        }
    }

    /// Opens the store with connections of its own, as a process would.
    pub(crate) fn open(&self) -> Store {
        match self {
            Self::Memory(memory) => {
                let memory = Arc::new(memory.another());
                Store::new(memory.clone())
                    .with_deliveries(memory.deliveries())
                    .with_barriers(memory.clone())
                    .with_inbox(memory.clone())
                    .with_pauses(memory.clone())
                    .with_retention(memory)
            }
            Self::Postgres(url, _) => open_postgres(url),
            Self::MySql(url, _) => {
                Arc::new(MySqlStore::open(url, &MySqlOptions::default()).unwrap()).into_store()
            }
            Self::Sqlite(folder, _) => open_sqlite(folder, SqliteOptions::default().busy_timeout),
            Self::SimulatedSqlite(sqlite) => sqlite.open(),
        }
    }

    /// Opens it with the setting for a pooler that keeps prepared statements. Only PostgreSQL has that.
    pub(crate) fn open_as_pooled(&self) -> Store {
        let Self::Postgres(url, _) = self else { return self.open() };

        let options = PostgresOptions { pooler: Pooler::Prepared, ..PostgresOptions::default() };
        Arc::new(PostgresStore::new(url, options).unwrap()).into_store()
    }

    /// Opens it with long timeouts, because a command must not fail on a busy machine.
    pub(crate) fn open_for_operator(&self) -> Store {
        match self {
            Self::Memory(_) | Self::SimulatedSqlite(_) => self.open(),
            Self::Postgres(url, _) => {
                let options = PostgresOptions {
                    connect_timeout: OPERATOR_TIMEOUT,
                    answer_timeout: OPERATOR_TIMEOUT,
                    ..PostgresOptions::default()
                };
                Arc::new(PostgresStore::new(url, options).unwrap()).into_store()
            }
            Self::MySql(url, _) => {
                let mut options = MySqlOptions::default();
                options.connect_timeout = OPERATOR_TIMEOUT;
                options.query_timeout = OPERATOR_TIMEOUT;
                Arc::new(MySqlStore::open(url, &options).unwrap()).into_store()
            }
            Self::Sqlite(folder, _) => open_sqlite(folder, OPERATOR_TIMEOUT),
        }
    }

    /// Aborts a message in a transaction that then stays open for a while. Returns whether it was found.
    /// As the manual asks, it repeats a transaction that met a conflict.
    pub(crate) async fn abort(
        &self,
        source: &str,
        id: &str,
        open_for: Duration,
        commits: bool,
    ) -> bool {
        let request = AbortRequest { outbox: Outbox::new(source), id, open_for, commits };

        let mut tries = 0;
        loop {
            let result = match self {
                Self::Memory(memory) => return request.run(memory.begin()).await.unwrap(),
                Self::SimulatedSqlite(sqlite) => return sqlite.abort(&request.outbox, id, commits),
                Self::Postgres(_, pool) => request.run(pool.begin().await.unwrap()).await,
                Self::MySql(_, pool) => request.run(pool.begin().await.unwrap()).await,
                Self::Sqlite(_, pool) => request.run(pool.begin().await.unwrap()).await,
            };
            match result {
                Err(error) if tries < 10 && is_conflict(&error) => tries += 1,
                result => return result.unwrap(),
            }
        }
    }

    /// Whether a handler's transaction can store its result.
    pub(crate) fn commits_results(&self) -> bool {
        !matches!(self, Self::Memory(_))
    }

    /// In one transaction, admits the message to the inbox, makes the writes and checks the claim.
    pub(crate) async fn transact(
        &self,
        consumer: &ConsumerName,
        message: &Message,
        claim: Option<&DeliveryClaim>,
        writes: Vec<Write>,
    ) -> Result<Handled, StepError> {
        let step = match self {
            Self::Memory(memory) => {
                let handled = in_memory(memory, consumer, message, claim, writes).await;
                return handled.map_err(StepError::Handler);
            }
            Self::SimulatedSqlite(sqlite) => {
                let handled = sqlite.transact(consumer, message, claim, writes);
                return handled.map_err(StepError::Handler);
            }
            Self::Postgres(_, pool) => postgres::step::steps_by_sqlx(
                pool.clone(),
                SchemaName::default(),
                move |transaction, _| Box::pin(apply(transaction, writes.clone())),
            ),
            Self::MySql(_, pool) => mysql::steps_by_sqlx(pool.clone(), move |transaction, _| {
                Box::pin(apply(transaction, writes.clone()))
            }),
            Self::Sqlite(_, pool) => sqlite::steps_by_sqlx(pool.clone(), move |transaction, _| {
                Box::pin(apply(transaction, writes.clone()))
            }),
        };

        match claim {
            Some(claim) => step.handle_claimed(consumer, message, claim).await,
            None => step.handle(consumer, message).await,
        }
    }
}

struct AbortRequest<'a> {
    outbox: Outbox,
    id: &'a str,
    open_for: Duration,
    commits: bool,
}

impl AbortRequest<'_> {
    async fn run<D, T: Abort<D>>(&self, mut transaction: T) -> Result<bool, T::Error> {
        let is_found = self.outbox.abort(&mut transaction, self.id).await?;
        if !self.open_for.is_zero() {
            sleep(self.open_for).await;
        }

        if self.commits {
            Transaction::commit(transaction).await?;
        }
        Ok(is_found)
    }
}

/// A deadlock on MySQL or PostgreSQL, or a long wait for SQLite's write lock.
fn is_conflict(error: &sqlx::Error) -> bool {
    let code = error.as_database_error().and_then(|error| error.code());
    matches!(code.as_deref(), Some("40001" | "40P01" | "5"))
}

async fn in_memory(
    memory: &MemoryStore,
    consumer: &ConsumerName,
    message: &Message,
    claim: Option<&DeliveryClaim>,
    writes: Vec<Write>,
) -> Result<Handled, HandlerError> {
    let mut transaction = memory.begin();
    if !Inbox::admit(&mut transaction, consumer, message).await? {
        return Ok(Handled::Repeat);
    }

    apply(&mut transaction, writes).await?;
    if let Some(claim) = claim {
        // As on the databases, a claim that has timed out allows no commit.
        let row = claimed_row(&*memory.deliveries(), claim).await;
        if row.is_none_or(|row| row.has_timed_out) {
            return Err(HandlerError::retry("the claim is lost"));
        }
    }

    transaction.commit().await?;
    Ok(Handled::First)
}

pub(crate) async fn is_held(store: &dyn DeliveryStore, claim: &DeliveryClaim) -> bool {
    claimed_row(store, claim).await.is_some()
}

async fn claimed_row(store: &dyn DeliveryStore, claim: &DeliveryClaim) -> Option<DeliveryRow> {
    let mut filter = DeliveryFilter::first(1);
    filter.seqs = vec![claim.seq];

    let rows = store.list(&filter).await.unwrap();
    rows.into_iter().find(|row| row.claim == Some(claim.token))
}

async fn apply<D, T: BarrierTransaction<D>>(
    transaction: &mut T,
    writes: Vec<Write>,
) -> Result<(), HandlerError> {
    let barriers = Barriers::new();
    for write in writes {
        match write {
            Write::FanOut(plan, members) => barriers.fan_out(transaction, *plan, &members).await?,
            Write::Add(batch, members) => barriers.add(transaction, &batch, &members).await?,
            Write::Nest { parent, child } => barriers.nest(transaction, &parent, &child).await?,
            Write::Abort(batch) => drop(barriers.abort(transaction, &batch).await?),
        }
    }
    Ok(())
}
