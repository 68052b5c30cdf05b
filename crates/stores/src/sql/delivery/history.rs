//! The statements on outcomes.

use std::time::Duration;

use sendoff_core::store::FailedAttempt;
use sendoff_core::store::delivery::{EndedDelivery, HistoryOf};

use super::read::{integer, names, number, stored_number, text, time};
use super::statement::{Sql, Statement};
use crate::sql::dialect::Dialect;
use crate::sql::value::Fields;

const TABLE: &str = "sendoff_outbox_outcome";
/// The columns that come from the delivery.
const COPIED: &str =
    "sent_at, attempts, subscriber, id, source, topic, `key`, worker, failures, message_seq";

/// An expression for how long outcomes are kept, in microseconds.
pub(super) fn retention() -> String {
    format!(
        "coalesce((SELECT keep_us FROM {TABLE}_retention WHERE one = 1), {})",
        EndedDelivery::KEPT_FOR.as_micros()
    )
}

pub(super) fn set_retention(sql: &Sql, time: Duration) -> String {
    format!(
        "INSERT INTO {TABLE}_retention VALUES (1, {0}) {1} keep_us = {0}",
        sql.micros(time),
        sql.on_conflict("one")
    )
}

/// Records the outcome of the deliveries `d`, and deletes them. The last statement counts them.
pub(super) fn end(
    dialect: Dialect,
    outcome: &str,
    rows: impl Fn(&Sql) -> String,
) -> Vec<Statement> {
    if dialect == Dialect::Postgres {
        return vec![dialect.statement(|sql| {
            format!(
                "WITH ended AS (DELETE FROM {} RETURNING seq, give_up, created_at, claimed_at, started_at, {COPIED}), recorded AS ({}) SELECT FROM ended",
                rows(sql),
                record(sql, outcome, "ended d WHERE true"),
            )
        })];
    }

    vec![
        dialect.statement(|sql| record(sql, outcome, &rows(sql))),
        dialect.statement(|sql| sql.delete(&rows(sql))),
    ]
}

/// The seq of a statement's new outcome, which is its `nth`, counted from 1.
pub(super) fn next_seq(sql: &Sql, nth: &str) -> String {
    match sql.dialect {
        // Logical replication would leave a sequence behind its rows. Writers take turns, so none is needed.
        // The condition is always true. Without it, the planner could read the seqs from any index, and sort them.
        Dialect::Postgres => format!(
            "coalesce((SELECT seq FROM {TABLE} WHERE attempts >= 0 ORDER BY seq DESC LIMIT 1), 0) + {nth}"
        ),
        Dialect::MySql | Dialect::Sqlite => "NULL".to_owned(),
    }
}

fn record(sql: &Sql, outcome: &str, rows: &str) -> String {
    let seq = next_seq(sql, "row_number() OVER (ORDER BY d.seq)");
    let outcome = sql.text(outcome);
    // Any other outcome comes without a call of the handler.
    let started_at = format!(
        "CASE WHEN {outcome} = '{}' THEN d.claimed_at ELSE d.started_at END",
        EndedDelivery::HANDLED
    );

    format!(
        "INSERT INTO {TABLE} (seq, ended_at, outcome, created_at, started_at, {COPIED})
         SELECT {seq}, {}, {outcome}, d.created_at, {started_at}, {COPIED} FROM {rows} AND d.give_up IS NULL AND {} > 0",
        sql.now(),
        retention(),
    )
}

pub(super) fn list(sql: &Sql, of: HistoryOf<'_>, before: i64, rows_max: u32) -> String {
    let (column, value) = match of {
        HistoryOf::Id(id) => ("id", Some(id)),
        HistoryOf::Key(key) => ("key", Some(key)),
        HistoryOf::Topic(topic) => ("topic", Some(topic)),
        HistoryOf::Subscriber(name) => ("subscriber", Some(name)),
        _ => ("seq", None),
    };
    let before = sql.integer(before);
    let rows = match (value.map(|value| sql.text(value)), sql.dialect) {
        (None, _) => format!("f.seq < {before} ORDER BY"),
        // As in `Sql::in_order`.
        (Some(value), Dialect::Postgres) => format!(
            "(f.{column}, f.seq) < ({value}, {before}) AND f.{column} >= {value} ORDER BY f.{column} DESC,"
        ),
        (Some(value), _) => format!("f.{column} = {value} AND f.seq < {before} ORDER BY"),
    };
    format!(
        "SELECT seq, ended_at, outcome, {COPIED} FROM {} WHERE {rows} f.seq DESC LIMIT {}",
        sql.indexed(TABLE, "f", column),
        sql.count(rows_max)
    )
}

pub(super) fn to_ended(mut fields: Fields) -> EndedDelivery {
    let row = &mut fields;
    let mut ended = EndedDelivery::default();
    let invalid = &mut ended.invalid_columns;

    ended.seq = number(row);
    ended.ended_at = or_invalid(time(row), "ended_at", invalid);
    ended.outcome = text(row);
    ended.sent_at = or_invalid(time(row), "sent_at", invalid);
    ended.failed_attempts = or_invalid(stored_number(row), "attempts", invalid);

    ended.subscriber = text(row);
    ended.names = names(row);
    ended.worker = row.lossy_text();
    ended.last_error =
        FailedAttempt::parse_list(&text(row)).into_iter().next().map(|last| last.error);
    ended.message_seq = integer(row);
    ended
}

fn or_invalid<T: Default>(
    value: Option<T>,
    column: &'static str,
    invalid_columns: &mut Vec<&'static str>,
) -> T {
    if value.is_none() {
        invalid_columns.push(column);
    }
    value.unwrap_or_default()
}

/// Returns the first and last seq of the expired ones among the oldest outcomes.
pub(super) fn expired(sql: &Sql, rows_max: u32) -> String {
    format!(
        "SELECT min(seq), max(seq) FROM (SELECT seq, ended_at FROM {TABLE} ORDER BY seq LIMIT {}) o WHERE {}",
        sql.count(rows_max),
        is_expired(sql)
    )
}

/// Deletes what [`expired`] found. It checks the times again, because an empty table starts its seqs anew.
pub(super) fn delete(sql: &Sql, first: i64, last: i64, rows_max: u32) -> String {
    if sql.dialect == Dialect::Postgres {
        // The planner could serve a condition on the seq by reading the whole of any index.
        return format!(
            "DELETE FROM {TABLE} WHERE ctid = ANY (ARRAY(SELECT ctid FROM {TABLE} ORDER BY seq LIMIT {})) AND {}",
            sql.count(rows_max),
            is_expired(sql)
        );
    }
    format!(
        "DELETE FROM {TABLE} WHERE seq BETWEEN {} AND {} AND {}",
        sql.integer(first),
        sql.integer(last),
        is_expired(sql)
    )
}

/// A time in the future, from a clock that was wrong, must not keep the later rows for ever.
fn is_expired(sql: &Sql) -> String {
    format!("abs({} - ended_at) >= {}", sql.now(), retention())
}
