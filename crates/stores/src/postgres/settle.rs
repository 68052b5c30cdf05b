//! Writes publish results to the outbox.
//!
//! The usual settlement contains only successful publishes and is one statement. Any other is a
//! pipelined transaction, which also takes one round trip.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{OptionFuture, join3};
use sendoff_core::store::{Outcome, PublishResult, RelayId, Settled, clean_error};
use sendoff_core::time::whole_micros;
use sendoff_core::{Error, ErrorKind, Result};
use tokio_postgres::Row;
use tokio_postgres::types::ToSql;

use super::fetch::lane_number;
use super::pool::{Checkout, Pool};
use super::sql;
use super::statement::Prepared;

pub(super) const OPERATION: &str = "settling messages";

/// The most held rows that one settlement releases, about what PostgreSQL updates in a second. A
/// key with more than its share promotes its lowest row instead.
const RELEASE_ROWS: i64 = 20_000;

/// How many ready rows one settlement searches for followers of failed rows: the total over all
/// lanes, and the minimum per lane. Global order cannot read held rows in place, so no more are held
/// than can be released at once.
const FOLLOWERS_SEARCHED: usize = 20_000;
const FOLLOWERS_SEARCHED_IN_LANE_MIN: usize = 1_000;

/// The longest retry delay: a century, in microseconds.
const WAIT_MICROS_MAX: u64 = 3_155_760_000_000_000;

type Params<'a> = Vec<&'a (dyn ToSql + Sync)>;

/// The distinct `(lane, epoch)` pairs of the publish results.
#[derive(Default)]
struct Claims {
    lanes: Vec<i16>,
    epochs: Vec<i64>,
    places: BTreeMap<(i16, i64), i64>,
}

impl Claims {
    fn of(results: &[PublishResult]) -> Self {
        let mut claims = Self::default();
        for result in results {
            let claim = (lane_number(result.lane), result.epoch);
            if claims.places.contains_key(&claim) {
                continue;
            }
            claims.lanes.push(claim.0);
            claims.epochs.push(claim.1);
            let place = i64::try_from(claims.lanes.len()).unwrap_or(i64::MAX);
            claims.places.insert(claim, place);
        }
        claims
    }

    /// Returns the seqs of results whose lease is no longer valid.
    fn fenced(&self, results: &[PublishResult], holding: &[i64]) -> Vec<i64> {
        if holding.len() == self.lanes.len() {
            return Vec::new();
        }
        let is_fenced = |result: &&PublishResult| {
            let claim = (lane_number(result.lane), result.epoch);
            self.places.get(&claim).is_none_or(|place| !holding.contains(place))
        };
        results.iter().filter(is_fenced).map(|result| result.seq).collect()
    }
}

/// Rows with their lanes, epochs and keys, as column arrays.
#[derive(Default)]
struct Rows<'a> {
    seqs: Vec<i64>,
    lanes: Vec<i16>,
    epochs: Vec<i64>,
    keys: Vec<Option<&'a str>>,
}

impl<'a> Rows<'a> {
    fn push(&mut self, result: &'a PublishResult) {
        self.seqs.push(result.seq);
        self.lanes.push(lane_number(result.lane));
        self.epochs.push(result.epoch);
        self.keys.push(result.key.as_deref());
    }

    fn is_empty(&self) -> bool {
        self.seqs.is_empty()
    }

    fn params<'b>(&'b self, relay: &'b &str) -> Params<'b> {
        vec![relay, &self.seqs, &self.lanes, &self.epochs]
    }
}

/// The updates to failed rows, as column arrays.
#[derive(Default)]
struct Changes<'a> {
    quarantined: Vec<bool>,
    waits: Vec<i64>,
    attempts: Vec<Option<i32>>,
    errors: Vec<String>,
    reasons: Vec<Option<&'a str>>,
    holds: Vec<bool>,
}

/// Publish results grouped by the write they need.
#[derive(Default)]
struct Sorted<'a> {
    published: Vec<i64>,
    /// The ids of the published messages, if all are known.
    ids: Option<Vec<&'a str>>,
    /// Lanes and keys of rows that are deleted or stop blocking.
    leaving_lanes: Vec<i16>,
    leaving_keys: Vec<Option<&'a str>>,
    /// Published blockers, whose held rows are released.
    freed: Rows<'a>,
    failed: Rows<'a>,
    changes: Changes<'a>,
    /// The failed rows that block their key.
    holding: Rows<'a>,
    held: Rows<'a>,
}

impl<'a> Sorted<'a> {
    fn of(results: &'a [PublishResult]) -> Self {
        let mut sorted = Self::default();
        sorted.published.reserve(results.len());
        for result in results {
            sorted.push(result);
        }
        let is_published = |one: &&PublishResult| matches!(one.outcome, Outcome::Published { .. });
        sorted.ids = results.iter().filter(is_published).map(|one| one.id.as_deref()).collect();
        sorted
    }

    fn push(&mut self, result: &'a PublishResult) {
        match &result.outcome {
            Outcome::Published { releases } => {
                self.published.push(result.seq);
                self.leave(result);
                if *releases && result.key.is_some() {
                    self.freed.push(result);
                }
            }
            Outcome::Held => self.held.push(result),
            Outcome::Parked { mark } => {
                self.changes.quarantined.push(false);
                self.changes.waits.push(0);
                self.changes.attempts.push(None);
                self.changes.reasons.push(Some(mark.as_ref()));
                // A parked row blocks its key, but its followers are left for fetches to detect.
                // There may be a million parked rows, and searching behind each would cost more.
                self.change(result, "", true);
            }
            Outcome::Retry { after, error, attempts, holds } => {
                let wait = whole_micros(*after).min(WAIT_MICROS_MAX);
                self.changes.quarantined.push(false);
                self.changes.waits.push(i64::try_from(wait).unwrap_or(i64::MAX));
                self.changes.attempts.push(Some(i32::try_from(*attempts).unwrap_or(i32::MAX)));
                self.changes.reasons.push(None);
                self.push_failed(result, error, *holds);
            }
            Outcome::Quarantined { reason, error, holds } => {
                self.changes.quarantined.push(true);
                self.changes.waits.push(0);
                self.changes.attempts.push(None);
                self.changes.reasons.push(Some(reason.as_str()));
                self.push_failed(result, error, *holds);
            }
        }
    }

    fn push_failed(&mut self, result: &'a PublishResult, error: &str, holds: bool) {
        self.change(result, error, holds);
        if holds && result.key.is_some() {
            self.holding.push(result);
        }
        if !holds {
            self.leave(result);
        }
    }

    /// Appends to the columns that all changes share.
    fn change(&mut self, result: &'a PublishResult, error: &str, holds: bool) {
        // Callers must already clean the error, but a NUL would fail this settlement forever.
        self.changes.errors.push(clean_error(error));
        self.failed.push(result);
        self.changes.holds.push(holds);
    }

    fn leave(&mut self, result: &'a PublishResult) {
        self.leaving_lanes.push(lane_number(result.lane));
        self.leaving_keys.push(result.key.as_deref());
    }

    /// Returns whether there are only successful publishes that release no held rows.
    fn is_plain(&self) -> bool {
        self.failed.is_empty() && self.held.is_empty() && self.freed.is_empty()
    }
}

/// The most attempts at a settlement while the retention setting keeps changing.
const RETENTION_CHANGES_MAX: u32 = 4;

/// The last known retention mode, which selects the statement to try first. The statement itself
/// checks the actual setting.
#[derive(Debug, Default)]
pub(super) struct RetentionCache(AtomicBool);

pub(super) async fn settle(
    pool: &Pool,
    retention: &RetentionCache,
    relay: &RelayId,
    results: &[PublishResult],
    lock_wait: Duration,
) -> Result<Settled> {
    let sorted = Sorted::of(results);
    let claims = Claims::of(results);
    let relay = relay.as_str();
    let mut checkout = pool.checkout(OPERATION).await?;
    for _ in 0..RETENTION_CHANGES_MAX {
        let retains = retention.0.load(Ordering::Relaxed);
        let (rows, released) =
            match write(&mut checkout, &sorted, &claims, (relay, retains), lock_wait).await {
                Err(error) if matches!(error.kind(), ErrorKind::Locked | ErrorKind::Invalid) => {
                    // The transaction has rolled back, and the relay retries at once.
                    checkout.keep();
                    return Err(error);
                }
                written => written?,
            };
        let (gone, holding, is_done): (i64, Vec<i64>, bool) =
            rows.first().map_or((0, Vec::new(), true), |row| (row.get(0), row.get(1), row.get(2)));
        if is_done {
            checkout.keep();
            return Ok(Settled {
                published: u64::try_from(gone).unwrap_or(0),
                fenced: claims.fenced(results, &holding),
                released: u64::try_from(released).unwrap_or(0),
            });
        }
        if !retains && let Err(error) = checkout.query(sql::ROTATE_PARTITIONS, &[]).await {
            tracing::debug!(%error, "failed to create a retention partition; using the default partition");
        }
        retention.0.store(!retains, Ordering::Relaxed);
    }
    Err(Error::new(ErrorKind::Conflict, OPERATION)
        .detail("the retention setting kept changing concurrently"))
}

/// Writes all results, or none if `retains` does not match the store's retention.
async fn write(
    checkout: &mut Checkout<'_>,
    sorted: &Sorted<'_>,
    claims: &Claims,
    (relay, retains): (&str, bool),
    lock_wait: Duration,
) -> Result<(Vec<Row>, i64)> {
    let mut params: Params<'_> = vec![&sorted.published, &relay, &claims.lanes, &claims.epochs];
    if sorted.is_plain() {
        params.push(&sorted.ids);
        let text = if retains { sql::SETTLE_PUBLISHED_RETAINING } else { sql::SETTLE_PUBLISHED };
        let settle = checkout.statement(text).await?;
        let rows = checkout.query_within(lock_wait, settle.query(checkout.client(), &params)).await;
        return Ok((rows.map_err(|error| checkout.rejected(OPERATION, error))?, 0));
    }
    params.extend([
        &sorted.failed.seqs as &(dyn ToSql + Sync),
        &sorted.failed.lanes,
        &sorted.failed.epochs,
        &sorted.changes.quarantined,
        &sorted.changes.waits,
        &sorted.changes.attempts,
        &sorted.changes.errors,
        &sorted.changes.reasons,
        &sorted.changes.holds,
        &sorted.ids,
    ]);
    let text = if retains { sql::SETTLE_RETAINING } else { sql::SETTLE };
    let settle = checkout.statement(text).await?;
    settle_in_transaction(checkout, sorted, (&settle, &params), relay, lock_wait).await
}

/// Writes the results, holds followers of failed rows, holds rows found blocked, and then releases
/// rows. Releasing comes later so that it covers rows held by this same settlement. Finally, keys
/// left with held rows and no blocker promote one.
async fn settle_in_transaction(
    checkout: &mut Checkout<'_>,
    sorted: &Sorted<'_>,
    (settle, params): (&Prepared, &Params<'_>),
    relay: &str,
    lock_wait: Duration,
) -> Result<(Vec<Row>, i64)> {
    let followers = prepare(checkout, sql::HOLD_FOLLOWERS, &sorted.holding).await?;
    let hold = prepare(checkout, sql::HOLD, &sorted.held).await?;
    let release = prepare(checkout, sql::RELEASE, &sorted.freed).await?;
    let promote = match sorted.leaving_lanes.as_slice() {
        [] => None,
        _ => Some(checkout.statement(sql::PROMOTE).await?),
    };
    let searched = followers_searched(&sorted.holding);
    let mut holding_params = sorted.holding.params(&relay);
    holding_params.push(&searched);
    let held_params = sorted.held.params(&relay);
    let mut freed_params = sorted.freed.params(&relay);
    let keys = i64::try_from(sorted.freed.keys.len()).unwrap_or(i64::MAX);
    let release_rows = (RELEASE_ROWS / keys.max(1)).max(1);
    freed_params.extend([&sorted.freed.keys as &(dyn ToSql + Sync), &release_rows]);
    let promote_params: Params<'_> = vec![&sorted.leaving_lanes, &sorted.leaving_keys];
    let client = checkout.client();
    let begin = checkout.begin_within(lock_wait);
    // Pipelined in polling order. After a failure the later statements do nothing and `COMMIT`
    // rolls back, so the results are checked in the same order.
    let (begun, (settled, followers, held), (released, promoted, committed)) = join3(
        client.batch_execute(&begin),
        join3(
            settle.query(client, params),
            OptionFuture::from(followers.as_ref().map(|s| s.query(client, &holding_params))),
            OptionFuture::from(hold.as_ref().map(|s| s.query(client, &held_params))),
        ),
        join3(
            OptionFuture::from(release.as_ref().map(|s| s.query(client, &freed_params))),
            OptionFuture::from(promote.as_ref().map(|s| s.query(client, &promote_params))),
            client.batch_execute(sql::COMMIT),
        ),
    )
    .await;
    let failed = |error| checkout.rejected(OPERATION, error);
    begun.map_err(failed)?;
    let settled = settled.map_err(failed)?;
    followers.transpose().map_err(failed)?;
    held.transpose().map_err(failed)?;
    let released = released.transpose().map_err(failed)?;
    promoted.transpose().map_err(failed)?;
    committed.map_err(failed)?;
    let released = released.and_then(|rows| rows.first().map(|row| row.get(0)));
    Ok((settled, released.unwrap_or(0)))
}

/// Returns how many rows of each lane to search for followers.
fn followers_searched(holding: &Rows<'_>) -> i64 {
    let lanes: BTreeSet<i16> = holding.lanes.iter().copied().collect();
    let each = FOLLOWERS_SEARCHED / lanes.len().max(1);
    i64::try_from(each.max(FOLLOWERS_SEARCHED_IN_LANE_MIN)).unwrap_or(i64::MAX)
}

async fn prepare(
    checkout: &mut Checkout<'_>,
    text: &'static str,
    rows: &Rows<'_>,
) -> Result<Option<Prepared>> {
    if rows.is_empty() {
        return Ok(None);
    }
    checkout.statement(text).await.map(Some)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use sendoff_core::lane::Lane;
    use sendoff_core::store::{Outcome, PublishResult, QuarantineReason};

    use super::Sorted;

    #[test]
    fn each_changed_row_has_its_own_holds_flag() {
        let parked = || Outcome::Parked { mark: Arc::from("mark") };
        let retry = |holds| Outcome::Retry {
            after: Duration::ZERO,
            error: "no".to_owned(),
            attempts: 1,
            holds,
        };
        let reason = QuarantineReason::Permanent;
        let quarantined = |holds| Outcome::Quarantined { reason, error: "never".to_owned(), holds };
        let outcomes =
            [parked(), retry(false), parked(), quarantined(true), retry(true), quarantined(false)];
        let results: Vec<PublishResult> = (1..)
            .zip(outcomes)
            .map(|(seq, outcome)| PublishResult {
                seq,
                lane: Lane(0),
                epoch: 1,
                key: Some(Arc::from("key")),
                id: None,
                outcome,
            })
            .collect();
        let sorted = Sorted::of(&results);
        assert_eq!(sorted.changes.holds, [true, false, true, true, true, false]);
        let changes = &sorted.changes;
        let columns = [
            sorted.failed.seqs.len(),
            changes.quarantined.len(),
            changes.waits.len(),
            changes.attempts.len(),
            changes.errors.len(),
            changes.reasons.len(),
            changes.holds.len(),
        ];
        assert_eq!(columns, [results.len(); 7], "one value of each column for each of them");
        assert_eq!(sorted.holding.seqs, [4, 5], "followers of what is parked are not searched for");
    }
}
