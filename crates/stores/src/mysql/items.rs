//! Reads and writes items.

use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::Result;
use sendoff_core::step::ItemAdmin;

use super::connection::{last, retry_conflicts};
use super::sql::items as sql;
use super::store::MySqlStore;

impl MySqlStore {
    async fn change_items(&self, statement: String) -> Result<u64> {
        let change =
            || async { self.admin.get("writing items").await?.batch(statement.clone()).await };
        let [changed] = last(retry_conflicts(change).await?);
        Ok(changed.affected)
    }
}

#[async_trait]
impl ItemAdmin for MySqlStore {
    async fn list_items(&self, tenant: &str) -> Result<Vec<(String, String)>> {
        let rows = self.admin.get("reading items").await?.rows(sql::list(tenant)).await?;
        Ok(rows.iter().map(|row| (row.text(0), row.text(1))).collect())
    }

    async fn put_item(
        &self,
        tenant: &str,
        key: &str,
        value: &str,
        ttl: Option<Duration>,
    ) -> Result<()> {
        let micros = ttl.map(|ttl| ttl.as_micros());
        self.change_items(sql::put(tenant, key, value, micros)).await.map(drop)
    }

    async fn delete_item(&self, tenant: &str, key: &str) -> Result<()> {
        self.change_items(sql::delete(tenant, key)).await.map(drop)
    }

    async fn delete_expired_items(&self, rows_max: u32) -> Result<u64> {
        self.change_items(sql::delete_expired(rows_max)).await
    }
}
