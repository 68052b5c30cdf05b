//! The baseline with one worker and one row per transaction: lock the oldest pending row, publish
//! it, mark it published, commit.
//!
//! Each statement is a round trip, as in a relay that runs user-supplied SQL. An index on pending
//! rows keeps a claim from scanning published ones.

use std::time::Instant;

use tokio_postgres::Client;

use crate::environment::Environment;
use crate::failure::{During, Result};
use crate::peers::{COLUMNS, PeerRow};
use crate::target::Target;

pub(crate) const TABLE: &str = "row_lock_outbox";
/// The condition for pending rows.
pub(crate) const PENDING: &str = "published_at IS NULL AND quarantined_at IS NULL";

/// Creates the table if it is missing.
pub(crate) async fn create(client: &Client) -> Result<()> {
    client
        .batch_execute(
            "CREATE TABLE IF NOT EXISTS row_lock_outbox (\
                 seq bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, \
                 id text NOT NULL, source text NOT NULL, topic text NOT NULL, key text, \
                 headers jsonb NOT NULL DEFAULT '{}', body bytea NOT NULL, \
                 created_at timestamptz NOT NULL DEFAULT now(), \
                 published_at timestamptz, quarantined_at timestamptz, reason text, \
                 UNIQUE (source, id)); \
             CREATE INDEX IF NOT EXISTS row_lock_pending ON row_lock_outbox (seq) \
                 WHERE published_at IS NULL AND quarantined_at IS NULL",
        )
        .await
        .during("creating the row lock contender's table")
}

/// Drains until nothing is pending or `until` passes. Returns the number of messages published.
pub(crate) async fn drain(env: &Environment, target: &Target, until: Instant) -> Result<u64> {
    const OPERATION: &str = "draining row by row";
    let mut client = env.connect().await?;
    let claim = client
        .prepare(&format!(
            "SELECT {COLUMNS} FROM {TABLE} WHERE {PENDING} ORDER BY seq LIMIT 1 \
             FOR UPDATE SKIP LOCKED"
        ))
        .await
        .during(OPERATION)?;
    let mark = client
        .prepare(&format!("UPDATE {TABLE} SET published_at = now() WHERE seq = $1"))
        .await
        .during(OPERATION)?;
    let mut settled = 0;
    while Instant::now() < until {
        let transaction = client.transaction().await.during(OPERATION)?;
        let Some(claimed) = transaction.query_opt(&claim, &[]).await.during(OPERATION)? else {
            break;
        };
        let row = PeerRow::decode(&claimed)?;
        let seq = row.seq;
        target.publish_all(vec![row]).await?;
        settled += transaction.execute(&mark, &[&seq]).await.during(OPERATION)?;
        transaction.commit().await.during(OPERATION)?;
    }
    Ok(settled)
}
