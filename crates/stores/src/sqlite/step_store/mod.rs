//! Implements [`sendoff_core::step`] on SQLite.
//!
//! A snapshot is a read transaction on its own connection, which in WAL mode blocks no writer.
//! The commit is one short transaction on the store's writer, so its checks and writes are atomic.

mod commit;
mod items;
mod snapshot;

use async_trait::async_trait;
use sendoff_core::Result;
use sendoff_core::barrier::{AckBatch, MemberAnswer};
use sendoff_core::step::{
    Item, ItemQuery, PAGE_BYTES_MAX, PAGE_MAX, Step, StepEnd, StepSnapshot, StepStore,
};
use sendoff_core::store::OutboxAdmin;

use super::error::Failure;
use super::sql;
use super::store::SqliteStore;

#[async_trait]
impl StepStore for SqliteStore {
    fn outbox_admin(&self) -> Option<&dyn OutboxAdmin> {
        Some(self)
    }

    async fn snapshot<'a>(&'a self) -> Result<Box<dyn StepSnapshot + 'a>> {
        Ok(Box::new(self.readers.begin(&self.file).await?))
    }

    async fn commit(&self, step: &Step) -> Result<StepEnd> {
        let step = step.clone();
        self.writes.write("committing a step", move |tx| commit::commit(tx, &step)).await
    }

    async fn keep_refused(&self, batch: &AckBatch, answers: &[MemberAnswer]) -> Result<()> {
        self.write_refused(batch, answers).await
    }

    async fn sweep_items(&self, rows_max: u32) -> Result<u64> {
        self.writes
            .run("sweeping items", move |session| {
                session.write(|tx| {
                    let gone = tx.prepare_cached(sql::ITEMS_SWEEP)?.execute([rows_max])?;
                    Ok(u64::try_from(gone).unwrap_or(u64::MAX))
                })
            })
            .await
    }
}

fn read(row: &rusqlite::Row<'_>) -> rusqlite::Result<Item> {
    Ok(Item { key: row.get(0)?, value: row.get(1)?, version: row.get(2)? })
}

fn item(
    connection: &rusqlite::Connection,
    tenant: &str,
    key: &[u8],
) -> Result<Option<Item>, Failure> {
    let mut statement = connection.prepare_cached(sql::ITEM)?;
    let mut found = statement.query_map((tenant, key), read)?;
    Ok(found.next().transpose()?)
}

fn items(
    connection: &rusqlite::Connection,
    tenant: &str,
    query: &ItemQuery,
) -> Result<Vec<Item>, Failure> {
    let mut statement = connection.prepare_cached(sql::ITEMS)?;
    let limit = query.limit.clamp(1, PAGE_MAX);
    let (prefix, after, end) = (&query.prefix[..], query.after.as_deref(), query.end());
    let found = statement.query_map((tenant, prefix, after, end.as_deref(), limit), read)?;
    let (mut page, mut bytes) = (Vec::new(), 0);
    for item in found {
        let item = item?;
        bytes += item.value.len();
        page.push(item);
        if bytes >= PAGE_BYTES_MAX {
            break;
        }
    }
    Ok(page)
}
