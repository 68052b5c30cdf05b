//! Row-lock mode: each claim is a transaction that locks its rows.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use sendoff_core::lane::Lane;
use sendoff_core::store::delivery::{DeliveryStore, Subscribers};
use sendoff_core::store::{
    ActionRequest, Backlog, ClaimRequest, ClaimResult, ClaimStore, Claimed, ClaimedRow, Excluded,
    LaneCursor, Mark, Marked, OutboxAdmin, OutboxStore, Outcome, PauseFilter, ProgressCheck,
    PublishFailure, PublishResult, Stats, clean_error,
};
use sendoff_core::{ErrorKind, Message, PublishError, Result};

use super::connection::{Connection, last};
use super::executor::Row;
use super::store::MySqlStore;
use super::{fetch, history, pause, settle, sql, stall, uncommitted};
use crate::sql::outbox::ANY_SUBSCRIBER;

const CLAIMING: &str = "claiming messages";

/// Candidates read beyond those wanted, at first and when they were all paused or claimed.
const SPARE_ROWS: usize = 64;
const PAGE_ROWS: usize = 2_000;

/// Dropping it closes the connection, which releases the rows.
struct MySqlClaim {
    connection: Connection,
    rows: Vec<ClaimedRow>,
    /// The lanes of those rows that have a key.
    keyed_lanes: BTreeSet<Lane>,
}

#[async_trait]
impl ClaimStore for MySqlStore {
    fn address(&self) -> &str {
        OutboxStore::address(self)
    }

    async fn claim<'a>(&'a self, request: &ClaimRequest) -> Result<Option<Box<dyn Claimed + 'a>>> {
        self.claim_except(request, &Excluded::default()).await
    }

    async fn claim_except<'a>(
        &'a self,
        request: &ClaimRequest,
        excluded: &Excluded,
    ) -> Result<Option<Box<dyn Claimed + 'a>>> {
        let mut connection = self.claims.get(CLAIMING).await?;
        let Some((pause_filter, now)) = begin(&mut connection, request).await? else {
            return Ok(None);
        };
        let locked = lock(&mut connection, request, excluded, pause_filter, now).await?;
        let mut bytes = 0_usize;
        let fitting = locked.iter().enumerate().take_while(|(index, row)| {
            bytes = bytes.saturating_add(row.number(1));
            *index == 0 || bytes <= request.bytes_max
        });
        let load = sql::fetch::load(fitting.map(|(_, row)| row.integer(0)), false);
        if locked.is_empty() {
            return connection.rollback().await.map(|()| None);
        }
        let mut keyed_lanes = BTreeSet::new();
        let claimed = |row| {
            let row = fetch::decode(row, false, now);
            keyed_lanes.extend(row.key.is_some().then_some(row.lane));
            let (attempts, age) = (Some(row.attempts), Some(row.age));
            ClaimedRow { seq: row.seq, key: row.key, attempts, age, content: row.content }
        };
        // After the rows, so that it finds all who were there when those were sent.
        let [rows, subscribers] =
            last(connection.batch(format!("{load}; {ANY_SUBSCRIBER}")).await?);
        if !subscribers.rows.is_empty() {
            return connection.rollback().await.and(Err(Subscribers::need_lanes()));
        }
        let rows = rows.rows.into_iter().map(claimed).collect();
        Ok(Some(Box::new(MySqlClaim { connection, rows, keyed_lanes })))
    }

    async fn low_watermark(&self, after: i64, up_to: i64) -> Result<Option<i64>> {
        let mut connection = self.claims.get(CLAIMING).await?;
        let [committed, _, all] =
            last(connection.batch(sql::claim::first_due(after, up_to)).await?);
        let first = committed.integers().into_iter().chain(all.integers()).min();
        Ok(Some(first.map_or(up_to, |seq| seq - 1)))
    }

    async fn has_pauses(&self) -> Result<bool> {
        let mut connection = self.fetches.get(CLAIMING).await?;
        Ok(!connection.rows(sql::pause::PAUSES.to_owned()).await?.is_empty())
    }

    async fn action_requests(&self) -> Result<Vec<ActionRequest>> {
        OutboxStore::action_requests(self).await
    }

    async fn sweep(&self, rows_max: u32) -> Result<u64> {
        OutboxStore::sweep(self, rows_max).await
    }

    fn member_store(&self) -> Option<Arc<dyn DeliveryStore>> {
        OutboxStore::member_store(self)
    }

    async fn attend(&self, message: &Message) -> Result<(), PublishError> {
        OutboxStore::attend(self, message).await
    }

    async fn count(&self) -> Result<Stats> {
        self.stats().await
    }

    async fn backlog(&self, count_max: u32) -> Result<Backlog> {
        OutboxStore::backlog(self, count_max).await
    }

    async fn check_progress(&self) -> Result<ProgressCheck> {
        stall::check(self, false).await
    }
}

/// Starts the transaction once no lane has an owner. Returns what is paused, and the time.
async fn begin(
    connection: &mut Connection,
    request: &ClaimRequest,
) -> Result<Option<(PauseFilter, i64)>> {
    for _ in 0..2 {
        let sets = connection.begin_with(request.lasts, None, &sql::claim::open()).await?;
        let [lanes, pauses, now] = last(sets);
        let owned: Vec<&Row> = lanes.rows.iter().filter(|l| l.maybe_bytes(0).is_some()).collect();
        if owned.is_empty() {
            let pause_filter = PauseFilter::by(&pause::read(&pauses.rows), &request.target_name);
            return Ok(Some((pause_filter, now.row().integer(0))));
        }
        connection.rollback().await?;
        if let Some(lane) = owned.iter().find(|lane| lane.bool(1)) {
            return Err(connection
                .error(ErrorKind::Locked)
                .detail(format!("the relay {} leases its lanes", lane.text(0)))
                .advice("stop that relay, or run this one with lanes too"));
        }
        super::lease::fence_expired(connection).await?;
    }
    Ok(None)
}

/// Locks the first rows that are not paused, excluded or claimed. Returns their seqs and sizes.
async fn lock(
    connection: &mut Connection,
    request: &ClaimRequest,
    excluded: &Excluded,
    mut pause_filter: PauseFilter,
    now: i64,
) -> Result<Vec<Row>> {
    let end = |page: &[Row], limit: usize| page.get(limit - 1).map(|row| row.integer(0));
    let mut next = pause_filter.has_topics().then_some(0);
    while let Some(after) = next {
        let page = connection.rows(sql::claim::candidates(after, now, PAGE_ROWS)).await?;
        for row in &page {
            row.maybe_text(2).inspect(|key| pause_filter.waits(&row.text(1), key));
        }
        next = end(&page, PAGE_ROWS);
    }
    let rows_max = request.rows_max.min(1 << 20);
    let (mut next, mut limit) = (Some(request.after), rows_max + SPARE_ROWS);
    while let Some(after) = next {
        let page = connection.rows(sql::claim::candidates(after, now, limit)).await?;
        if page.is_empty() {
            break;
        }
        let free = page.iter().filter(|row| {
            let key = row.maybe_text(2);
            !pause_filter.keeps(&row.text(1), key.as_deref())
                && !excluded.covers(row.integer(0), key.as_deref())
        });
        let lock = sql::claim::lock(free.map(|row| row.integer(0)), now, rows_max);
        let locked = connection.rows(lock).await?;
        if !locked.is_empty() {
            return Ok(locked);
        }
        (next, limit) = (end(&page, limit), rows_max + PAGE_ROWS);
    }
    Ok(Vec::new())
}

#[async_trait]
impl Claimed for MySqlClaim {
    fn rows(&self) -> &[ClaimedRow] {
        &self.rows
    }

    fn row_name(&self, seq: i64) -> Option<String> {
        Some(seq.to_string())
    }

    async fn passed_row(&mut self, after: i64, is_total_order: bool) -> Result<Option<i64>> {
        let lanes =
            (0..64).map(Lane).filter(|lane| is_total_order || self.keyed_lanes.contains(lane));
        let lanes = Vec::from_iter(lanes.map(|lane| LaneCursor { lane, after }));
        if after <= 0 || lanes.is_empty() {
            return Ok(None);
        }

        let below = uncommitted::passed(&mut self.connection, &lanes, &[]).await?;
        Ok(below.iter().map(|from| from.after + 1).min())
    }

    async fn record_failures(&mut self, failures: &[PublishFailure]) -> Result<()> {
        history::record_in(&mut self.connection, failures).await
    }

    async fn mark(mut self: Box<Self>, marks: &[Mark]) -> Result<Marked> {
        let (mut results, mut statements) = (Vec::new(), Vec::new());
        for Mark { seq, verdict: result } in marks {
            let outcome = match result {
                ClaimResult::Published => Outcome::Published { releases: false },
                ClaimResult::Quarantined { reason, error } => Outcome::Quarantined {
                    reason: *reason,
                    error: clean_error(error),
                    holds: false,
                },
                ClaimResult::Failed { error, counts } => {
                    let assignments = sql::settle::fail(*counts, &clean_error(error));
                    statements.push(sql::settle::update(&assignments, &[*seq]));
                    continue;
                }
            };
            // The row locks fence these results, so lane and epoch are not used.
            results.push(PublishResult {
                seq: *seq,
                lane: Lane(0),
                epoch: 0,
                key: None,
                id: None,
                outcome,
            });
        }
        statements.push(settle::delete(&results));
        let [deleted, blockers] = last(self.connection.each(statements).await?);
        settle::apply(&mut self.connection, &Vec::from_iter(&results), &blockers.rows).await?;
        self.connection.end(&sql::settle::count_and_commit(deleted.affected)).await?;
        Ok(Marked { published: deleted.affected, ..Marked::default() })
    }

    async fn give_back(mut self: Box<Self>) -> Result<()> {
        self.connection.rollback().await
    }
}
