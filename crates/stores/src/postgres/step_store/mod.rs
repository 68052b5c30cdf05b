//! Implements [`sendoff_core::step`]. A snapshot is a read-only REPEATABLE READ transaction, and
//! the commit is a separate READ COMMITTED transaction.
//!
//! An advisory lock serializes a tenant's commits that read or write items. The barrier functions
//! do their own locking.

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
use tokio_postgres::types::ToSql;
use tokio_postgres::{Client, Row};

use super::schema_name::SchemaName;
use super::sql;
use super::statement::Whole;
use super::store::PostgresStore;

#[async_trait]
impl StepStore for PostgresStore {
    fn outbox_admin(&self) -> Option<&dyn OutboxAdmin> {
        Some(self)
    }

    async fn snapshot<'a>(&'a self) -> Result<Box<dyn StepSnapshot + 'a>> {
        let begun = snapshot::begin(&self.snapshots);
        Ok(Box::new(self.snapshots.bounded(snapshot::READING, begun).await?))
    }

    async fn commit(&self, step: &Step) -> Result<StepEnd> {
        Box::pin(self.steps.bounded(commit::OPERATION, commit::commit(&self.steps, step))).await
    }

    async fn keep_refused(&self, batch: &AckBatch, answers: &[MemberAnswer]) -> Result<()> {
        self.write_refused(batch, answers).await
    }

    async fn sweep_items(&self, rows_max: u32) -> Result<u64> {
        const OPERATION: &str = "sweeping items";
        let swept = async {
            let mut checkout = self.settles.checkout(OPERATION).await?;
            let statement = checkout.statement(sql::ITEMS_SWEEP).await?;
            let rows_max = i64::from(rows_max);
            let params: [&(dyn ToSql + Sync); 1] = [&rows_max];
            let gone = checkout.autocommit(statement.execute(checkout.client(), &params)).await;
            let gone = gone.map_err(|error| checkout.failed(error))?;
            checkout.keep();
            Ok(gone)
        };
        self.settles.bounded(OPERATION, swept).await
    }
}

fn read(row: &Row) -> Item {
    Item { key: row.get(0), value: row.get(1), version: row.get(2) }
}

type Driver<T> = std::result::Result<T, tokio_postgres::Error>;

async fn ask(
    client: &Client,
    schema: &SchemaName,
    template: &'static str,
    params: &[&(dyn ToSql + Sync)],
) -> Driver<Vec<Row>> {
    Whole::new(schema.sql(template)).query(client, params).await
}

async fn item(
    client: &Client,
    schema: &SchemaName,
    tenant: &str,
    key: &[u8],
) -> Driver<Option<Item>> {
    let rows = ask(client, schema, sql::ITEM, &[&tenant, &key]).await?;
    Ok(rows.first().map(read))
}

async fn items(
    client: &Client,
    schema: &SchemaName,
    tenant: &str,
    query: &ItemQuery,
) -> Driver<Vec<Item>> {
    let limit = i64::from(query.limit.clamp(1, PAGE_MAX));
    let (prefix, end) = (&query.prefix[..], query.end());
    let bytes = i64::try_from(PAGE_BYTES_MAX).unwrap_or(i64::MAX);
    let params: [&(dyn ToSql + Sync); 6] = [&tenant, &prefix, &query.after, &end, &limit, &bytes];
    Ok(ask(client, schema, sql::ITEMS, &params).await?.iter().map(read).collect())
}
