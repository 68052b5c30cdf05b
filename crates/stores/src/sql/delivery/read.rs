//! The queries on subscribers and deliveries, and their results.

use std::time::Duration;

use sendoff_core::store::delivery::{
    DeliveryFilter, DeliveryRow, DeliveryState, GiveUp, MessageNames, Subscribers,
};
use sendoff_core::time::Timestamp;

use super::statement::{Param, Sql};
use super::{floor, row};
use crate::sql::dialect::Dialect;
use crate::sql::value::Fields;

pub(super) fn integer(fields: &mut Fields) -> Option<i64> {
    row::number(fields.value())
}

/// A key, or a number that the statement has counted. Neither can be invalid.
/// Read any other stored number with [`stored_number`].
pub(super) fn number<T: TryFrom<i64> + Default>(row: &mut Fields) -> T {
    stored_number(row).unwrap_or_default()
}

/// `None` if the value has the wrong type or range. The caller must report it as unknown.
pub(super) fn stored_number<T: TryFrom<i64>>(row: &mut Fields) -> Option<T> {
    row::number(row.value())
}

/// A number of microseconds. A negative one is no time.
pub(super) fn duration(row: &mut Fields) -> Option<Duration> {
    integer(row).map(|micros| Duration::from_micros(micros.try_into().unwrap_or(0)))
}

/// Whether an expression is a time from 1970 on. An invalid one would hide the others in a search for the oldest.
pub(super) fn is_time(expression: &str) -> String {
    // A planner would take a plain range to exclude nearly every row.
    let latest = Timestamp::MAX.as_microsecond();
    format!("CASE WHEN {expression} BETWEEN 0 AND {latest} THEN 1 ELSE 0 END <> 0")
}

pub(super) fn text(row: &mut Fields) -> String {
    row.lossy_text().unwrap_or_default()
}

pub(super) fn time(row: &mut Fields) -> Option<Timestamp> {
    Timestamp::from_microsecond(integer(row)?).ok()
}

pub(super) fn names(row: &mut Fields) -> MessageNames {
    let mut names = MessageNames::default();
    (names.id, names.source, names.topic, names.key) =
        (text(row), text(row), text(row), row.lossy_text());
    names
}

/// Whether the outbox may have copies that 0.1.3 stored. Their conversion deletes that release's
/// items. On PostgreSQL, a relay may not read items.
pub(crate) const fn has_copies(dialect: Dialect) -> &'static str {
    match dialect {
        Dialect::Postgres => "sendoff_outbox_has_unconverted_copies()",
        Dialect::MySql | Dialect::Sqlite => {
            "EXISTS (SELECT 1 FROM sendoff_item
              WHERE tenant = '$sendoff.subscribers' AND expires_at IS NULL AND value LIKE '%}')"
        }
    }
}

/// Returns names, topics and times, and an empty name if there are copies.
pub(super) fn subscribers(sql: &Sql) -> String {
    format!(
        "SELECT name, topic, added_at FROM sendoff_outbox_subscriber
         UNION ALL SELECT '', '', NULL FROM (SELECT 1) one WHERE {} ORDER BY 1, 2",
        has_copies(sql.dialect)
    )
}

pub(super) fn to_subscribers(rows: Vec<Fields>) -> Subscribers {
    let mut all = Subscribers::default();
    for mut row in rows {
        match text(&mut row).as_str() {
            "" => all.has_copies = true,
            name => all.add_since(name, &text(&mut row), time(&mut row).unwrap_or_default()),
        }
    }
    all
}

/// A rough test to write after stored headers. Headers may be invalid JSON, so only Rust parses them.
pub(super) const MAY_BE_MEMBER: &str = "LIKE '%sendoff-batch%'";

/// The worker that has claimed the delivery with this alias, if its lease is running.
pub(super) fn live_worker(sql: &Sql, delivery: &str) -> String {
    format!(
        "(SELECT w.id FROM sendoff_outbox_worker w WHERE w.id = {delivery}.worker AND abs({} - w.seen_at) < w.lease_us)",
        sql.now()
    )
}

/// 1 if the subscriber's inbox has the message of the delivery with this alias, and otherwise null.
pub(super) fn in_inbox(delivery: &str) -> String {
    format!(
        "(SELECT 1 FROM sendoff_inbox i WHERE i.consumer = {delivery}.subscriber AND i.source = {delivery}.source AND i.id = {delivery}.id)"
    )
}

/// When the message with this alias and time was aborted, if it was.
pub(super) fn aborted_at(alias: &str, sent_at: &str) -> String {
    of_abort("requested_at", alias, sent_at)
}

/// A column of the request to abort the message with this alias and time.
pub(super) fn of_abort(column: &str, alias: &str, sent_at: &str) -> String {
    format!(
        "(SELECT a.{column} FROM sendoff_outbox_abort a WHERE a.id = {alias}.id AND a.source = {alias}.source AND a.sent_at = {sent_at})"
    )
}

/// Whether the request `t` has deleted a delayed message, and no later message with its id has an outcome.
/// A message's state is that of its last outcome, so an older message must not get one after that.
pub(super) fn is_newest_and_deleted(sql: &Sql) -> String {
    format!(
        "t.is_deleted = 1 AND (SELECT 1 FROM {} AND e.source = t.source AND e.sent_at > t.sent_at LIMIT 1) IS NULL",
        sql.outcomes_of("t.id")
    )
}

/// Null unless the message of the delivery `d` was aborted. Its give-up delivery runs regardless.
pub(super) fn is_aborted() -> String {
    format!("CASE WHEN d.give_up IS NULL THEN {} END", aborted_at("d", "d.sent_at"))
}

pub(super) fn claimed(sql: &Sql, claim: i64) -> String {
    // The inbox's record is another message's if it is older than this one, or if a delivery ended with it.
    let is_repeat = format!(
        "{at} + CASE WHEN d.queue = d.subscriber THEN 0 ELSE {clock_error} END < d.sent_at
         OR (SELECT 1 FROM {} AND e.source = d.source AND coalesce(e.subscriber, '') = d.subscriber
             AND e.outcome = 'handled' AND e.ended_at >= {at} LIMIT 1) = 1",
        sql.outcomes_of("d.id"),
        at = sql.time("i.handled_at"),
        clock_error = DeliveryRow::CLOCK_ERROR.as_micros(),
    );
    let is_repeat = format!(
        "(SELECT CASE WHEN {is_repeat} THEN 1 ELSE 0 END FROM sendoff_inbox i
           WHERE i.consumer = d.subscriber AND i.source = d.source AND i.id = d.id)"
    );
    let behind = format!("(SELECT 1 FROM {} LIMIT 1)", sql.in_order("line", "d.line", "d.seq", ""));

    let columns = row::select(&[
        ("headers", "d.headers"),
        ("body", "d.body"),
        ("worker", "d.worker"),
        ("behind", &behind),
        ("is_aborted", &is_aborted()),
        ("is_repeat", &is_repeat),
        ("now", sql.now()),
    ]);
    format!(
        "SELECT {columns} FROM {} WHERE d.claim = {}",
        sql.deliveries("d", "claim"),
        sql.integer(claim),
    )
}

pub(super) fn own_or_orphaned(sql: &Sql, worker: &str) -> String {
    let (live, table, worker) =
        (live_worker(sql, "d"), sql.deliveries("d", "claim"), sql.text(worker));
    // Any value shows that the inbox has the message. Only the worker of a timed-out claim needs to know.
    let is_repeat = format!("CASE WHEN d.claim < 0 THEN {} - 1 END", in_inbox("d"));
    let columns =
        row::select(&[("worker", &live), ("is_aborted", &is_aborted()), ("is_repeat", &is_repeat)]);
    format!(
        "SELECT {columns} FROM {table} WHERE d.claim IS NOT NULL AND coalesce({live}, {worker}) = {worker}"
    )
}

pub(super) fn list(sql: &Sql, filter: &DeliveryFilter) -> String {
    let (after, state) =
        (sql.integer(filter.after), filter.state.map(|state| sql.text(state.as_str())));
    let mut and = state
        .as_ref()
        .map(|state| format!("AND coalesce(f.state, '') = {state}"))
        .unwrap_or_default();
    if !filter.seqs.is_empty() {
        and += &format!(" AND f.seq {}", sql.is_in(Param::integers(filter.seqs.iter().copied())));
    }
    if filter.is_claimed {
        and += " AND f.claim IS NOT NULL";
    }
    let key = filter.key.as_deref().map(|key| sql.text(key));
    and.extend(key.iter().map(|key| format!(" AND coalesce(f.key, '') = {key}")));
    let names = filter.subscriber.as_ref().map(|name| {
        [name.clone(), format!("{name}{}", GiveUp::SUFFIX)].map(|name| sql.text(name.as_str()))
    });
    and.extend(
        names
            .iter()
            .map(|names| format!(" AND coalesce(f.subscriber, '') IN ({})", names.join(", "))),
    );
    let limit = sql.count(filter.rows_max);
    let page = match (&filter.id, key, names, state) {
        (Some(id), ..) => sql.in_order("id", &sql.text(id.as_str()), &after, &and),
        // The sums keep the planner from reading the whole backlog in seq order.
        _ if filter.is_claimed => format!(
            "{} WHERE f.seq + 0 > {after} {and} ORDER BY f.seq + 0",
            sql.deliveries("f", "claim")
        ),
        (_, Some(key), ..) if filter.seqs.is_empty() => sql.in_order("key", &key, &after, &and),
        (.., Some(names), state) if filter.seqs.is_empty() => {
            of_subscriber(sql, &names, state, &after, &limit)
        }
        (.., Some(state)) if filter.seqs.is_empty() => sql.in_order("state", &state, &after, &and),
        _ => format!("{} WHERE f.seq > {after} {and} ORDER BY f.seq", sql.deliveries("f", "seq")),
    };
    format!(
        "SELECT {} FROM (SELECT f.seq FROM {page} LIMIT {limit}) p {}",
        listed_columns(sql, filter),
        sql.join(&sql.deliveries("d", "seq"), "d", "d.seq = p.seq"),
    )
}

fn listed_columns(sql: &Sql, filter: &DeliveryFilter) -> String {
    let mut columns = vec![("worker", live_worker(sql, "d")), ("now", sql.now().to_owned())];

    if filter.content_bytes > 0 {
        let bytes = sql.count(filter.content_bytes.min(1 << 30)) + sql.int();
        columns.push(("headers", format!("substr(d.headers, 1, {bytes})")));
        columns.push(("body", format!("substr(d.body, 1, {bytes})")));
        columns.push(("error_detail", "d.error_detail".to_owned()));
    }

    if filter.behind_max > 0 || filter.state.is_none_or(|state| state == DeliveryState::Waiting) {
        columns.push(("head_seq", first_in_line(sql, "seq")));
        columns.push(("head_id", first_in_line(sql, "id")));
        columns.push(("head_state", first_in_line(sql, "state")));
    }

    row::select(&Vec::from_iter(columns.iter().map(|(name, expression)| (*name, &**expression))))
}

/// Merges the first deliveries of each name and state.
fn of_subscriber(
    sql: &Sql,
    names: &[String],
    state: Option<String>,
    after: &str,
    limit: &str,
) -> String {
    let all = || DeliveryState::ALL.iter().map(|state| format!("'{}'", state.as_str())).collect();
    let mut parts = Vec::new();
    for state in state.map_or_else(all, |state| vec![state]) {
        for name in names {
            let rows = sql.in_order("subscriber", name, after, &format!("AND f.state = {state}"));
            parts.push(format!("SELECT seq FROM (SELECT f.seq FROM {rows} LIMIT {limit}) s"));
        }
    }
    format!("({}) f ORDER BY f.seq", parts.join(" UNION ALL "))
}

/// Returns each delivery's seq, and its line if it should be ready and is not.
pub(super) fn stuck(sql: &Sql, after: i64, rows_max: u32) -> String {
    format!(
        "SELECT d.seq, CASE WHEN coalesce(d.ready_at, d.claim, d.quarantined_at) IS NULL AND d.seq <= coalesce({}, d.seq) THEN d.line END
           FROM {} WHERE d.seq > {} ORDER BY d.seq LIMIT {}",
        first_in_line(sql, "seq"), sql.deliveries("d", "seq"), sql.integer(after), sql.count(rows_max)
    )
}

pub(super) fn first_in_line(sql: &Sql, column: &str) -> String {
    format!("(SELECT f.{column} FROM {} LIMIT 1)", floor::whole_line(sql, "d.line"))
}

/// Written so that the index of states cannot serve it.
pub(super) const IS_WAITING: &str = "AND coalesce(f.state, '') = 'waiting'";

pub(super) fn behind(sql: &Sql, row: &DeliveryRow, count_max: u32) -> String {
    let behind = sql.in_order("line", &sql.integer(row.line), &sql.integer(row.seq), IS_WAITING);
    format!("SELECT count(*) FROM (SELECT 1 AS one FROM {behind} LIMIT {}) c", sql.count(count_max))
}
