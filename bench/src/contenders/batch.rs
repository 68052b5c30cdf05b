//! The baseline that most PostgreSQL outbox relays and job queues use: BEGIN, SELECT 500 rows FOR
//! UPDATE SKIP LOCKED, publish them concurrently, DELETE, COMMIT.
//!
//! The plain form is the common one: it awaits each prepared statement before sending the next. The
//! pipelined form is as fast as the design allows: DELETE, COMMIT, BEGIN and the next SELECT share
//! one round trip. Both use a table with only a primary key, and send the whole batch before
//! awaiting acknowledgements. Neither reads ahead while publishing, which the design does not
//! allow.

use std::sync::Arc;
use std::time::Instant;

use futures_util::future::{try_join, try_join3};
use tokio::task::JoinSet;
use tokio_postgres::{Client, Row, Statement};

use crate::environment::Environment;
use crate::failure::{During, Result};
use crate::peers::{COLUMNS, PeerRow};
use crate::target::Target;

/// How a worker sends its statements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    /// One at a time, awaiting each.
    Plain,
    /// From the DELETE to the next claim in one round trip.
    Pipelined,
}

/// How many rows a transaction claims.
const ROWS: usize = 500;
const OPERATION: &str = "draining in batches";
pub(crate) const TABLE: &str = "batch_outbox";

/// Creates the table if it is missing.
pub(crate) async fn create(client: &Client) -> Result<()> {
    client
        .batch_execute(
            "CREATE TABLE IF NOT EXISTS batch_outbox (\
                 seq bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, \
                 id text NOT NULL, source text NOT NULL, topic text NOT NULL, key text, \
                 headers jsonb NOT NULL DEFAULT '{}', body bytea NOT NULL, \
                 created_at timestamptz NOT NULL DEFAULT now())",
        )
        .await
        .during("creating the batch contender's table")
}

/// Drains with `workers` connections until a claim is empty or `until` passes. Returns the number
/// of messages published and deleted.
pub(crate) async fn drain(
    env: &Environment,
    target: Arc<Target>,
    (workers, mode): (usize, Mode),
    until: Instant,
) -> Result<u64> {
    let mut running = JoinSet::new();
    for _ in 0..workers {
        let worker = Worker::connect(env).await?;
        let target = Arc::clone(&target);
        running.spawn(async move {
            match mode {
                Mode::Plain => worker.run_plain(&target, until).await,
                Mode::Pipelined => worker.run_pipelined(&target, until).await,
            }
        });
    }
    let mut settled = 0;
    while let Some(ended) = running.join_next().await {
        settled += ended.during(OPERATION)??;
    }
    Ok(settled)
}

struct Worker {
    client: Client,
    claim: Statement,
    delete: Statement,
}

impl Worker {
    async fn connect(env: &Environment) -> Result<Self> {
        const OPERATION: &str = "preparing the batch contender";
        let client = env.connect().await?;
        let claim = client
            .prepare(&format!(
                "SELECT {COLUMNS} FROM {TABLE} ORDER BY seq LIMIT {ROWS} FOR UPDATE SKIP LOCKED"
            ))
            .await
            .during(OPERATION)?;
        let delete = client
            .prepare(&format!("DELETE FROM {TABLE} WHERE seq = ANY($1)"))
            .await
            .during(OPERATION)?;
        Ok(Self { client, claim, delete })
    }

    async fn run_plain(&self, target: &Target, until: Instant) -> Result<u64> {
        let mut settled = 0;
        while Instant::now() < until {
            self.client.batch_execute("BEGIN").await.during(OPERATION)?;
            let claimed = self.client.query(&self.claim, &[]).await.during(OPERATION)?;
            if claimed.is_empty() {
                self.client.batch_execute("ROLLBACK").await.during(OPERATION)?;
                break;
            }
            let rows = decode(&claimed)?;
            let seqs: Vec<i64> = rows.iter().map(|row| row.seq).collect();
            target.publish_all(rows).await?;
            let deleted = self.client.execute(&self.delete, &[&seqs]).await.during(OPERATION)?;
            self.client.batch_execute("COMMIT").await.during(OPERATION)?;
            settled += deleted;
        }
        Ok(settled)
    }

    async fn run_pipelined(&self, target: &Target, until: Instant) -> Result<u64> {
        let begin = self.client.batch_execute("BEGIN");
        let (_, mut claimed) =
            try_join(begin, self.client.query(&self.claim, &[])).await.during(OPERATION)?;
        let mut settled = 0;
        while !claimed.is_empty() && Instant::now() < until {
            let rows = decode(&claimed)?;
            let seqs: Vec<i64> = rows.iter().map(|row| row.seq).collect();
            target.publish_all(rows).await?;
            let (deleted, _, next) = try_join3(
                self.client.execute(&self.delete, &[&seqs]),
                self.client.batch_execute("COMMIT; BEGIN"),
                self.client.query(&self.claim, &[]),
            )
            .await
            .during(OPERATION)?;
            settled += deleted;
            claimed = next;
        }
        self.client.batch_execute("ROLLBACK").await.during(OPERATION)?;
        Ok(settled)
    }
}

fn decode(claimed: &[Row]) -> Result<Vec<PeerRow>> {
    claimed.iter().map(PeerRow::decode).collect()
}
