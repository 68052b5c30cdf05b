//! Claim mode: each claim is a transaction that locks its rows.

use std::sync::Arc;

use async_trait::async_trait;
use futures_util::future::{OptionFuture, join3};
use sendoff_core::publisher::PublishError;
use sendoff_core::store::delivery::{DeliveryStore, Subscribers};
use sendoff_core::store::{
    ActionRequest, Backlog, ClaimRequest, ClaimResult, ClaimStore, Claimed, ClaimedRow, Excluded,
    Mark, Marked, OutboxAdmin, OutboxStore, ProgressCheck, PublishFailure, RelayId, Row, Stats,
    clean_error,
};
use sendoff_core::text::counted;
use sendoff_core::{Error, ErrorKind, Message, Result};
use tokio_postgres::types::ToSql;

use super::fetch::{Clock, lane_number, number, read};
use super::pool::{Checkout, Pool};
use super::store::PostgresStore;
use super::{action, history, sql};

const CLAIMING: &str = "claiming messages";
const MARKING: &str = "marking messages";
const RELEASING: &str = "releasing claimed messages";

/// The state value of the header row in [`sql::CLAIM`].
const HEADER: i16 = -1;

/// Rows locked by an open transaction. Dropping it closes the connection, which rolls back.
struct PostgresClaim<'a> {
    pool: &'a Pool,
    address: &'a str,
    checkout: Checkout<'a>,
    by: By,
    rows: Vec<ClaimedRow>,
    lanes: Vec<i16>,
}

/// The claiming relay and its target, recorded with retained messages.
struct By {
    relay: RelayId,
    target: Option<String>,
}

/// The result of a claim attempt.
enum Answer<'a> {
    Rows(Box<PostgresClaim<'a>>),
    Nothing,
    /// Some leases have expired, but their owners are not fenced yet.
    Lapsed,
}

#[async_trait]
impl ClaimStore for PostgresStore {
    fn address(&self) -> &str {
        self.connector.address()
    }

    async fn claim<'a>(&'a self, request: &ClaimRequest) -> Result<Option<Box<dyn Claimed + 'a>>> {
        self.claim_except(request, &Excluded::default()).await
    }

    async fn claim_except<'a>(
        &'a self,
        request: &ClaimRequest,
        excluded: &Excluded,
    ) -> Result<Option<Box<dyn Claimed + 'a>>> {
        let claim = || self.claims.bounded(CLAIMING, claim(self, request, excluded));
        let mut answer = claim().await.inspect_err(|_| self.fetch_state.senders.forget())?;
        if matches!(answer, Answer::Lapsed) {
            self.claims.bounded(CLAIMING, fence_lapsed(&self.claims, request)).await?;
            answer = claim().await?;
        }
        Ok(match answer {
            Answer::Rows(claim) => Some(claim),
            Answer::Nothing | Answer::Lapsed => None,
        })
    }

    async fn low_watermark(&self, after: i64, up_to: i64) -> Result<Option<i64>> {
        let senders = &self.fetch_state.senders;
        self.claims.bounded(CLAIMING, senders.refresh(&self.claims)).await?;
        let up_to = up_to.min(senders.ended_up_to());
        let first = self.claims.read(CLAIMING, sql::FIRST_DUE, &[&after, &up_to]).await?;
        Ok(Some(first.first().map_or(up_to, |row| row.get::<_, i64>(0) - 1)))
    }

    async fn has_pauses(&self) -> Result<bool> {
        let asked = async {
            let mut checkout = self.claims.checkout(CLAIMING).await?;
            let rows = checkout.query(sql::HAS_PAUSES, &[]).await?;
            checkout.keep();
            Ok(rows.first().is_some_and(|row| row.get(0)))
        };
        self.claims.bounded(CLAIMING, asked).await
    }

    async fn action_requests(&self) -> Result<Vec<ActionRequest>> {
        action::requests(&self.claims).await
    }

    async fn check_progress(&self) -> Result<ProgressCheck> {
        self.inspect(false).await
    }

    async fn count(&self) -> Result<Stats> {
        OutboxAdmin::stats(self).await
    }

    async fn backlog(&self, count_max: u32) -> Result<Backlog> {
        OutboxStore::backlog(self, count_max).await
    }

    async fn news(&self) -> Result<()> {
        OutboxStore::news(self).await
    }

    async fn sweep(&self, rows_max: u32) -> Result<u64> {
        OutboxStore::sweep(self, rows_max).await
    }

    fn member_store(&self) -> Option<Arc<dyn DeliveryStore>> {
        OutboxStore::member_store(self)
    }

    async fn attend(&self, message: &Message) -> std::result::Result<(), PublishError> {
        OutboxStore::attend(self, message).await
    }
}

async fn claim<'a>(
    store: &'a PostgresStore,
    request: &ClaimRequest,
    excluded: &Excluded,
) -> Result<Answer<'a>> {
    let mut checkout = store.claims.checkout(CLAIMING).await?;
    let statement = checkout.statement(sql::CLAIM).await?;
    let (rows_max, bytes_max) = (number(request.rows_max), number(request.bytes_max));
    let seqs: Vec<i64> = excluded.rows.iter().filter_map(|name| name.parse().ok()).collect();
    let keys: Vec<&str> = excluded.keys.iter().map(String::as_str).collect();
    let params: [&(dyn ToSql + Sync); 6] =
        [&request.after, &rows_max, &bytes_max, &request.target_name, &seqs, &keys];
    let begin = begin(&checkout, request);
    let client = checkout.client();
    // Pipelined in polling order: one round trip.
    let (begun, claimed) =
        futures_util::future::join(client.batch_execute(&begin), statement.query(client, &params))
            .await;
    begun.map_err(|error| checkout.failed(error))?;
    let columns = claimed.map_err(|error| checkout.failed(error))?;
    let (mut lapsed, mut is_subscribed, mut owner) = (0_i64, false, None::<String>);
    let mut rows: Vec<Row> = Vec::with_capacity(columns.len());
    let clock = Clock::of(&columns);
    for columns in &columns {
        let state: i16 = columns.get(0);
        if state == HEADER {
            (lapsed, is_subscribed, owner) = (columns.get(1), columns.get(5), columns.get(6));
        } else {
            rows.push(read(columns, state, false, clock));
        }
    }
    if rows.is_empty() {
        let ended = checkout.client().batch_execute(sql::ROLLBACK).await;
        ended.map_err(|error| checkout.failed(error))?;
        checkout.keep();
        let address = store.connector.address();
        return match owner {
            _ if is_subscribed => Err(Subscribers::need_lanes()),
            Some(owner) => Err(lanes_are_leased(address, &owner)),
            None if lapsed > 0 => Ok(Answer::Lapsed),
            None => Ok(Answer::Nothing),
        };
    }
    rows.sort_unstable_by_key(|row| row.seq);
    let lanes = rows.iter().map(|row| lane_number(row.lane)).collect();
    let claimed = |row: Row| ClaimedRow {
        seq: row.seq,
        key: row.key,
        attempts: Some(row.attempts),
        age: Some(row.age),
        content: row.content,
    };
    Ok(Answer::Rows(Box::new(PostgresClaim {
        pool: &store.claims,
        address: store.connector.address(),
        checkout,
        by: By { relay: request.relay.clone(), target: request.target.clone() },
        rows: rows.into_iter().map(claimed).collect(),
        lanes,
    })))
}

fn begin(checkout: &Checkout<'_>, request: &ClaimRequest) -> String {
    format!("{}; {}", checkout.begin(), sql::claim_setup(checkout.schema(), request.lasts))
}

fn lanes_are_leased(address: &str, owner: &str) -> Error {
    Error::new(ErrorKind::Locked, CLAIMING)
        .subject(address)
        .detail(format!("the relay {owner} holds lane leases"))
        .advice("stop that relay, or run this one with lanes too")
}

async fn fence_lapsed(pool: &Pool, request: &ClaimRequest) -> Result<()> {
    let mut checkout = pool.checkout(CLAIMING).await?;
    checkout.command(&begin(&checkout, request)).await?;
    checkout.query_in_transaction(sql::FENCE_LAPSED, &[]).await?;
    checkout.command(sql::COMMIT).await?;
    checkout.keep();
    Ok(())
}

/// Marks grouped by publish result, as column arrays.
#[derive(Default)]
struct Sorted<'a> {
    published: Vec<i64>,
    failed: Vec<i64>,
    counts: Vec<bool>,
    errors: Vec<String>,
    quarantined: Vec<i64>,
    reasons: Vec<&'a str>,
    quarantine_errors: Vec<String>,
}

impl Sorted<'_> {
    fn of(marks: &[Mark]) -> Self {
        let mut sorted = Self::default();
        for mark in marks {
            match &mark.verdict {
                ClaimResult::Published => sorted.published.push(mark.seq),
                ClaimResult::Failed { error, counts } => {
                    sorted.failed.push(mark.seq);
                    sorted.counts.push(*counts);
                    sorted.errors.push(clean_error(error));
                }
                ClaimResult::Quarantined { reason, error } => {
                    sorted.quarantined.push(mark.seq);
                    sorted.reasons.push(reason.as_str());
                    sorted.quarantine_errors.push(clean_error(error));
                }
            }
        }
        sorted
    }
}

#[async_trait]
impl Claimed for PostgresClaim<'_> {
    fn rows(&self) -> &[ClaimedRow] {
        &self.rows
    }

    fn row_name(&self, seq: i64) -> Option<String> {
        Some(seq.to_string())
    }

    async fn record_failures(&mut self, failures: &[PublishFailure]) -> Result<()> {
        self.pool.bounded(MARKING, history::record_in(&mut self.checkout, failures)).await
    }

    async fn mark(self: Box<Self>, marks: &[Mark]) -> Result<Marked> {
        let Self { pool, address, checkout, by, rows, lanes } = *self;
        pool.bounded(MARKING, mark((address, &by), checkout, (&rows, &lanes), marks)).await
    }

    async fn give_back(self: Box<Self>) -> Result<()> {
        let Self { pool, checkout, .. } = *self;
        let release = async {
            let ended = checkout.client().batch_execute(sql::ROLLBACK).await;
            ended.map_err(|error| checkout.failed(error))?;
            checkout.keep();
            Ok(())
        };
        pool.bounded(RELEASING, release).await
    }
}

/// Writes all marks in one statement. For each key whose row was deleted or quarantined, also
/// releases the first row that an earlier relay with lanes left held.
async fn mark(
    (address, by): (&str, &By),
    mut checkout: Checkout<'_>,
    (rows, lanes): (&[ClaimedRow], &[i16]),
    marks: &[Mark],
) -> Result<Marked> {
    let sorted = Sorted::of(marks);
    let (left_lanes, left_keys): (Vec<i16>, Vec<Arc<str>>) = rows
        .iter()
        .zip(lanes)
        .filter(|(row, _)| {
            sorted.published.contains(&row.seq) || sorted.quarantined.contains(&row.seq)
        })
        .filter_map(|(row, lane)| Some((*lane, row.key.clone()?)))
        .unzip();
    let left_keys: Vec<&str> = left_keys.iter().map(|key| &**key).collect();
    let statement = checkout.statement(sql::CLAIM_MARK).await?;
    let promote = match left_keys.as_slice() {
        [] => None,
        _ => Some(checkout.statement(sql::PROMOTE).await?),
    };
    let relay = by.relay.as_str();
    let params: [&(dyn ToSql + Sync); 9] = [
        &sorted.published,
        &relay,
        &by.target,
        &sorted.failed,
        &sorted.counts,
        &sorted.errors,
        &sorted.quarantined,
        &sorted.reasons,
        &sorted.quarantine_errors,
    ];
    let promote_params: [&(dyn ToSql + Sync); 2] = [&left_lanes, &left_keys];
    let client = checkout.client();
    // Pipelined in polling order: one round trip. If a statement fails, `COMMIT` rolls back.
    let (marked, promoted, committed) = join3(
        statement.query(client, &params),
        OptionFuture::from(promote.as_ref().map(|s| s.query(client, &promote_params))),
        client.batch_execute(sql::COMMIT),
    )
    .await;
    let failed = |error| checkout.failed(error);
    let marked = marked.map_err(failed)?;
    promoted.transpose().map_err(failed)?;
    committed.map_err(failed)?;
    checkout.keep();
    let (gone, changed): (i64, i64) = marked.first().map_or((0, 0), |row| (row.get(0), row.get(1)));
    let (gone_wanted, changed_wanted) =
        (number(sorted.published.len()), number(sorted.failed.len() + sorted.quarantined.len()));
    if (gone, changed) != (gone_wanted, changed_wanted) {
        // The rows were locked, so a trigger, rule or policy must have interfered.
        return Err(Error::new(ErrorKind::Unexpected, MARKING).subject(address).detail(format!(
            "marking {} changed {}",
            counted((gone_wanted + changed_wanted).unsigned_abs(), "row"),
            counted((gone + changed).unsigned_abs(), "row")
        )));
    }
    Ok(Marked { published: u64::try_from(gone).unwrap_or(0), ..Marked::default() })
}
