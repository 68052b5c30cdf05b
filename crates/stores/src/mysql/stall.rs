//! Reads the facts for stall detection, without waiting long for a lock.

use sendoff_core::store::{ProgressCheck, Stall, StallCause};
use sendoff_core::{ErrorKind, Result};

use super::connection::{Connection, last};
use super::sql::health as sql;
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
            let mut stall = locked("another session has locked a table", "SHOW PROCESSLIST");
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
    let queries = vec![sql::cluster(), sql::IS_READ_ONLY.to_owned(), sql::overdue()];
    let [cluster, read_only, overdue] = last(from.each(queries).await?);
    let cluster = cluster.row();
    (check.has_due, check.oldest_due) = (Some(backlog.due > 0), backlog.oldest_due);
    check.published = Some(cluster.number(0));
    check.hint =
        crate::stall::hint(cluster.bool(2) || !has_leases, failure.as_deref(), cluster.bool(4));
    if read_only.row().bool(0) {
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

fn locked(detail: &str, listed_in: &str) -> Stall {
    let mut stall = Stall::new(StallCause::Locked, detail);
    stall.advice =
        format!("wait for it, or have an administrator find it with {listed_in} and end it");
    stall
}
