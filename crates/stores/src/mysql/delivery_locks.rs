//! Finds the sessions that keep workers from deliveries.
//!
//! Any user who may change a row can test it for a lock. Naming the holder needs more privileges.

use std::time::Duration;

use futures_util::future::join;
use sendoff_core::store::{Stall, clean_error};
use sendoff_core::{ErrorKind, Result};

use super::connection::last;
use super::executor::Row;
use super::sql::locks::{self as sql, LockedRow};
use super::stall::{held_by, locked_table};
use super::store::MySqlStore;
use crate::sql::locks::{LASTING, SEARCHING, lasting};

/// InnoDB refreshes its list of locks only after nobody has read it for 100 ms.
const HOLDER_EVERY: Duration = Duration::from_millis(150);
const HOLDER_TRIES: u32 = 6;

pub(super) async fn find(store: &MySqlStore) -> Result<Vec<Stall>> {
    let overdue = store.deliveries.overdue().await?;
    let seqs = Vec::from_iter(overdue.keys().copied());
    let mut rows = match lasting(LASTING, || locked_rows(store, &seqs)).await {
        Err(error) if error.kind() == ErrorKind::Locked => {
            return Ok(vec![locked_table(&mut store.checks.get(SEARCHING).await?).await]);
        }
        rows => rows?,
    };
    let abandoned = store.deliveries.abandoned().await?;
    rows.extend(abandoned.keys().copied().map(LockedRow::Inbox));
    let Some(&first) = rows.first() else { return Ok(Vec::new()) };
    // Naming a holder can take a second, so it is done for one row only.
    let holder = Box::pin(holder(store, first)).await;
    let describe = |row: LockedRow| {
        let (what, subscriber) = match row {
            LockedRow::DeliveryWrites => {
                ("holds the lock that all delivery writes share".to_owned(), None)
            }
            LockedRow::Leases => ("holds the lock on the leases".to_owned(), None),
            LockedRow::Inbox(seq) => {
                let (subscriber, id) = abandoned.get(&seq)?;
                (
                    clean_error(&format!(
                        "has locked message {id} for a worker that has lost its lease"
                    )),
                    Some(subscriber.clone()),
                )
            }
            LockedRow::Delivery(seq) => {
                let (subscriber, id) = overdue.get(&seq)?;
                (
                    clean_error(&format!("has locked the delivery of message {id}")),
                    Some(subscriber.clone()),
                )
            }
        };
        let mut stall = held_by(holder.as_ref(), &what, "information_schema.innodb_trx");
        if (row != first || matches!(row, LockedRow::Inbox(_))) && holder.is_some() {
            stall.detail.insert_str(0, "probably ");
        }
        stall.subscriber = subscriber;
        Some(stall)
    };
    Ok(rows.into_iter().filter_map(describe).collect())
}

/// The rows that are locked now. Those that block every subscriber come first. A table lock is an
/// error of the kind `Locked`.
async fn locked_rows(store: &MySqlStore, seqs: &[i64]) -> Result<Vec<LockedRow>> {
    let (mut connection, mut rows) = (store.checks.get(SEARCHING).await?, Vec::new());
    connection.batch(sql::open_delivery_tables()).await?;
    let silences = connection.row(sql::silences()).await?;
    for (column, row) in [LockedRow::DeliveryWrites, LockedRow::Leases].into_iter().enumerate() {
        if silences.bool(column) {
            let [unlocked, all] =
                last(connection.batch(sql::unlocked_and_all(&row.select())).await?);
            rows.extend((unlocked.rows.len() < all.rows.len()).then_some(row));
        }
    }
    if !seqs.is_empty() {
        let sets = connection.batch(sql::unlocked_and_all(&sql::deliveries(seqs))).await?;
        let [unlocked, all] = last(sets).map(|set| set.integers());
        rows.extend(all.into_iter().filter(|seq| !unlocked.contains(seq)).map(LockedRow::Delivery));
    }
    Ok(rows)
}

/// `None` if the server does not tell. The lock is then reported without a name.
async fn holder(store: &MySqlStore, row: LockedRow) -> Option<Row> {
    let mut waiter = store.admin.get(SEARCHING).await.ok()?;
    let read = async {
        for _ in 0..HOLDER_TRIES {
            tokio::time::sleep(HOLDER_EVERY).await;
            let mut reader = store.checks.get(SEARCHING).await.ok()?;
            if let Some(holder) = reader.rows(row.holder()).await.ok()?.pop() {
                return Some(holder);
            }
        }
        None
    };
    // The wait is expected to fail.
    join(waiter.batch(row.wait()), read).await.1
}
