//! Finds the deliveries that a row lock may be holding up.
//!
//! Workers skip a locked row. It therefore stays claimed, stays at the front of its queue, or keeps
//! the delivery before it claimed.

use std::collections::BTreeMap;

use sendoff_core::store::delivery::DeliveryStore;
use sendoff_core::{ErrorKind, Result};

use crate::sql::delivery::read::{live_worker, number, text};
use crate::sql::delivery::statement::Sql;
use crate::sql::delivery::{Deliveries, Purpose};
use crate::sql::value::Fields;

/// A delivery that has been due for less time is left alone, so a healthy store has few to test.
const OVERDUE_MICROS: i64 = 2_000_000;
const CLAIMED_MAX: u32 = 500;
/// How many deliveries are taken from the front of each queue.
const READY_MAX: u32 = 10;
const QUEUES_MAX: usize = 200;

impl Deliveries {
    /// Returns the subscriber and message id of each such delivery, by seq.
    pub(crate) async fn overdue(&self) -> Result<BTreeMap<i64, (String, String)>> {
        let mut queries =
            vec![self.dialect.statement(claimed), self.dialect.statement(behind_claimed)];
        let queues = self.queues().await?.ready;
        for (queue, ..) in queues.iter().filter(|(.., wait)| wait.is_zero()).take(QUEUES_MAX) {
            queries.push(self.dialect.statement(|sql| ready(sql, queue)));
        }
        Ok(by_seq(self.database.read(Purpose::Inspect, queries).await?.into_iter().flatten()))
    }

    /// The same for the claims of dead workers that an open transaction keeps from being taken over.
    pub(crate) async fn abandoned(&self) -> Result<BTreeMap<i64, (String, String)>> {
        let mut orphans = by_seq(self.query(Purpose::Inspect, orphaned).await?.into_iter());
        let running = match self.still_running(&Vec::from_iter(orphans.keys().copied())).await {
            Err(error) if matches!(error.kind(), ErrorKind::Denied | ErrorKind::ReadOnly) => {
                Vec::new()
            }
            running => running?,
        };
        orphans.retain(|seq, _| running.contains(seq));
        Ok(orphans)
    }
}

fn by_seq(rows: impl Iterator<Item = Fields>) -> BTreeMap<i64, (String, String)> {
    rows.map(|mut row| (number(&mut row), (text(&mut row), text(&mut row)))).collect()
}

fn orphaned(sql: &Sql) -> String {
    format!(
        "SELECT seq, subscriber, id FROM {} WHERE claim IS NOT NULL AND {} IS NULL LIMIT {CLAIMED_MAX}",
        sql.deliveries("d", "claim"),
        live_worker(sql, "d"),
    )
}

fn claimed(sql: &Sql) -> String {
    format!(
        "SELECT seq, subscriber, id, line FROM {} WHERE claim IS NOT NULL AND run_at < {} - {OVERDUE_MICROS}
          ORDER BY run_at LIMIT {CLAIMED_MAX}",
        sql.deliveries("d", "claim"),
        sql.now(),
    )
}

fn ready(sql: &Sql, queue: &str) -> String {
    format!(
        "SELECT seq, subscriber, id FROM {} WHERE queue = {} AND ready_at < {} - {OVERDUE_MICROS}
          ORDER BY ready_at, seq LIMIT {READY_MAX}",
        sql.deliveries("d", "ready"),
        sql.text(queue),
        sql.now(),
    )
}

fn behind_claimed(sql: &Sql) -> String {
    format!(
        "SELECT d.seq, d.subscriber, d.id FROM (SELECT (SELECT f.seq FROM {} LIMIT 1) AS seq FROM ({}) c {}) n {}",
        sql.in_order("line", "c.line", "c.seq", ""),
        claimed(sql),
        sql.fence(),
        sql.join(&sql.deliveries("d", "seq"), "d", "d.seq = n.seq"),
    )
}
