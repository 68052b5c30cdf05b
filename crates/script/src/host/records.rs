//! The host's own items in the store.

use std::time::Duration;

use sendoff_core::Result;
use sendoff_core::step::{Item, ItemWrite, Step, StepStore};
use uuid::Uuid;

/// Their tenant name. No real tenant can have it.
pub(super) const HOST: &str = "";

pub(super) async fn get(store: &dyn StepStore, key: &[u8]) -> Result<Option<String>> {
    Ok(store.snapshot().await?.item(HOST, key).await?.map(|item| item.value))
}

/// Writes an item, whatever its previous value.
pub(super) async fn put(
    store: &dyn StepStore,
    key: Vec<u8>,
    value: String,
    lifetime: Duration,
) -> Result<()> {
    let item = Item { key, value, version: Uuid::now_v7().simple().to_string() };
    let items = vec![ItemWrite::Put { item, lives: Some(lifetime) }];
    store.commit(&Step { tenant: HOST.to_owned(), items, ..Step::default() }).await.map(drop)
}
