//! Reads and writes items outside a step.

use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::Result;
use sendoff_core::step::{Item, ItemAdmin, ItemWrite, Step, StepStore};

use crate::sqlite::sql;
use crate::sqlite::store::SqliteStore;

impl SqliteStore {
    async fn write_item(&self, tenant: &str, write: ItemWrite) -> Result<()> {
        let step = Step { tenant: tenant.to_owned(), items: vec![write], ..Step::default() };
        StepStore::commit(self, &step).await.map(drop)
    }
}

#[async_trait]
impl ItemAdmin for SqliteStore {
    async fn list_items(&self, tenant: &str) -> Result<Vec<(String, String)>> {
        let all = (tenant.to_owned(), Vec::<u8>::new(), None::<Vec<u8>>, None::<Vec<u8>>, -1);
        let items: Vec<Item> = self
            .admin
            .run("reading items", move |session| {
                session.read(|tx| {
                    let mut statement = tx.prepare_cached(sql::ITEMS)?;
                    let items = statement.query_map(all.clone(), super::read)?;
                    Ok(items.collect::<rusqlite::Result<_>>()?)
                })
            })
            .await?;
        let item = |item: Item| (String::from_utf8_lossy(&item.key).into_owned(), item.value);
        Ok(items.into_iter().map(item).collect())
    }

    async fn put_item(
        &self,
        tenant: &str,
        key: &str,
        value: &str,
        ttl: Option<Duration>,
    ) -> Result<()> {
        let item = Item { key: key.into(), value: value.to_owned(), version: String::new() };
        self.write_item(tenant, ItemWrite::Put { item, lives: ttl }).await
    }

    async fn delete_item(&self, tenant: &str, key: &str) -> Result<()> {
        self.write_item(tenant, ItemWrite::Delete { key: key.into() }).await
    }

    async fn delete_expired_items(&self, rows_max: u32) -> Result<u64> {
        self.sweep_items(rows_max).await
    }
}
