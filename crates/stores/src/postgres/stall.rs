//! Collects the input for stall detection, in one transaction with a short lock timeout.

use std::time::Duration;

use sendoff_core::Result;
use sendoff_core::store::{LockHolder, ProgressCheck, Stall, StallCause, clean_error};
use tokio_postgres::Row;
use tokio_postgres::error::SqlState;

use super::admin::count;
use super::pool::{Checkout, Pool};
use super::schema_name::SchemaName;
use super::sql;
use super::store::PostgresStore;

const OPERATION: &str = "checking the outbox";
const LOCK_WAIT: Duration = Duration::from_millis(500);

/// The tables that sending and relaying use. The outbox comes first.
const TABLES: [&str; 12] = [
    "outbox",
    "lane",
    "relay",
    "tally",
    "total",
    "pause",
    "retention",
    "schema_version",
    "message_key",
    "kept",
    "kept_rest",
    "resent",
];

/// The tables that workers write. The deliveries come first.
pub(super) fn delivery_tables(schema: &SchemaName) -> Vec<String> {
    let tables = ["delivery", "subscriber", "worker", "fanned_out", "outcome", "activity", "limit"];
    tables.iter().map(|table| format!("{}.outbox_{table}", schema.quoted())).collect()
}

/// A check in progress, on Sendoff's outbox or an external table.
pub(super) struct Inspection<'a> {
    pub(super) checkout: Checkout<'a>,
    pub(super) check: ProgressCheck,
    /// Quoted names, the table of messages first.
    pub(super) tables: Vec<String>,
    /// The `xmax` of the first due rows.
    pub(super) lockers: Vec<String>,
}

impl<'a> Inspection<'a> {
    pub(super) async fn begin(pool: &'a Pool) -> Result<Self> {
        let checkout = pool.checkout(OPERATION).await?;
        let begin = format!("{}; {}", checkout.begin_within(LOCK_WAIT), sql::STALL_SETTINGS);
        checkout.client().batch_execute(&begin).await.map_err(|error| checkout.failed(error))?;
        Ok(Self {
            checkout,
            check: ProgressCheck::default(),
            tables: Vec::new(),
            lockers: Vec::new(),
        })
    }

    /// Checks row-level security for `commands`, and whether the database is writable.
    pub(super) async fn check_access(
        &mut self,
        commands: &[&str],
    ) -> Result<(), tokio_postgres::Error> {
        let rows =
            self.checkout.query_unprepared(sql::STALL_ACCESS, &[&self.tables, &commands]).await?;
        self.record(&rows);
        Ok(())
    }

    /// Keeps the first fault and the first hint.
    fn record(&mut self, rows: &[Row]) {
        for row in rows {
            let slot = if row.get(1) { &mut self.check.fault } else { &mut self.check.hint };
            slot.get_or_insert_with(|| stall(row));
        }
    }

    /// Looks for locks and ends the transaction. `read` is the outcome of the earlier statements.
    pub(super) async fn finish(
        self,
        read: Result<(), tokio_postgres::Error>,
    ) -> Result<ProgressCheck> {
        let Self { checkout, mut check, tables, lockers } = self;
        let failed = |error| checkout.failed(error);
        let is_blocked = match read {
            Ok(()) => false,
            Err(error) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) => true,
            Err(_) if check.fault.is_some() => return Ok(check),
            Err(error) => return Err(failed(error)),
        };
        if is_blocked {
            let restart =
                format!("{}; {}; {}", sql::ROLLBACK, checkout.begin(), sql::STALL_SETTINGS);
            checkout.client().batch_execute(&restart).await.map_err(failed)?;
        }
        // Relays take the lease lock all the time, so its holder matters only once the leases have expired.
        let [_, lease_lock] = sql::advisory_locks(checkout.schema());
        let lacks_relay = check.hint.as_ref().is_some_and(|hint| hint.cause == StallCause::NoRelay);
        let lease_lock = lacks_relay.then_some(lease_lock);
        let rows =
            checkout.query_unprepared(sql::STALL_LOCKS, &[&tables, &lockers, &lease_lock]).await;
        let found = rows.map_err(failed)?.first().map(|row| (lock(row), row.get::<_, bool>(1)));
        checkout.client().batch_execute(sql::COMMIT).await.map_err(failed)?;
        // A read-only server may be a former primary, so connect again next time.
        if check.hint.as_ref().is_none_or(|hint| hint.cause != StallCause::ReadOnly) {
            checkout.keep();
        }
        match found {
            _ if is_blocked => {
                let unnamed =
                    || Stall::new(StallCause::Locked, "another session has locked the table");
                check.fault.insert(found.map_or_else(unnamed, |(lock, _)| lock)).blocks_reads =
                    true;
                check.has_due = Some(true);
            }
            Some((lock, true)) if lock.blocks_reads || check.fault.is_none() => {
                check.fault = Some(lock)
            }
            Some((lock, _)) => check.hint = Some(lock),
            None => {}
        }
        Ok(check)
    }
}

fn stall(row: &Row) -> Stall {
    let cause = StallCause::ALL.iter().find(|cause| cause.as_str() == row.get::<_, &str>(0));
    let mut stall =
        Stall::new(cause.copied().unwrap_or(StallCause::Store), clean_error(row.get(2)));
    if let Some(advice) = row.get(3) {
        stall.advice = advice;
    }
    stall
}

pub(super) fn lock(row: &Row) -> Stall {
    let mut holder = LockHolder::default();
    holder.pid = row.get::<_, Option<i32>>(4).and_then(|pid| u32::try_from(pid).ok());
    holder.transaction = row.get(5);
    let mut stall = stall(row);
    (stall.blocker, stall.blocks_reads) = (Some(holder), row.get(6));
    stall
}

impl PostgresStore {
    /// `has_leases` is false for row-lock relays, which leave no trace in the store.
    pub(super) async fn inspect(&self, has_leases: bool) -> Result<ProgressCheck> {
        let inspect = async {
            let mut inspection = Inspection::begin(&self.checks).await?;
            let schema = self.connector.schema().quoted();
            inspection.tables = TABLES.iter().map(|table| format!("{schema}.{table}")).collect();
            let read = read(&mut inspection, has_leases).await;
            inspection.tables.extend(delivery_tables(self.connector.schema()));
            inspection.finish(read).await
        };
        self.checks.bounded(OPERATION, inspect).await
    }
}

async fn read(
    inspection: &mut Inspection<'_>,
    has_leases: bool,
) -> Result<(), tokio_postgres::Error> {
    inspection.check_access(&["r", "w", "d"]).await?;
    let advance = sql::sequence::advance(&sql::sequence::OUTBOX, inspection.checkout.schema());
    let rows = inspection.checkout.query_unprepared(sql::STALL_SCHEMA, &[&advance]).await?;
    inspection.record(&rows);
    let rows = inspection.checkout.query_unprepared(sql::STALL_PROGRESS, &[]).await?;
    let Some(row) = rows.first() else { return Ok(()) };
    inspection.lockers = row.get(1);
    let check = &mut inspection.check;
    check.oldest_due = row.get::<_, Option<i64>>(0).map(|_| Duration::from_micros(count(row, 0)));
    check.has_due = Some(check.oldest_due.is_some());
    check.position = row.get(7);
    check.published = Some(count(row, 3));
    let hint = || crate::stall::hint(row.get(4) || !has_leases, row.get(2), row.get(5));
    check.hint = match check.hint.take() {
        // A trigger or publication may well be harmless.
        Some(guess) if guess.cause == StallCause::Store => hint().or(Some(guess)),
        found => found.or_else(hint),
    };
    crate::stall::record_last_publish(check, row.get(6));
    Ok(())
}
