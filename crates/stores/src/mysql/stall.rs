//! Reads the facts for stall detection, without waiting long for a lock.

use sendoff_core::store::{LockHolder, ProgressCheck, Stall, StallCause, clean_error};
use sendoff_core::{ErrorKind, Result};

use super::connection::{Connection, last};
use super::executor::Row;
use super::sql::{health as sql, locks};
use super::store::MySqlStore;
use super::{backlog, schema};

/// Failed rows that are searched for the oldest and for an error.
const ROWS_MAX: u32 = 256;

/// `has_leases` is false for row-lock relays, which leave no trace in the store.
pub(super) async fn check(store: &MySqlStore, has_leases: bool) -> Result<ProgressCheck> {
    let mut connection = store.checks.get("checking the outbox").await?;
    let mut check = ProgressCheck::default();
    match read(&mut connection, &mut check, has_leases).await {
        Err(error) if error.kind() == ErrorKind::Locked => {
            let mut stall = locked_table(&mut connection).await;
            stall.blocks_reads = check.has_due.is_none();
            (check.fault, check.has_due) = (Some(stall), Some(true));
        }
        result => result?,
    }
    Ok(check)
}

async fn read(from: &mut Connection, check: &mut ProgressCheck, has_leases: bool) -> Result<()> {
    let missing = schema::read(from).await?.missing;
    if !missing.is_empty() {
        let detail = format!("the schema lacks {}", missing.join(", "));
        check.fault = Some(Stall::new(StallCause::Schema, detail));
        return Ok(());
    }
    let (backlog, failure) = backlog::read(from, ROWS_MAX).await?;
    let queries =
        vec![sql::cluster(), sql::IS_READ_ONLY.to_owned(), sql::overdue(), sql::first_due()];
    let [cluster, read_only, overdue, first_due] = last(from.each(queries).await?);
    let (cluster, is_read_only) = (cluster.row(), read_only.row().bool(0));
    if !is_read_only {
        match from.batch(locks::open_delivery_tables()).await {
            // Not every user may read or change deliveries.
            Err(error) if error.kind() == ErrorKind::Denied => {}
            result => drop(result?),
        }
    }
    check.position = first_due.row().maybe_text(0);
    (check.has_due, check.oldest_due) = (Some(backlog.due > 0), backlog.oldest_due);
    check.published = Some(cluster.number(0));
    check.hint =
        crate::stall::hint(cluster.bool(2) || !has_leases, failure.as_deref(), cluster.bool(4));
    if is_read_only {
        check.hint = Some(Stall::new(StallCause::ReadOnly, "the server is read-only"));
    } else if has_leases && !overdue.rows.is_empty() {
        let [unlocked, existing] = last(from.batch(sql::unlocked(&overdue.integers())).await?);
        if unlocked.rows.len() < existing.rows.len() {
            let detail = "another transaction has locked a due message";
            check.hint = Some(locked(detail, "information_schema.innodb_trx"));
        }
    }
    crate::stall::record_last_publish(check, cluster.maybe_integer(5));
    Ok(())
}

pub(super) async fn locked_table(connection: &mut Connection) -> Stall {
    // The lock is reported even if this user may not see its holder.
    let holders = connection.rows(locks::TABLE_HOLDER.to_owned()).await.unwrap_or_default();
    held_by(holders.first(), "has locked a table", "SHOW PROCESSLIST")
}

/// Describes a lock. `holder` has a connection's id and description.
pub(super) fn held_by(holder: Option<&Row>, what: &str, listed_in: &str) -> Stall {
    let Some(holder) = holder else { return locked(&format!("another session {what}"), listed_in) };
    let (id, mut blocker) = (holder.integer(0), LockHolder::default());
    blocker.pid = id.try_into().ok();
    let detail = clean_error(&format!("connection {id} ({}) {what}", holder.text(1)));
    let mut stall = Stall::new(StallCause::Locked, detail);
    stall.advice = format!("wait for it, or have its user or an administrator run KILL {id}");
    stall.blocker = Some(blocker);
    stall
}

fn locked(detail: &str, listed_in: &str) -> Stall {
    let mut stall = Stall::new(StallCause::Locked, detail);
    stall.advice =
        format!("wait for it, or have an administrator find it with {listed_in} and end it");
    stall
}
