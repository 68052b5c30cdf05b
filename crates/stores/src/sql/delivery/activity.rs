//! The statements on subscribers' attempts by period.

use std::collections::BTreeMap;
use std::time::Duration;

use sendoff_core::store::delivery::{Attempts, Period, Snapshot};

use super::read::{stored_number, text, time};
use super::statement::{Param, Sql, Statement};
use crate::sql::dialect::Dialect;
use crate::sql::time::micros;
use crate::sql::value::Fields;

const SELECT: &str = "SELECT subscriber, start_at, handled, failed, busy_us, streak, failing_since FROM sendoff_outbox_activity";

/// Adds each subscriber's attempts to its current period of each length, in at most one statement.
pub(super) fn add(dialect: Dialect, attempts: &BTreeMap<String, Attempts>) -> Vec<Statement> {
    if attempts.is_empty() {
        return Vec::new();
    }
    vec![dialect.statement(|sql| upsert(sql, attempts))]
}

/// Every worker writes the rows in the same order, so that two reports cannot deadlock.
fn upsert(sql: &Sql, attempts: &BTreeMap<String, Attempts>) -> String {
    let rows = Vec::from_iter(attempts.iter().flat_map(|(subscriber, attempts)| {
        Period::LENGTHS.map(|length| (subscriber.as_str(), length, attempts))
    }));
    let count = |count: u64| i64::try_from(count).unwrap_or(i64::MAX);
    let report = sql.table([
        ("name", Param::texts(rows.iter().map(|(subscriber, ..)| *subscriber))),
        ("period", Param::integers(rows.iter().map(|(_, length, _)| micros(*length)))),
        ("new_handled", Param::integers(rows.iter().map(|(.., new)| count(new.handled)))),
        ("new_failed", Param::integers(rows.iter().map(|(.., new)| count(new.failed)))),
        ("new_busy_us", Param::integers(rows.iter().map(|(.., new)| micros(new.busy)))),
    ]);

    let now = sql.now();
    let old = "sendoff_outbox_activity";
    let new = if sql.dialect == Dialect::MySql { "v.new_" } else { "excluded." };
    format!(
        "INSERT INTO {old} (length_us, start_at, subscriber, handled, failed, busy_us, streak, failing_since)
         SELECT v.period, {now} - {now} % v.period, v.name, v.new_handled, v.new_failed, v.new_busy_us,
                CASE WHEN v.new_handled = 0 THEN v.new_failed ELSE 0 END, CASE WHEN v.new_handled = 0 THEN {now} END
           FROM {report} WHERE true {}
         handled = {old}.handled + {new}handled, failed = {old}.failed + {new}failed, busy_us = {old}.busy_us + {new}busy_us,
         streak = CASE WHEN {new}handled = 0 THEN {old}.streak + {new}failed ELSE 0 END,
         failing_since = CASE WHEN {new}handled = 0 THEN coalesce({old}.failing_since, {now}) END",
        sql.on_conflict("length_us, start_at, subscriber"),
    )
}

pub(super) fn expire(sql: &Sql) -> String {
    format!(
        "DELETE FROM sendoff_outbox_activity WHERE start_at + length_us * {} < {}",
        Period::KEPT,
        sql.now()
    )
}

/// Reads each subscriber's totals and recent periods, for [`Snapshot::periods`].
pub(super) fn recent(sql: &Sql) -> String {
    let [total, short, recent] =
        [Period::TOTAL, Period::SHORT, Snapshot::RECENT].map(|time| time.as_micros());
    format!(
        "{SELECT} WHERE length_us = {total} UNION ALL {SELECT} WHERE length_us = {short} AND start_at BETWEEN {now} - {recent} AND {now}",
        now = sql.now()
    )
}

pub(super) fn of(sql: &Sql, subscriber: &str, length: Duration) -> String {
    format!(
        "{SELECT} WHERE length_us = {} AND subscriber = {} ORDER BY start_at",
        sql.count(length.as_micros()),
        sql.text(subscriber)
    )
}

/// `None` if the row has no valid start, and so belongs to no period.
pub(super) fn to_period(mut fields: Fields) -> Option<(String, Period)> {
    let row = &mut fields;
    let name = text(row);
    let mut period = Period::default();
    period.start = time(row)?;

    let handled = stored_number(row);
    let failed = stored_number(row);
    let busy = stored_number(row).map(Duration::from_micros);
    period.attempts.is_incomplete = handled.is_none() || failed.is_none() || busy.is_none();
    period.attempts.handled = handled.unwrap_or_default();
    period.attempts.failed = failed.unwrap_or_default();
    period.attempts.busy = busy.unwrap_or_default();

    // An invalid streak must not hide a lasting failure, so its upper bound takes its place.
    period.failures_in_a_row = stored_number(row).unwrap_or(period.attempts.failed);
    period.failing_since = time(row);
    Some((name, period))
}
