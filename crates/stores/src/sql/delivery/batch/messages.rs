//! The queries on batches' messages and deliveries.
//!
//! Each query that reads both tables is one statement, so that a message cannot pass between them.

use std::time::Duration;

use sendoff_core::store::delivery::{
    BATCH_HEADER, BatchAction, BatchCommand, BatchMember, PendingMembers, Unhandled,
};
use sendoff_core::time::Timestamp;

use super::barriers::{has_command, member_value, value_of};
use crate::sql::delivery::fan_out;
use crate::sql::delivery::read::{MAY_BE_MEMBER, integer, number, text, time};
use crate::sql::delivery::statement::{Param, Sql};
use crate::sql::dialect::Dialect;
use crate::sql::value::Fields;

/// The batch that stored headers name. Only PostgreSQL has checked that they are JSON.
fn batch_in(sql: &Sql, headers: &str) -> String {
    let value = match sql.dialect {
        Dialect::Postgres => format!("THEN ({headers})::json ->> '{BATCH_HEADER}'"),
        Dialect::MySql => {
            let json = format!("CONVERT({headers} USING utf8mb4)");
            format!(
                r#"AND json_valid({json}) THEN CAST(json_unquote(json_extract({json}, '$."{BATCH_HEADER}"')) AS BINARY)"#
            )
        }
        Dialect::Sqlite => format!(
            r#"AND json_valid({headers}) THEN CAST({headers} ->> '$."{BATCH_HEADER}"' AS TEXT)"#
        ),
    };
    format!("CASE WHEN {headers} {MAY_BE_MEMBER} {value} END")
}

/// The barrier's id, if the message `o` is a batch's command.
fn command_for() -> String {
    format!(
        "CASE WHEN o.topic IN ('$sendoff.barrier.add', '$sendoff.barrier.nest', '$sendoff.barrier.report') THEN substr(o.`key`, {}) END",
        BatchCommand::KEY_PREFIX.len() + 1
    )
}

pub(super) fn batches(sql: &Sql) -> String {
    format!(
        "SELECT DISTINCT coalesce({}, {}) FROM sendoff_outbox o WHERE o.quarantined_at IS NULL
         UNION SELECT DISTINCT {} FROM sendoff_outbox_delivery d WHERE d.quarantined_at IS NULL",
        command_for(),
        batch_in(sql, fan_out::headers(sql)),
        batch_in(sql, "d.headers"),
    )
}

/// Returns a kind, a child's id or a topic, and a count. The kind `other` includes the members in the outbox.
pub(super) fn pending(sql: &Sql, batch: &str) -> String {
    let batch = sql.text(batch);
    let no = value_of(sql, "b.no", "''", &batch);
    let (id, is_pending) = match sql.dialect {
        Dialect::Postgres => {
            ("sendoff_barrier_name_text(m.name)", "m.resolved_at IS NULL".to_owned())
        }
        Dialect::MySql => (
            "m.name",
            format!("m.name > '' AND m.state = {}", value_of(sql, "b.generation", "''", &batch)),
        ),
        Dialect::Sqlite => {
            ("CAST(m.name AS TEXT)", "m.resolved_at IS NULL AND NOT m.missing".to_owned())
        }
    };
    let kind = |id: &str| {
        format!(
            "CASE WHEN {} = {batch} THEN 'child' WHEN (SELECT 1 FROM {} LIMIT 1) = 1 THEN 'delivered'
                  WHEN {} AND (SELECT 1 FROM {} LIMIT 1) = 1 THEN 'delivered' ELSE 'other' END",
            value_of(sql, "b.parent_id", "''", id),
            sql.in_order("id", id, "0", &format!("AND {} = {batch}", batch_in(sql, "f.headers"))),
            has_command(sql, &batch, &["report"]),
            sql.outcomes_of(id),
        )
    };
    format!(
        "SELECT kind, CASE kind WHEN 'child' THEN id END, count(*) FROM (
             SELECT p.id, {} AS kind
               FROM (SELECT {id} AS id FROM sendoff_barrier_member m WHERE m.barrier = {no} AND {is_pending} {fence}) p {fence}
         ) c GROUP BY 1, 2
         UNION ALL SELECT 'outbox', p.topic, count(DISTINCT p.id)
           FROM (SELECT o.id, o.topic, {no} AS no FROM sendoff_outbox o WHERE {} = {batch} {fence}) p
          WHERE {} AND {} = 'other' GROUP BY p.topic",
        kind("p.id"),
        batch_in(sql, fan_out::headers(sql)),
        member_value(sql, &is_pending, "p.no", "p.id"),
        kind("p.id"),
        fence = sql.fence(),
    )
}

pub(super) fn to_pending(rows: Vec<Fields>) -> PendingMembers {
    let mut pending = PendingMembers::default();
    for mut row in rows {
        let (kind, name, count) = (text(&mut row), text(&mut row), number(&mut row));
        match kind.as_str() {
            "outbox" => {
                pending.in_outbox.insert(name, count);
                continue;
            }
            "child" => pending.children.push(name),
            "delivered" => pending.delivered = count,
            _ => {}
        }
        pending.total += count;
    }
    pending
}

/// The row without a topic has the present time.
pub(super) fn unhandled(sql: &Sql, within: Duration) -> String {
    format!(
        "SELECT g.since, d.topic, d.subscriber, '', g.is_behind, g.is_aside, d.id, d.source, CASE WHEN g.has_header THEN d.headers END
           FROM (SELECT subscriber, topic, headers {MAY_BE_MEMBER} AS has_header,
                        CASE WHEN coalesce(ready_at, claim) IS NULL THEN 1 ELSE 0 END AS is_behind,
                        CASE WHEN claim IS NULL AND (run_at > {now} OR state = 'parked') THEN 1 ELSE 0 END AS is_aside,
                        min(seq) AS seq, min(sent_at) AS since
                   FROM sendoff_outbox_delivery
                  WHERE quarantined_at IS NULL AND run_at < {now} + {} AND attempts < {attempts} GROUP BY 1, 2, 3, 4, 5) g {}
         UNION ALL SELECT g.since, o.topic, NULL, g.barrier, 0, 0, o.id, o.source, CASE WHEN g.has_header THEN {headers} END
           FROM (SELECT o.topic, {headers} {MAY_BE_MEMBER} AS has_header, {} AS barrier, min(o.seq) AS seq, min({}) AS since
                   FROM sendoff_outbox o
                  WHERE o.quarantined_at IS NULL AND o.attempts < {attempts} AND coalesce({}, 0) <= {now} AND {} GROUP BY 1, 2, 3) g {}
         UNION ALL SELECT {now}, NULL, NULL, NULL, 0, 0, NULL, NULL, NULL",
        sql.micros(within),
        sql.join(&sql.deliveries("d", "seq"), "d", "d.seq = g.seq"),
        command_for(),
        sql.time(fan_out::SENT_AT),
        sql.due_time(),
        fan_out::is_unseen(sql),
        sql.join(fan_out::outbox(sql), "o", "o.seq = g.seq"),
        headers = fan_out::headers(sql),
        attempts = BatchMember::ATTEMPTS_MAX,
        now = sql.now(),
    )
}

pub(super) fn to_unhandled(rows: Vec<Fields>) -> (Timestamp, Vec<Unhandled>) {
    let (mut now, mut all) = (Timestamp::default(), Vec::new());
    for mut fields in rows {
        let (mut one, row) = (Unhandled::default(), &mut fields);
        one.since = time(row).unwrap_or_default();
        let Some(topic) = row.lossy_text() else {
            now = one.since;
            continue;
        };
        (one.topic, one.subscriber) = (topic, row.lossy_text());
        one.command_for = row.lossy_text().filter(|id| !id.is_empty());
        (one.is_behind, one.is_set_aside) = (integer(row) == Some(1), integer(row) == Some(1));
        one.id = text(row);
        one.member = BatchMember::of(&text(row), &one.id, &row.maybe_bytes().unwrap_or_default());
        all.push(one);
    }
    (now, all)
}

/// A subquery for the seq of a delivery's message.
pub(super) fn seq_of(sql: &Sql, delivery: i64) -> String {
    format!(
        "(SELECT d.message_seq FROM {} WHERE d.seq = {})",
        sql.deliveries("d", "seq"),
        sql.integer(delivery)
    )
}

/// Returns each key and body. A transaction's rows are close together, so a range of seqs needs no further index.
pub(super) fn nests_near(sql: &Sql, seq: &str) -> String {
    format!(
        "SELECT o.`key`, o.body FROM {} WHERE o.seq BETWEEN {seq} - 1000 AND {seq} + 200 AND o.topic = {} AND o.quarantined_at IS NULL",
        fan_out::outbox(sql),
        sql.text(BatchAction::Nest.topic()),
    )
}

pub(super) fn to_nests(rows: Vec<Fields>) -> Vec<BatchCommand> {
    let parse = |mut row: Fields| {
        BatchCommand::parse(BatchAction::Nest, Some(&text(&mut row)), &row.maybe_bytes()?).ok()
    };
    rows.into_iter().filter_map(parse).collect()
}

/// Returns each age and state.
pub(super) fn give_ups(sql: &Sql, ids: &[String]) -> String {
    format!(
        "SELECT {} - f.sent_at, f.state FROM {} {} WHERE f.give_up IS NOT NULL AND f.quarantined_at IS NULL",
        sql.now(),
        sql.table([("id", Param::Texts(ids.to_vec()))]),
        sql.join(&sql.deliveries("f", "id"), "f", "f.id = v.id"),
    )
}

/// The inbox outlasts the outcomes, but lacks the handlers that had no transaction.
pub(super) fn shared(sql: &Sql, seqs: &[i64]) -> String {
    format!(
        "SELECT d.seq FROM {} WHERE d.seq {} AND coalesce((SELECT 1 FROM {} LIMIT 1),
             (SELECT 1 FROM {} AND e.source = d.source AND e.sent_at = d.sent_at AND e.outcome = 'handled' LIMIT 1),
             (SELECT 1 FROM sendoff_outbox_subscriber s WHERE (SELECT {} FROM sendoff_inbox i
                WHERE i.consumer = s.name AND i.source = d.source AND i.id = d.id) >= d.sent_at LIMIT 1)) = 1",
        sql.deliveries("d", "seq"),
        sql.is_in(Param::integers(seqs.iter().copied())),
        sql.in_order("id", "d.id", "0", "AND f.message_seq = d.message_seq AND f.seq <> d.seq AND f.give_up IS NULL"),
        sql.outcomes_of("d.id"),
        sql.time("i.handled_at"),
    )
}
