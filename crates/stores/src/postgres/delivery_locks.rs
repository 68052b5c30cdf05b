//! Finds the sessions that keep workers from deliveries.
//!
//! `pg_locks` lists no row locks, but a session that has one also has a weak lock on the table. Rows
//! are read only if such a lock lasts, so a healthy store costs one or two queries of `pg_locks`.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join;
use sendoff_core::store::delivery::GiveUp;
use sendoff_core::store::{Stall, StallCause, clean_error};
use sendoff_core::{ErrorKind, Result};
use tokio_postgres::Row;
use tokio_postgres::types::ToSql;

use super::error::IF_POOLER_IS_FULL;
use super::sql;
use super::stall::{Inspection, delivery_tables, lock};
use super::store::PostgresStore;
use crate::sql::locks::{LASTING, SEARCHING, lasting};

/// How long a row is watched, once a session is known to have kept some row lock.
const ROW_LASTING: Duration = Duration::from_millis(250);

struct Holder {
    stall: Stall,
    blocks_all: bool,
    transaction_ids: Vec<String>,
}

impl PartialEq for Holder {
    /// Ignores the description, which changes with the session's age.
    fn eq(&self, other: &Self) -> bool {
        (&self.stall.blocker, self.blocks_all) == (&other.stall.blocker, other.blocks_all)
    }
}

pub(super) async fn find(store: &PostgresStore) -> Result<Vec<Stall>> {
    let tables = delivery_tables(store.connector.schema());
    let holders = lasting(LASTING, || holders(store, &tables)).await?;
    if let Some(holder) = holders.iter().find(|holder| holder.blocks_all) {
        return Ok(vec![holder.stall.clone()]);
    }
    let mut locks = of_rows(store, &holders).await?;
    locks.extend(of_dead_workers(store).await?);
    Ok(locks)
}

/// Nothing ties an uncommitted inbox row to its session. A dead worker's transaction soon becomes the oldest.
async fn of_dead_workers(store: &PostgresStore) -> Result<Vec<Stall>> {
    let abandoned = store.deliveries.abandoned().await?;
    if abandoned.is_empty() {
        return Ok(Vec::new());
    }

    let holders = holders(store, &[format!("{}.inbox", store.connector.schema().quoted())]).await?;
    let Some(oldest) = holders.iter().find(|holder| !holder.blocks_all) else {
        return Ok(Vec::new());
    };
    let pooled = store.deliveries.of_expired_pooled_workers().await?;

    let mut stalls = Vec::new();
    let mut starved = BTreeSet::new();
    for (subscriber, id) in abandoned.into_values() {
        if pooled.contains_key(subscriber.trim_end_matches(GiveUp::SUFFIX)) {
            starved.insert(subscriber);
            continue;
        }

        let mut stall = oldest.stall.clone();
        stall.detail = clean_error(&format!(
            "probably {} message {id} for a worker that has lost its lease",
            stall.detail
        ));
        stall.advice = format!("if that worker is frozen or gone, {}", stall.advice);
        stall.subscriber = Some(subscriber);
        stalls.push(stall);
    }

    // The same pooler holds up the subscribers that have no transaction open.
    if !starved.is_empty() {
        starved
            .extend(pooled.into_iter().filter(|(_, has_worker)| !has_worker).map(|(name, _)| name));
    }
    stalls.extend(starved.into_iter().map(full_pooler));
    Ok(stalls)
}

fn full_pooler(subscriber: String) -> Stall {
    let mut stall = Stall::new(
        StallCause::Locked,
        "its worker cannot renew its lease, probably because running handlers have filled the connection pooler",
    );
    stall.advice =
        format!("{IF_POOLER_IS_FULL}; otherwise the worker is frozen or cut off, so restart it");
    stall.subscriber = Some(subscriber);
    stall
}

async fn of_rows(store: &PostgresStore, holders: &[Holder]) -> Result<Vec<Stall>> {
    let Some(oldest) = holders.first() else { return Ok(Vec::new()) };
    let overdue = store.deliveries.overdue().await?;
    let of_delivery = |seq: i64, holder: &Holder, prefix: &str| {
        let ((subscriber, id), mut stall) = (overdue.get(&seq)?, holder.stall.clone());
        stall.detail =
            clean_error(&format!("{prefix}{} the delivery of message {id}", stall.detail));
        stall.subscriber = Some(subscriber.clone());
        Some(stall)
    };

    let (mut locks, mut unexplained) = (Vec::new(), Vec::new());
    let seqs = Vec::from_iter(overdue.keys().copied());
    for row in query(store, sql::DELIVERY_LOCKERS, &[&seqs]).await? {
        let (seq, xmax): (i64, String) = (row.get(0), row.get(1));
        match holders.iter().find(|holder| holder.transaction_ids.contains(&xmax)) {
            Some(holder) => locks.extend(of_delivery(seq, holder, "")),
            None => unexplained.push(seq),
        }
    }
    // A shared lock or a savepoint hides the holder's transaction id. Only trying the lock tells such a
    // row from one whose lock has ended.
    let is_certain = holders.iter().all(|holder| holder == oldest);
    let prefix = if is_certain { "" } else { "probably " };
    let locked = lasting(ROW_LASTING, || locked(store, &unexplained)).await?;
    locks.extend(locked.into_iter().filter_map(|seq| of_delivery(seq, oldest, prefix)));
    Ok(locks)
}

async fn holders(store: &PostgresStore, tables: &[String]) -> Result<Vec<Holder>> {
    let [writes, leases] = sql::advisory_locks(store.connector.schema());
    let rows = query(store, sql::DELIVERY_HOLDERS, &[&tables, &writes, &leases]).await?;
    let holder = |row: &Row| Holder {
        stall: lock(row),
        blocks_all: row.get(1),
        transaction_ids: row.get(7),
    };
    Ok(rows.iter().map(holder).collect())
}

/// Finds nothing if the role may only read.
async fn locked(store: &PostgresStore, seqs: &[i64]) -> Result<Vec<i64>> {
    match query(store, sql::LOCKED_DELIVERIES, &[&seqs]).await {
        Err(error) if matches!(error.kind(), ErrorKind::Denied | ErrorKind::ReadOnly) => {
            Ok(Vec::new())
        }
        rows => Ok(rows?.iter().map(|row| row.get(0)).collect()),
    }
}

async fn query(
    store: &PostgresStore,
    text: &'static str,
    params: &[&(dyn ToSql + Sync)],
) -> Result<Vec<Row>> {
    let query = async {
        let Inspection { checkout, .. } = Inspection::begin(&store.checks).await?;
        // The rollback is sent with the query, so that this process cannot keep a row locked.
        let (rows, ended) = join(
            checkout.query_unprepared(text, params),
            checkout.client().batch_execute(sql::ROLLBACK),
        )
        .await;
        let rows = ended.and(rows).map_err(|error| checkout.failed(error))?;
        checkout.keep();
        Ok(rows)
    };
    store.checks.bounded(SEARCHING, Box::pin(query)).await
}
