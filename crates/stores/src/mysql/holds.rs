//! Holds rows behind their keys' blockers, and lets them go on.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use sendoff_core::Result;
use sendoff_core::store::{LaneLease, PublishResult};

use super::connection::{Connection, ResultSet};
use super::sql::holds as sql;
use super::store::MySqlStore;

/// Ready rows that one settlement searches for followers. Fetches report the others as blocked.
const SEARCHED_MAX: usize = 16_384;
/// Held rows that one settlement releases.
const RELEASED_MAX: usize = 16_384;
/// Held rows that one lease renewal checks.
const CHECKED_MAX: usize = 4_096;

/// Holds the rows in `held`, and the next rows with the keys of `failed`, if they have a blocker.
pub(super) async fn hold(
    connection: &mut Connection,
    mut held: Vec<i64>,
    failed: &[&PublishResult],
) -> Result<()> {
    let mut lanes: BTreeMap<u16, (i64, Vec<&str>)> = BTreeMap::new();
    for result in failed {
        if let Some(key) = &result.key {
            let (first, keys) = lanes.entry(result.lane.0).or_insert((result.seq, Vec::new()));
            *first = result.seq.min(*first);
            keys.push(key);
        }
    }
    let limit = SEARCHED_MAX / lanes.len().max(1);
    let search =
        lanes.iter().map(|(lane, (first, keys))| sql::followers(*lane, *first, keys, limit));
    let followers = connection.each(search.collect()).await?;
    held.extend(followers.iter().flat_map(ResultSet::integers));
    if !held.is_empty() {
        let blocked = connection.rows(sql::blocked(&held)).await?;
        let blocked: Vec<i64> = blocked.iter().map(|row| row.integer(0)).collect();
        connection.batch(sql::set_held(&blocked, true)).await?;
    }
    Ok(())
}

/// Runs a query for each key hash, given its first blocker.
async fn for_each_key(
    connection: &mut Connection,
    hashes: &[i64],
    query: impl Fn(i64, Option<i64>) -> String,
) -> Result<Vec<ResultSet>> {
    let mut results = Vec::new();
    for hashes in hashes.chunks(500) {
        let first = connection.row(sql::first_blockers(hashes)).await?;
        let queries =
            hashes.iter().enumerate().map(|(n, hash)| query(*hash, first.maybe_integer(n)));
        let queries = queries.collect();
        results.extend(connection.each(queries).await?);
    }
    Ok(results)
}

/// Makes the unblocked held rows of these keys ready, and returns how many.
///
/// If a key has too many, the last one released becomes its blocker, and the relay reads the rest
/// in place.
pub(super) async fn release(connection: &mut Connection, hashes: &[i64]) -> Result<u64> {
    let limit = (RELEASED_MAX / hashes.len().max(1)).max(16);
    let list = |hash, first| sql::list_unblocked(hash, first, limit);
    let keys = for_each_key(connection, hashes, list).await?;
    let seqs: Vec<i64> = keys.iter().flat_map(ResultSet::integers).collect();
    if seqs.is_empty() {
        return Ok(0);
    }
    let ends = keys.iter().filter_map(|key| key.rows.get(limit - 1)).map(|row| row.integer(0));
    let statements = vec![sql::block(&ends.collect::<Vec<_>>(), None), sql::set_held(&seqs, false)];
    Ok(connection.each(statements).await?.pop().map_or(0, |set| set.affected))
}

/// Makes the first unblocked held row of each key its blocker, due now.
///
/// The lane's owner does not expect a release, so a later message could overtake ready rows.
pub(super) async fn promote(connection: &mut Connection, hashes: &[i64]) -> Result<()> {
    let list = |hash, first| sql::list_unblocked(hash, first, 1);
    let keys = for_each_key(connection, hashes, list).await?;
    let seqs: Vec<i64> = keys.iter().flat_map(ResultSet::integers).collect();
    if !seqs.is_empty() {
        connection.batch(sql::promote(&seqs)).await?;
    }
    Ok(())
}

/// Counts the held rows of these keys that nothing blocks.
pub(super) async fn count_unblocked(connection: &mut Connection, hashes: &[i64]) -> Result<u64> {
    let counts = for_each_key(connection, hashes, sql::count_unblocked).await?;
    Ok(counts.into_iter().map(|set| set.row().number::<u64>(0)).sum())
}

/// Promotes held rows in these lanes whose blocker has vanished. Each call checks the next keys.
pub(super) async fn repair(store: &MySqlStore, lanes: &[LaneLease]) -> Result<()> {
    let mut connection = store.leases.get("checking held messages").await?;
    let after = store.held_cursor.load(Ordering::Relaxed);
    let keys = connection.rows(sql::held_keys(after, CHECKED_MAX)).await?;
    let checked: usize = keys.iter().map(|key| key.number::<usize>(2)).sum();
    let next = keys.last().filter(|_| checked >= CHECKED_MAX).map_or(-1, |key| key.integer(0));
    store.held_cursor.store(next, Ordering::Relaxed);
    let is_owned = |lane: u16| lanes.iter().any(|lease| lease.lane.0 == lane);
    let orphans = keys.iter().filter(|key| !key.bool(3) && is_owned(key.number(1)));
    let hashes: Vec<i64> = orphans.map(|key| key.integer(0)).collect();
    if !hashes.is_empty() {
        connection.begin_with(store.leases.timeout, Some(Duration::ZERO), "").await?;
        promote(&mut connection, &hashes).await?;
        connection.commit().await?;
    }
    Ok(())
}
