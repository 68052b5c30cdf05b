//! The [`AbortStore`] of all three databases.

use async_trait::async_trait;
use sendoff_core::Result;
use sendoff_core::store::delivery::{Abort, AbortStore, DeliveryRow, EndedDelivery};

use super::read::{in_inbox, integer, names, time};
use super::statement::{Param, Sql};
use super::{Deliveries, Purpose, fan_out, history, read, row};
use crate::sql::dialect::Dialect;
use crate::sql::value::Fields;

#[async_trait]
impl AbortStore for Deliveries {
    async fn pending_aborts(&self, after_id: &str, rows_max: u32) -> Result<Vec<Abort>> {
        let rows = self.query(Purpose::Work, |sql| pending(sql, after_id, rows_max)).await?;
        Ok(rows.into_iter().map(to_abort).collect())
    }

    async fn aborted_deliveries(&self, ids: &[&str]) -> Result<Vec<DeliveryRow>> {
        if ids.is_empty() {
            return Ok(Vec::new());
        }

        let mut rows =
            row::in_seq_order(self.query(Purpose::Work, |sql| unclaimed(sql, ids)).await?);
        rows.dedup_by_key(|row| row.seq);
        Ok(rows)
    }

    async fn settle_aborts(&self, aborts: &[(&Abort, Vec<&str>)]) -> Result<()> {
        let mut statements = Vec::new();
        for (abort, subscribers) in aborts {
            for subscriber in subscribers {
                statements.push(self.dialect.statement(|sql| record_skip(sql, abort, subscriber)));
            }

            statements.push(self.dialect.statement(|sql| {
                let is_pending = is_pending(sql, abort);
                format!(
                    "UPDATE sendoff_outbox_abort AS d SET settled_at = {} WHERE {is_pending}",
                    sql.now()
                )
            }));
        }
        self.write(Purpose::Work, statements).await.map(drop)
    }
}

/// Returns a row if any request is pending.
pub(super) fn first_pending(sql: &Sql) -> String {
    format!(
        "SELECT 1 FROM {} WHERE t.settled_at = 0 ORDER BY t.settled_at, t.id LIMIT 1",
        by_settled_at(sql)
    )
}

pub(super) fn by_settled_at(sql: &Sql) -> String {
    sql.indexed("sendoff_outbox_abort", "t", "settled_at")
}

/// One statement, so that a message cannot pass between the outbox and the deliveries.
fn pending(sql: &Sql, after_id: &str, rows_max: u32) -> String {
    let is_delivery = "AND f.source = t.source AND f.sent_at = t.sent_at AND f.give_up IS NULL";

    // On MySQL, a repeated abort locks the row until its caller commits. Settling that row would hold up the others.
    let is_locked = if sql.dialect == Dialect::MySql {
        ", CASE WHEN (SELECT 1 FROM sendoff_outbox_abort l FORCE INDEX (PRIMARY)
                       WHERE l.id = t.id AND l.source = t.source AND l.sent_at = t.sent_at FOR UPDATE SKIP LOCKED) IS NULL THEN 1 END"
    } else {
        ""
    };

    format!(
        "SELECT t.id, t.source, t.topic, t.`key`, t.sent_at, CASE WHEN {} THEN 1 END,
                coalesce((SELECT 1 FROM {} LIMIT 1),
                         (SELECT 1 FROM {} WHERE o.seq = t.message_seq AND o.id = t.id AND {}){is_locked})
           FROM {} WHERE t.settled_at = 0 AND t.id > {} ORDER BY t.settled_at, t.id LIMIT {}",
        read::is_newest_and_deleted(sql),
        sql.in_order("id", "t.id", "0", is_delivery),
        fan_out::outbox(sql),
        fan_out::is_unseen(sql),
        by_settled_at(sql),
        sql.text(after_id),
        sql.count(rows_max),
    )
}

fn to_abort(mut row: Fields) -> Abort {
    let mut abort = Abort::default();
    abort.names = names(&mut row);
    abort.sent_at = time(&mut row).unwrap_or_default();
    abort.is_deleted = integer(&mut row) == Some(1);
    abort.is_over = integer(&mut row).is_none();
    abort
}

fn unclaimed(sql: &Sql, ids: &[&str]) -> String {
    let is_aborted = read::is_aborted();
    // Any value shows that the inbox has the message.
    let is_repeat = format!("{} - 1", in_inbox("d"));

    format!(
        "SELECT {} FROM {} {} WHERE d.claim IS NULL AND {is_aborted} IS NOT NULL",
        row::select(&[("is_aborted", &is_aborted), ("is_repeat", &is_repeat), ("now", sql.now())]),
        sql.table([("id", Param::texts(ids.iter().copied()))]),
        sql.join(&sql.deliveries("d", "id"), "d", "d.id = v.id"),
    )
}

/// Whether the row `d` is this request, and is still pending. Only the primary key can serve it.
fn is_pending(sql: &Sql, abort: &Abort) -> String {
    format!(
        "d.id = {} AND d.source = {} AND d.sent_at = {} AND d.settled_at + 0 = 0",
        sql.text(abort.names.id.as_str()),
        sql.text(abort.names.source.as_str()),
        sql.integer(abort.sent_at.as_microsecond()),
    )
}

fn record_skip(sql: &Sql, abort: &Abort, subscriber: &str) -> String {
    format!(
        "INSERT INTO sendoff_outbox_outcome (seq, ended_at, outcome, subscriber, attempts, sent_at, id, source, topic, `key`, message_seq)
         SELECT {}, {}, '{}', {}, 0, sent_at, id, source, topic, `key`, message_seq
           FROM sendoff_outbox_abort d WHERE {} AND {} > 0",
        history::next_seq(sql, "1"),
        sql.now(),
        EndedDelivery::SKIPPED,
        sql.text(subscriber),
        is_pending(sql, abort),
        history::retention(),
    )
}
