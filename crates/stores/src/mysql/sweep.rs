//! Deletes expired deduplication keys, and blockers whose messages were deleted by hand.

use sendoff_core::Result;

use super::connection::last;
use super::executor::Row;
use super::sql::{self, settle};
use super::store::MySqlStore;

/// A sweep scans up to this many times the keys that it may delete.
const SCAN_FACTOR: usize = 4;
/// Keys per statement.
const CHUNK: usize = 500;

pub(super) async fn keys(store: &MySqlStore, rows_max: usize) -> Result<u64> {
    let mut connection = store.admin.get("deleting expired message keys").await?;
    let limit = rows_max.saturating_mul(SCAN_FACTOR);
    let scan =
        settle::expired_keys(store.key_cursor.replace((0, 0)), store.admin.options.horizon, limit);
    let scanned = connection.rows(scan).await?;
    let gone: Vec<&Row> = scanned.iter().filter(|row| row.bool(4)).take(rows_max).collect();
    let end = if gone.len() == rows_max {
        gone.last().copied()
    } else {
        scanned.get(limit.wrapping_sub(1))
    };
    store.key_cursor.replace(end.map_or((0, 0), |row| (row.integer(0), row.integer(1))));
    let mut deleted = 0;
    for chunk in gone.chunks(CHUNK) {
        let lock = settle::lock_keys(chunk.iter().copied().map(key));
        let [locked] = last(connection.begin_with(store.writes.timeout, None, &lock).await?);
        let delete = settle::delete_keys(locked.rows.iter().map(key));
        let [result, _] = last(connection.end(&format!("{delete}; COMMIT")).await?);
        deleted += result.affected;
    }
    Ok(deleted)
}

fn key(row: &Row) -> (&[u8], &[u8]) {
    (row.maybe_bytes(2).unwrap_or_default(), row.maybe_bytes(3).unwrap_or_default())
}

pub(super) async fn blockers(store: &MySqlStore, rows_max: usize) -> Result<u64> {
    let mut connection = store.admin.get("deleting stale blockers").await?;
    let (after, _) = store.blocker_cursor.replace((0, 0));
    let scanned = connection.rows(settle::blockers(after, rows_max)).await?;
    let end = scanned.last().filter(|_| scanned.len() == rows_max);
    store.blocker_cursor.replace((end.map_or(0, |row| row.integer(0)), 0));
    let stale: Vec<i64> =
        scanned.iter().filter(|row| row.bool(1)).map(|row| row.integer(0)).collect();
    if !stale.is_empty() {
        connection.batch(sql::holds::unblock(stale.into_iter())).await?;
    }
    Ok(0)
}
