//! The query for one message's times and results.

use super::record::{self, DELIVERIES, OUTBOX, OUTCOMES, Record};
use crate::sql::delivery::statement::Sql;
use crate::sql::delivery::{fan_out, read};

/// The part for a delayed message that an abort has deleted, until a worker records its outcomes.
const DELETED: u8 = 4;

/// Returns the newest record for the outbox and for each subscriber, in the order of `message_status`.
pub(super) fn query(sql: &Sql, id: &str, source: &str, with_bodies: &str) -> String {
    let is_message = |alias| format!("{alias}.id = {id} AND {alias}.source = {source}");

    let mut records = record::records(sql, with_bodies);
    records.push(deleted());
    let join_deleted = format!("c.part = {DELETED} AND {} AND t.sent_at = c.seq", is_message("t"));

    format!(
        "SELECT {}
FROM (SELECT c.*, row_number() OVER (PARTITION BY c.subscriber ORDER BY c.part, c.seq DESC) AS recency FROM (
    SELECT {OUTBOX} AS part, o.seq, '' AS subscriber, {} AS state FROM {} WHERE {}
    UNION ALL SELECT {DELIVERIES}, d.seq, d.subscriber, {} FROM {} WHERE {} AND d.give_up IS NULL
    UNION ALL SELECT {OUTCOMES}, e.seq, e.subscriber, {} FROM {} WHERE {}
    UNION ALL SELECT {DELETED}, t.sent_at, '', 'skipped' FROM sendoff_outbox_abort t WHERE {} AND {} AND t.settled_at + 0 = 0
) c) c
  {}
  {}
WHERE c.recency = 1
ORDER BY {}, c.subscriber
",
        record::select(&records),
        record::outbox_state(sql, "o."),
        fan_out::outbox(sql),
        record::is_undelivered(sql, id, source),
        record::delivery_state("d."),
        sql.deliveries("d", "id"),
        is_message("d"),
        record::outcome_state("e."),
        sql.indexed("sendoff_outbox_outcome", "e", "id"),
        is_message("e"),
        is_message("t"),
        read::is_newest_and_deleted(sql),
        record::joins(sql),
        sql.left_join("sendoff_outbox_abort AS t", "t", &join_deleted),
        record::rank("c.state"),
    )
}

fn deleted() -> Record {
    let mut columns = record::names("t");
    columns.extend([
        ("state", "'skipped'".to_owned()),
        ("attempts", "0".to_owned()),
        ("sent_at", "t.sent_at".to_owned()),
        ("due_at", "t.due_at".to_owned()),
        ("ended_at", "t.requested_at".to_owned()),
        ("cancelled_at", "t.requested_at".to_owned()),
    ]);
    (DELETED, columns)
}
