//! Finds uncommitted rows: those that a dirty read sees and a consistent read before it does not.
//! Each row's seq stands for its sender.
//!
//! No read sees a row whose seq is only reserved, so [`passed`] finds that one after its commit.

use std::collections::HashSet;

use sendoff_core::Result;
use sendoff_core::lane::Lane;
use sendoff_core::store::{LaneCursor, OpenSender};

use super::connection::{Connection, last};
use super::sql::fetch as sql;
use super::store::MySqlStore;

/// A listing gives up beyond this many rows, or this many uncommitted ones.
const ROWS_MAX: usize = 65_536;
const UNCOMMITTED_MAX: usize = 4_096;

pub(super) async fn open(
    store: &MySqlStore,
    ranges: &[(LaneCursor, i64)],
) -> Result<Option<Vec<OpenSender>>> {
    let rows = sql::covered(ranges.iter().map(|&(from, up_to)| (from, Some(up_to))));
    let seqs = find(store, &rows).await?.filter(|seqs| seqs.len() <= UNCOMMITTED_MAX);
    let sender = |seq: i64| OpenSender::new(seq.cast_unsigned(), seq - 1);
    Ok(seqs.map(|seqs| seqs.into_iter().map(sender).collect()))
}

pub(super) async fn still_open(store: &MySqlStore, ids: &[u64]) -> Result<Vec<u64>> {
    let seqs = find(store, &sql::with_seqs(ids)).await?.unwrap_or_default();
    Ok(seqs.into_iter().map(i64::cast_unsigned).collect())
}

/// See [`sendoff_core::store::OutboxStore::passed_rows`].
pub(super) async fn passed(
    connection: &mut Connection,
    lanes: &[LaneCursor],
    known: &[i64],
) -> Result<Vec<LaneCursor>> {
    let rows = connection.rows(sql::passed(lanes, known)).await?;
    Ok(rows
        .iter()
        .map(|row| LaneCursor { lane: Lane(row.number(0)), after: row.integer(1) - 1 })
        .collect())
}

async fn find(store: &MySqlStore, rows: &str) -> Result<Option<Vec<i64>>> {
    let mut connection = store.fetches.get("reading the outbox").await?;
    let [committed, _, all] = last(connection.batch(sql::read_twice(rows, ROWS_MAX)).await?);
    if committed.rows.len().max(all.rows.len()) >= ROWS_MAX {
        return Ok(None);
    }
    let committed: HashSet<i64> = committed.integers().into_iter().collect();
    Ok(Some(all.integers().into_iter().filter(|seq| !committed.contains(seq)).collect()))
}
