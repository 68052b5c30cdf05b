//! Statements for items.

use super::{Literal, NOW};

pub(in crate::mysql) fn list(tenant: &str) -> String {
    format!(
        "SELECT `key`, value FROM sendoff_item
          WHERE tenant = {} AND (expires_at IS NULL OR expires_at > {NOW}) ORDER BY `key`",
        Literal(tenant)
    )
}

pub(in crate::mysql) fn put(tenant: &str, key: &str, value: &str, micros: Option<u128>) -> String {
    let (tenant, key, value) = (Literal(tenant), Literal(key), Literal(value));
    let expires_at = micros.map_or_else(|| "NULL".to_owned(), |micros| format!("{NOW} + {micros}"));
    format!(
        "INSERT INTO sendoff_item (tenant, `key`, value, expires_at)
         VALUES ({tenant}, {key}, {value}, {expires_at})
         ON DUPLICATE KEY UPDATE value = {value}, expires_at = {expires_at}"
    )
}

pub(in crate::mysql) fn delete(tenant: &str, key: &str) -> String {
    let (tenant, key) = (Literal(tenant), Literal(key));
    format!("DELETE FROM sendoff_item WHERE tenant = {tenant} AND `key` = {key}")
}

/// The table is small, and only relays write to it, so this may scan.
pub(in crate::mysql) fn delete_expired(rows_max: u32) -> String {
    format!(
        "DELETE FROM sendoff_item WHERE expires_at <= {NOW} ORDER BY tenant, `key` LIMIT {rows_max}"
    )
}
