//! The designs under comparison. Each moves committed rows from its own table to a broker.
//!
//! A contender creates, fills and drains its table. `measure` does the timing and repetition.

mod batch;
mod lanes;
mod row_lock;

use std::sync::Arc;
use std::time::Instant;

use tokio_postgres::Client;

pub(crate) use batch::Mode;

use self::lanes::Drained;
use crate::environment::Environment;
use crate::failure::{During, Result};
use crate::product;
use crate::target::Target;
use crate::workload::Workload;

/// A way to move committed rows to a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Contender {
    /// Sendoff: one owner per lane, with read-ahead, pipelined publishes and asynchronous
    /// settlement.
    Lanes,
    /// Batches of 500: SELECT FOR UPDATE SKIP LOCKED, publish pipelined, DELETE, commit.
    Batch {
        /// The number of concurrent workers.
        workers: usize,
        /// How they send their statements.
        mode: Mode,
    },
    /// One row per transaction: claim with SKIP LOCKED, publish, mark, commit.
    RowLock,
}

impl Contender {
    /// Its label in result tables.
    pub(crate) fn title(self) -> String {
        match self {
            Self::Lanes => "lanes (Sendoff)".to_owned(),
            Self::Batch { workers: 1, mode: Mode::Plain } => {
                "batch 500, SKIP LOCKED, DELETE".to_owned()
            }
            Self::Batch { workers: 1, mode: Mode::Pipelined } => {
                "batch 500, statements in one round trip".to_owned()
            }
            Self::Batch { workers, mode: Mode::Plain } => format!("batch 500, {workers} workers"),
            Self::Batch { workers, mode: Mode::Pipelined } => {
                format!("batch 500 in one round trip, {workers} workers")
            }
            Self::RowLock => "one row per transaction, SKIP LOCKED".to_owned(),
        }
    }

    /// Creates its table if it is missing.
    pub(crate) async fn create(self, env: &Environment) -> Result<()> {
        match self {
            Self::Lanes => product::migrate(env).await,
            Self::Batch { .. } => batch::create(env.admin()).await,
            Self::RowLock => row_lock::create(env.admin()).await,
        }
    }

    /// Empties its table and fills it.
    pub(crate) async fn fill(self, client: &Client, workload: &Workload) -> Result<()> {
        let tables = match self {
            Self::Lanes => lanes::TABLES,
            Self::Batch { .. } => batch::TABLE,
            Self::RowLock => row_lock::TABLE,
        };
        client.batch_execute(&format!("TRUNCATE {tables}")).await.during("emptying the table")?;
        // Checkpoint before the fill. One between fill and drain would cause full-page writes,
        // which an outbox that is drained continuously does not see.
        client.batch_execute("CHECKPOINT").await.during("a checkpoint")?;
        workload.insert_into(client, self.table()).await
    }

    /// Publishes and settles rows until the table is empty or `until` passes.
    ///
    /// # Errors
    /// The first failure of the database or the target. Nothing is retried.
    pub(crate) async fn drain(
        self,
        env: &Environment,
        target: &Target,
        messages: u64,
        until: Instant,
    ) -> Result<Drained> {
        let settled = match self {
            Self::Lanes => return lanes::drain(env, target, messages, until).await,
            Self::Batch { workers, mode } => {
                batch::drain(env, Arc::new(target.clone()), (workers, mode), until).await?
            }
            Self::RowLock => row_lock::drain(env, target, until).await?,
        };
        Ok(Drained { settled, end: Instant::now() })
    }

    /// Counts its unsettled rows.
    pub(crate) async fn left(self, client: &Client) -> Result<u64> {
        let pending = match self {
            Self::RowLock => row_lock::PENDING,
            Self::Lanes | Self::Batch { .. } => "true",
        };
        let sql = format!("SELECT count(*) FROM {} WHERE {pending}", self.table());
        let row = client.query_one(&sql, &[]).await.during("counting what is left")?;
        Ok(u64::try_from(row.get::<_, i64>(0)).unwrap_or(0))
    }

    fn table(self) -> &'static str {
        match self {
            Self::Lanes => lanes::TABLE,
            Self::Batch { .. } => batch::TABLE,
            Self::RowLock => row_lock::TABLE,
        }
    }
}
