//! Reads and writes items outside a step.

use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::step::{ItemAdmin, StepStore};
use sendoff_core::{ErrorKind, Result};
use tokio_postgres::Row;

use crate::postgres::sql;
use crate::postgres::store::PostgresStore;
use crate::sql::time::micros;

#[async_trait]
impl ItemAdmin for PostgresStore {
    async fn list_items(&self, tenant: &str) -> Result<Vec<(String, String)>> {
        let rows = self.admin.read("reading items", sql::ITEMS_ALL, &[&tenant]).await?;
        let item = |row: &Row| (String::from_utf8_lossy(row.get(0)).into_owned(), row.get(1));
        Ok(rows.iter().map(item).collect())
    }

    async fn put_item(
        &self,
        tenant: &str,
        key: &str,
        value: &str,
        ttl: Option<Duration>,
    ) -> Result<()> {
        let ttl = ttl.map(micros);
        let (keys, values, versions, ttls) =
            (vec![key.as_bytes()], vec![value], vec![""], vec![ttl]);
        self.settles
            .read("writing an item", sql::ITEMS_PUT, &[&tenant, &keys, &values, &versions, &ttls])
            .await
            .map(drop)
    }

    async fn delete_item(&self, tenant: &str, key: &str) -> Result<()> {
        const OPERATION: &str = "deleting an item";
        let keys = vec![key.as_bytes()];

        match self.settles.read(OPERATION, sql::ITEMS_DELETE, &[&tenant, &keys]).await {
            // The operator role has only the function, and a role granted by hand may have only the table.
            Err(error)
                if error.kind() == ErrorKind::Denied && tenant == sql::SUBSCRIBERS_TENANT =>
            {
                self.settles.read(OPERATION, sql::SUBSCRIBER_ITEMS_DELETE, &[&keys]).await.map(drop)
            }
            deleted => deleted.map(drop),
        }
    }

    async fn delete_expired_items(&self, rows_max: u32) -> Result<u64> {
        self.sweep_items(rows_max).await
    }
}
