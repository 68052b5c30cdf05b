//! Copies the rows that precede a new slot to the outbox.

use std::pin::pin;

use futures_util::TryStreamExt;
use sendoff_core::Result;
use sendoff_core::time::Timestamp;
use tokio_postgres::{Client, SimpleQueryMessage};

use super::source::Source;
use super::spill::{self, Record};
use crate::postgres::engine::SYNTAX;
use crate::postgres::pool::Checkout;
use crate::postgres::sql::wal as sql;
use crate::postgres::wire::Time;

/// Streams the rows from the slot's snapshot into an open transaction, and returns their number.
pub(super) async fn copy(
    source: &Source,
    table_id: i64,
    from: &Client,
    to: &mut Checkout<'_>,
) -> Result<u64> {
    let Some(external) = &source.external else { return Ok(0) };
    let (layout, columns) = (&external.layout, source.columns(table_id).await?);
    let names: Vec<_> =
        columns.iter().map(|column| sql::identifier(&column.definition.name)).collect();
    let query = sql::existing_rows(&names, &SYNTAX.pending_rows(layout), layout.order().is_some());
    let projection = external.project(columns);
    let mut rows = pin!(from.simple_query_raw(&query).await.map_err(|error| to.failed(error))?);
    let (mut batch, mut bytes, mut count) = (Vec::new(), 0, 0);
    while let Some(message) = rows.try_next().await.map_err(|error| to.failed(error))? {
        let SimpleQueryMessage::Row(row) = message else { continue };
        let values: Vec<_> = (0..row.len()).map(|at| row.get(at).map(str::as_bytes)).collect();
        let payload = projection.read(&values, false, || format!("snapshot-{count}"));
        count += 1;
        bytes += payload.size_bytes();
        batch.push(Record { payload, committed_at: Time(Timestamp::MAX), outcome: None });
        if batch.len() >= spill::ROWS_MAX || bytes >= spill::BYTES_MAX {
            spill::store(to, &std::mem::take(&mut batch)).await?;
            bytes = 0;
        }
    }
    spill::store(to, &batch).await?;
    Ok(count)
}
