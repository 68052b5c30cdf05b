//! The registered slots: their lag, and whether they may have missed messages.

use sendoff_core::Result;
use sendoff_core::store::doctor::Limits;
use sendoff_core::store::{Finding, SlotStatus};
use tokio_postgres::Row;

use super::connection::{OPERATION, lsn_text};
use crate::postgres::pool::Pool;
use crate::postgres::sql::wal as sql;
use crate::postgres::wire::Time;

pub(super) const INIT: &str = "run `sendoff wal init` with the same settings";

/// A slot that `init` has recorded.
pub(in crate::postgres) struct Registration {
    pub(in crate::postgres) status: SlotStatus,
    pub(super) publication: String,
    pub(super) publication_id: i64,
    pub(super) owns_publication: bool,
    pub(super) table_id: i64,
    /// Further tables that its definition covers.
    pub(super) other_tables: Vec<i64>,
    /// False while `init` runs, or if it was interrupted.
    pub(super) is_complete: bool,
    /// Everything committed before this is published or stored.
    pub(super) confirmed_lsn: i64,
}

pub(in crate::postgres) async fn registered(pool: &Pool) -> Result<Vec<Registration>> {
    let first = pool.read(OPERATION, sql::SLOTS, &[]).await?;
    if !first.iter().any(|row| is_ahead(row, row)) {
        return Ok(first.iter().map(|row| registration(row, false)).collect());
    }
    // Slots are not transactional, so a query can see one that is newer than its checkpoint.
    let second = pool.read(OPERATION, sql::SLOTS, &[]).await?;
    Ok(second
        .iter()
        .map(|row| registration(row, first.iter().any(|slot| is_ahead(slot, row))))
        .collect())
}

fn is_ahead(slot: &Row, checkpoint: &Row) -> bool {
    let recorded: Option<i64> = checkpoint.get("confirmed_lsn");
    slot.get::<_, &str>("name") == checkpoint.get::<_, &str>("name")
        && recorded.is_some()
        && slot.get::<_, Option<i64>>("slot_lsn") > recorded
}

fn registration(row: &Row, is_ahead: bool) -> Registration {
    let (name, publication): (String, String) = (row.get("name"), row.get("publication"));
    let slot_lsn: Option<i64> = row.get("slot_lsn");
    let confirmed_lsn = row.get::<_, Option<i64>>("confirmed_lsn").or(slot_lsn).unwrap_or(0);
    let is_complete: bool = row.get("complete");
    let cause = if !is_complete {
        None
    } else if slot_lsn.is_none() {
        Some(format!(
            "slot {name} no longer exists: it was dropped, or lost in a failover, restore or major upgrade"
        ))
    } else if row.get("invalidated") {
        let reason = invalidation(row.get("invalidation_reason"));
        Some(format!("slot {name} was invalidated by the server ({reason})"))
    } else if is_ahead {
        Some(format!("slot {name} was recreated or advanced by another program"))
    } else if row.get("altered") {
        Some(format!("publication {publication} or its table was altered or dropped"))
    } else {
        None
    };
    let (Time(since), lsn) = (row.get("complete_at"), lsn_text(confirmed_lsn));
    let count = |column| row.get::<_, i64>(column).unsigned_abs();
    let mut status = SlotStatus::default();
    status.gap = cause.map(|cause| {
        if confirmed_lsn == 0 {
            // A parked slot's position is lost with the slot.
            return format!("{cause}; messages committed since about {since:.0} may be missing");
        }
        format!("{cause}; messages committed since LSN {lsn} (about {since:.0}) may be missing")
    });
    status.slot = name;
    status.active = row.get("active");
    status.lag_bytes = count("lag_bytes");
    status.lag_ms = count("lag_ms");
    status.retained_bytes = count("retained_bytes");
    let lines = row.get::<_, Option<&str>>("definition").unwrap_or("").lines().skip(1);
    Registration {
        status,
        publication,
        publication_id: row.get("publication_id"),
        owns_publication: row.get("owns_publication"),
        table_id: row.get("table_id"),
        other_tables: lines.filter_map(|line| line.split_once('\t')?.0.parse().ok()).collect(),
        is_complete,
        confirmed_lsn,
    }
}

/// Servers before version 17 give no reason, and on a primary have only one.
fn invalidation(reason: Option<&str>) -> &str {
    match reason.unwrap_or("wal_removed") {
        "wal_removed" => "wal_removed: see max_slot_wal_keep_size",
        "idle_timeout" => "idle_timeout: see idle_replication_slot_timeout",
        other => other,
    }
}

impl Registration {
    pub(in crate::postgres) fn finding(&self, limits: &Limits) -> Finding {
        if self.is_complete {
            return self.status.finding(limits);
        }
        Finding::failure(
            "wal-slot",
            format!("the setup of slot {} has not finished", self.status.slot),
            INIT,
        )
    }
}
