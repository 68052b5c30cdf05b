//! Copies the rows that precede a new slot to the outbox.

use std::pin::pin;

use futures_util::TryStreamExt;
use sendoff_core::Result;
use sendoff_core::store::Finding;
use sendoff_core::time::Timestamp;
use tokio_postgres::{Client, Row, SimpleQueryMessage};

use super::source::Source;
use super::spill::{self, Record};
use crate::postgres::pool::Checkout;
use crate::postgres::sql::wal as sql;
use crate::postgres::wire::Time;

/// Streams the tables' rows from the slot's snapshot into an open transaction.
pub(super) async fn copy(
    source: &Source,
    tables: &[&Row],
    from: &Client,
    to: &mut Checkout<'_>,
) -> Result<Finding> {
    let mut count = 0;
    for facts in tables {
        count = copy_table(source, (facts, count), from, to).await?;
    }
    Ok(Finding::ok("wal-snapshot", format!("existing rows copied to the outbox: {count}")))
}

/// Returns `count` plus the number of rows.
async fn copy_table(
    source: &Source,
    (facts, mut count): (&Row, u64),
    from: &Client,
    to: &mut Checkout<'_>,
) -> Result<u64> {
    let Some((external, pending)) = source.external.as_ref().zip(source.pending_rows(facts)) else {
        return Ok(count);
    };
    let (layout, columns) = (&external.layout, source.columns(facts.get("table_id")).await?);
    let names: Vec<_> =
        columns.iter().map(|column| sql::identifier(&column.definition.name)).collect();
    let query = sql::existing_rows(&names, &pending, layout.order().is_some());
    let projection = external.project(columns);
    let mut rows = pin!(from.simple_query_raw(&query).await.map_err(|error| to.failed(error))?);
    let (mut batch, mut bytes) = (Vec::new(), 0);
    while let Some(message) = rows.try_next().await.map_err(|error| to.failed(error))? {
        let SimpleQueryMessage::Row(row) = message else { continue };
        let values: Vec<_> = (0..row.len()).map(|at| row.get(at).map(str::as_bytes)).collect();
        let Some(payload) = projection.read(&values, false, || format!("snapshot-{count}")) else {
            continue;
        };
        count += 1;
        bytes += payload.size_bytes();
        batch.push(Record::new(payload, Time(Timestamp::MAX)));
        if batch.len() >= spill::ROWS_MAX || bytes >= spill::BYTES_MAX {
            spill::store(to, &std::mem::take(&mut batch)).await?;
            bytes = 0;
        }
    }
    spill::store(to, &batch).await?;
    Ok(count)
}
