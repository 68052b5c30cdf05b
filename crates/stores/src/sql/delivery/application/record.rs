//! How each of the three tables describes a message to its application.
//!
//! A query first finds its rows as `c (part, seq)`, and then joins each to the table of its part.

use sendoff_core::store::delivery::HandlingState;

use crate::sql::delivery::fan_out;
use crate::sql::delivery::read::{aborted_at, of_abort};
use crate::sql::delivery::statement::Sql;
use crate::sql::dialect::Dialect;

pub(super) const OUTBOX: u8 = 1;
pub(super) const DELIVERIES: u8 = 2;
pub(super) const OUTCOMES: u8 = 3;

/// Each column's name and PostgreSQL type.
pub(super) const COLUMNS: [(&str, &str); 17] = [
    ("id", "text"),
    ("source", "text"),
    ("topic", "text"),
    ("`key`", "text"),
    ("subscriber", "text"),
    ("state", "text"),
    ("attempts", "bigint"),
    ("error", "text"),
    ("sent_at", "bigint"),
    ("due_at", "bigint"),
    ("retry_at", "bigint"),
    ("started_at", "bigint"),
    ("ended_at", "bigint"),
    ("cancelled_at", "bigint"),
    ("result", "text"),
    ("headers", "text"),
    ("body", "bytea"),
];

/// A part, and its expression for each column that is not null there.
pub(super) type Record = (u8, Vec<(&'static str, String)>);

/// `table` is empty, or an alias with its dot. The same goes for the next functions.
pub(super) fn outbox_state(sql: &Sql, table: &str) -> String {
    format!(
        "CASE WHEN {table}quarantined_at IS NOT NULL THEN 'quarantined'
                    WHEN {} > {} THEN 'delayed'
                    ELSE 'waiting' END",
        sql.due_time(),
        sql.now()
    )
}

pub(super) fn delivery_state(table: &str) -> String {
    format!(
        "CASE WHEN {table}claim IS NOT NULL THEN 'running' WHEN {table}state = 'parked' THEN 'waiting' ELSE {table}state END"
    )
}

pub(super) fn outcome_state(table: &str) -> String {
    format!("CASE {table}outcome WHEN 'duplicate' THEN 'handled' ELSE {table}outcome END")
}

pub(super) fn outcome_attempts(table: &str) -> String {
    format!(
        "CASE WHEN {table}outcome IN ('handled', 'duplicate') THEN {table}attempts + 1 ELSE {table}attempts END"
    )
}

pub(super) fn outcome_error(sql: &Sql, table: &str) -> String {
    format!(
        "CASE WHEN {table}outcome NOT IN ('handled', 'duplicate') THEN {} END",
        last_error(sql, table)
    )
}

pub(super) fn last_error(sql: &Sql, table: &str) -> String {
    match sql.dialect {
        Dialect::Postgres => format!("{table}failures::json -> 0 ->> 'error'"),
        Dialect::MySql => format!(
            "CAST(json_unquote(json_extract(CONVERT({table}failures USING utf8mb4), '$[0].error')) AS BINARY)"
        ),
        Dialect::Sqlite => format!("json_extract({table}failures, '$[0].error')"),
    }
}

/// Sorts a state that needs more attention first.
pub(super) fn rank(state: &str) -> String {
    let ranks = HandlingState::ALL.iter().enumerate();
    let ranks = Vec::from_iter(ranks.map(|(rank, state)| format!("WHEN '{state}' THEN {rank}")));
    format!("CASE {state} {} END", ranks.join(" "))
}

/// The condition for the outbox's row `o` with this id and source, if it has no deliveries yet.
pub(super) fn is_undelivered(sql: &Sql, id: &str, source: &str) -> String {
    format!(
        "o.seq = {} AND o.id = {id} AND o.source = {source} AND {}",
        outbox_seq(sql.dialect, &format!("id = {id} AND source = {source}")),
        fan_out::is_unseen(sql)
    )
}

pub(super) fn outbox_seq(dialect: Dialect, is_message: &str) -> String {
    let recorded = format!("(SELECT seq FROM sendoff_message_key WHERE {is_message})");
    if dialect != Dialect::MySql {
        return recorded;
    }

    // Without the trigger no key is recorded, and the outbox has an index on the id instead.
    format!(
        "coalesce({recorded},
               IF(EXISTS (SELECT 1 FROM information_schema.statistics
                           WHERE table_schema = database() AND table_name = 'sendoff_outbox' AND column_name = 'id'),
                  (SELECT max(seq) FROM sendoff_outbox WHERE {is_message}), NULL))"
    )
}

/// The `sent_at` that the deliveries of the message `o` get. With the source and id, it identifies the message.
pub(super) fn delivery_time(sql: &Sql) -> String {
    format!(
        "CASE WHEN o.due_at > o.created_at THEN {} ELSE {} END",
        sql.due_time(),
        sql.time("o.created_at")
    )
}

pub(super) fn names(alias: &str) -> Vec<(&'static str, String)> {
    Vec::from(["id", "source", "topic", "`key`"].map(|name| (name, format!("{alias}.{name}"))))
}

/// The times at which the message of a delivery or an outcome was sent and due. `otherwise` is the due time
/// of a message that has no `created_at`.
fn send_times(alias: &str, otherwise: &str) -> [(&'static str, String); 2] {
    [
        ("sent_at", format!("coalesce({alias}.created_at, {alias}.sent_at)")),
        (
            "due_at",
            format!(
                "CASE WHEN {alias}.created_at IS NOT NULL THEN {alias}.sent_at ELSE {otherwise} END"
            ),
        ),
    ]
}

/// `with_bodies` is a condition.
pub(super) fn records(sql: &Sql, with_bodies: &str) -> Vec<Record> {
    let content = |headers: &str, body: &str| {
        [("headers", headers), ("body", body)]
            .map(|(name, value)| (name, format!("CASE WHEN {with_bodies} THEN {value} END")))
    };

    let mut message = names("o");
    message.extend([
        ("state", outbox_state(sql, "o.")),
        ("attempts", "0".to_owned()),
        ("error", "o.last_error".to_owned()),
        ("sent_at", sql.time("o.created_at")),
        ("due_at", format!("CASE WHEN o.due_at > o.created_at THEN {} END", sql.due_time())),
        ("ended_at", sql.time("o.quarantined_at")),
        ("cancelled_at", aborted_at("o", &delivery_time(sql))),
    ]);
    message.extend(content(fan_out::headers(sql), fan_out::body(sql)));

    let mut delivery = names("d");
    delivery.extend(send_times("d", "NULL"));
    delivery.extend([
        ("subscriber", "d.subscriber".to_owned()),
        ("state", delivery_state("d.")),
        ("attempts", "d.attempts".to_owned()),
        ("error", last_error(sql, "d.")),
        ("retry_at", "CASE WHEN d.claim IS NULL AND d.state = 'retrying' THEN d.run_at END".into()),
        ("started_at", "CASE WHEN d.claim IS NULL THEN d.started_at ELSE d.claimed_at END".into()),
        ("ended_at", "d.quarantined_at".to_owned()),
        ("cancelled_at", aborted_at("d", "d.sent_at")),
    ]);
    delivery.extend(content("d.headers", "d.body"));

    let mut outcome = names("e");
    outcome.extend(send_times("e", &of_abort("due_at", "e", "e.sent_at")));
    outcome.extend([
        ("subscriber", "e.subscriber".to_owned()),
        ("state", outcome_state("e.")),
        ("attempts", outcome_attempts("e.")),
        ("error", outcome_error(sql, "e.")),
        ("started_at", "e.started_at".to_owned()),
        ("ended_at", "e.ended_at".to_owned()),
        ("cancelled_at", aborted_at("e", "e.sent_at")),
        ("result", result(sql)),
    ]);

    vec![(OUTBOX, message), (DELIVERIES, delivery), (OUTCOMES, outcome)]
}

fn result(sql: &Sql) -> String {
    format!(
        "(SELECT r.result FROM {} WHERE e.outcome = 'handled' AND r.id = e.id AND r.source = e.source
                    AND r.subscriber = e.subscriber AND r.sent_at = e.sent_at ORDER BY r.kept_at + 0 DESC LIMIT 1)",
        sql.indexed("sendoff_outbox_result", "r", "id")
    )
}

/// The select list for the rows `c` and their [`joins`].
/// On MySQL, text is returned as bytes, because a connection's character set may lack some characters.
pub(super) fn select(records: &[Record]) -> String {
    let columns = COLUMNS.map(|(name, _)| {
        let mut value = "CASE c.part".to_owned();
        for (part, expressions) in records {
            if let Some((_, expression)) = expressions.iter().find(|(other, _)| *other == name) {
                value += &format!("\n           WHEN {part} THEN {expression}");
            }
        }
        format!("{value} END AS {name}")
    });
    columns.join(",\n       ")
}

pub(super) fn joins(sql: &Sql) -> String {
    let tables = [
        (OUTBOX, "sendoff_outbox", "o"),
        (DELIVERIES, "sendoff_outbox_delivery", "d"),
        (OUTCOMES, "sendoff_outbox_outcome", "e"),
    ];
    let joins = tables.map(|(part, table, alias)| {
        let table = sql.indexed(table, alias, "seq");
        sql.left_join(&table, alias, &format!("c.part = {part} AND {alias}.seq = c.seq"))
    });
    joins.join("\n  ")
}
