//! Deletes expired deduplication keys, and blockers whose messages were deleted by hand.

use sendoff_core::Result;

use super::connection::last;
use super::executor::Row;
use super::sql::settle::KeysPast;
use super::sql::{self, settle};
use super::store::MySqlStore;

/// A sweep scans up to this many times the keys that it may delete.
const SCAN_FACTOR: usize = 4;
/// Keys per statement.
const CHUNK: usize = 500;

pub(super) async fn keys(store: &MySqlStore, rows_max: usize) -> Result<u64> {
    let (deleted, has_ended) = keys_past(store, KeysPast::Horizon, rows_max).await?;
    let room = rows_max.saturating_sub(usize::try_from(deleted).unwrap_or(usize::MAX));
    if has_ended || room == 0 {
        return Ok(deleted);
    }

    // That scan may take days to pass the keys that stay for an inbox.
    Ok(deleted + keys_past(store, KeysPast::Inbox, room).await?.0)
}

/// Returns how many keys it deleted, and whether its scan has reached the end.
async fn keys_past(store: &MySqlStore, past: KeysPast, rows_max: usize) -> Result<(u64, bool)> {
    let cursor = match past {
        KeysPast::Horizon => &store.key_cursor,
        KeysPast::Inbox => &store.oldest_key_cursor,
    };

    let mut connection = store.admin.get("deleting expired message keys").await?;
    let limit = rows_max.saturating_mul(SCAN_FACTOR);
    let scan =
        settle::expired_keys(cursor.replace((0, 0)), store.admin.options.horizon, past, limit);
    let scanned = connection.rows(scan).await?;

    let gone: Vec<&Row> = scanned.iter().filter(|row| row.bool(4)).take(rows_max).collect();
    let end = if gone.len() == rows_max {
        gone.last().copied()
    } else {
        scanned.get(limit.wrapping_sub(1))
    };
    cursor.replace(end.map_or((0, 0), |row| (row.integer(0), row.integer(1))));

    let mut deleted = 0;
    for chunk in gone.chunks(CHUNK) {
        let lock = settle::lock_keys(chunk.iter().copied().map(key));
        let [locked] = last(connection.begin_with(store.writes.timeout, None, &lock).await?);
        let delete = settle::delete_keys(locked.rows.iter().map(key));
        let [result, _] = last(connection.end(&format!("{delete}; COMMIT")).await?);
        deleted += result.affected;
    }
    Ok((deleted, end.is_none()))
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
