//! The statements that an application runs in its own transaction: those of an abort, and the one that keeps a result.

use super::{record, topics};
use crate::sql::delivery::fan_out;
use crate::sql::delivery::statement::Sql;
use crate::sql::dialect::Dialect;

/// Returns a row for each unfinished message with this id and source. No column is null, which keeps clients simple.
///
/// It is no part of the insert, because InnoDB would then lock the rows that it reads until the caller commits.
pub(super) fn find_abortable(sql: &Sql, id: &str, source: &str) -> String {
    let is_taken = topics::is_taken(sql, "replace(s.name, '.', '') = s.name");

    // Before the first worker has started, as in a test, nothing shows yet that the message is for a subscriber.
    let published: &[&str] = match sql.dialect {
        Dialect::Postgres => &["total WHERE published > 0", "tally WHERE published > 0"],
        Dialect::MySql => &["tally WHERE published > 0"],
        Dialect::Sqlite => &["total WHERE published > 0"],
    };
    let traces = ["outbox_subscriber", "relay"].iter().chain(published);
    let is_unused =
        Vec::from_iter(traces.map(|rows| format!("NOT EXISTS (SELECT 1 FROM sendoff_{rows})")));
    let is_unused = is_unused.join(" AND ");

    format!(
        "SELECT m.sent_at, max(m.created_at) AS created_at, max(m.message_seq) AS message_seq, max(m.topic) AS topic, max(m.`key`) AS `key` FROM (
    SELECT {} AS sent_at, {} AS created_at, o.seq AS message_seq, o.topic, coalesce(o.`key`, '') AS `key`
      FROM {} WHERE {} AND {}
       AND ({is_taken}
            OR {is_unused})
    UNION ALL SELECT d.sent_at, 0, 0, '', '' FROM {} WHERE d.id = {id} AND d.source = {source} AND d.give_up IS NULL
) m GROUP BY m.sent_at
",
        record::delivery_time(sql),
        sql.time("o.created_at"),
        fan_out::outbox(sql),
        record::is_undelivered(sql, id, source),
        topics::IS_ORDINARY,
        sql.deliveries("d", "id"),
    )
}

/// `found` is a subquery with a row of [`find_abortable`]. `is_deleted` is 1 if a delayed message was cancelled since.
pub(super) fn insert_abort(
    sql: &Sql,
    id: &str,
    source: &str,
    found: &str,
    is_deleted: &str,
) -> String {
    let keep_earlier = match sql.dialect {
        Dialect::MySql => "ON DUPLICATE KEY UPDATE requested_at = requested_at",
        Dialect::Postgres | Dialect::Sqlite => "ON CONFLICT DO NOTHING",
    };
    let if_deleted = format!("CASE WHEN m.message_seq > 0 AND {is_deleted} = 1 THEN");

    format!(
        "INSERT INTO sendoff_outbox_abort (id, source, sent_at, due_at, is_deleted, requested_at, message_seq, topic, `key`)
SELECT {id}, {source}, {if_deleted} m.created_at ELSE m.sent_at END,
       {if_deleted} m.sent_at END, {if_deleted} 1 ELSE 0 END,
       {}, m.message_seq, m.topic, nullif(m.`key`, '')
  FROM {found} m WHERE true
{keep_earlier}
",
        sql.now(),
    )
}

/// Keeps a result if the delivery still has this claim. It replaces a row whose seq was used before a restore.
pub(super) fn keep_result(sql: &Sql, seq: &str, claim: &str, result: &str) -> String {
    const COLUMNS: [&str; 6] = ["id", "source", "subscriber", "sent_at", "kept_at", "result"];
    let row = format!(
        "INTO sendoff_outbox_result (seq, {})
SELECT d.seq, d.id, d.source, d.subscriber, d.sent_at, {}, {result}
  FROM {} WHERE d.seq = {seq} AND abs(d.claim) = {claim} AND d.give_up IS NULL",
        COLUMNS.join(", "),
        sql.now(),
        sql.deliveries("d", "seq"),
    );

    if sql.dialect != Dialect::Postgres {
        return format!("REPLACE {row}\n");
    }
    let assignments = COLUMNS.map(|column| format!("{column} = excluded.{column}"));
    format!("INSERT {row}\n{} {}\n", sql.on_conflict("seq"), assignments.join(", "))
}
