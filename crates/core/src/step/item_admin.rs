//! Access to items outside a step, for Sendoff's own records.

use std::fmt;
use std::time::Duration;

use async_trait::async_trait;

use crate::error::Result;

/// Reads and writes single items. Each call commits by itself, and expiry uses the database's clock.
#[async_trait]
pub trait ItemAdmin: fmt::Debug + Send + Sync + 'static {
    /// The keys and values of all of a tenant's unexpired items, in key order.
    ///
    /// # Errors
    /// If the database fails.
    async fn list_items(&self, tenant: &str) -> Result<Vec<(String, String)>>;

    /// Inserts or replaces an item, which lasts for `ttl` or else forever.
    ///
    /// # Errors
    /// If the database fails.
    async fn put_item(
        &self,
        tenant: &str,
        key: &str,
        value: &str,
        ttl: Option<Duration>,
    ) -> Result<()>;

    /// Deletes an item, if it exists.
    ///
    /// # Errors
    /// If the database fails.
    async fn delete_item(&self, tenant: &str, key: &str) -> Result<()>;

    /// Deletes up to `rows_max` expired items of any tenant.
    ///
    /// # Errors
    /// If the database fails.
    async fn delete_expired_items(&self, rows_max: u32) -> Result<u64>;
}
