//! Finds the deliveries that a row lock may be holding up.
//!
//! Workers skip a locked row. It therefore stays claimed, stays at the front of its queue, or stays
//! first in its line without becoming ready.

use std::collections::BTreeMap;

use sendoff_core::Result;
use sendoff_core::store::delivery::{DeliveryState, DeliveryStore};

use super::{SEARCHED_MAX, groups};
use crate::sql::delivery::dialect::Sql;
use crate::sql::delivery::read::{first_in_line, number, text};
use crate::sql::delivery::{Deliveries, Purpose};

/// A delivery that has been due for less time is left alone, so a healthy store has few to test.
const OVERDUE_MICROS: i64 = 2_000_000;
const CLAIMED_MAX: u32 = 500;
/// How many deliveries are taken from the front of each queue.
const READY_MAX: u32 = 10;
const QUEUES_MAX: usize = 200;

impl Deliveries {
    /// Returns the subscriber and message id of each such delivery, by seq.
    pub(crate) async fn overdue(&self) -> Result<BTreeMap<i64, (String, String)>> {
        let mut queries = vec![self.dialect.statement(claimed)];
        let queues = self.queues().await?.ready;
        for (queue, ..) in queues.iter().filter(|(.., wait)| wait.is_zero()).take(QUEUES_MAX) {
            queries.push(self.dialect.statement(|sql| ready(sql, queue)));
        }
        for mut group in self.query(Purpose::Inspect, groups).await? {
            let (subscriber, state) = (text(&mut group), DeliveryState::parse(&text(&mut group)));
            if state != DeliveryState::Quarantined {
                queries.push(self.dialect.statement(|sql| not_promoted(sql, &subscriber, state)));
            }
        }
        let rows = self.database.read(Purpose::Inspect, queries).await?.into_iter().flatten();
        Ok(rows.map(|mut row| (number(&mut row), (text(&mut row), text(&mut row)))).collect())
    }
}

fn claimed(sql: &Sql) -> String {
    format!(
        "SELECT seq, subscriber, id FROM {} WHERE claim IS NOT NULL AND run_at < {} - {OVERDUE_MICROS}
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

fn not_promoted(sql: &Sql, subscriber: &str, state: DeliveryState) -> String {
    let in_state = format!("AND f.state = {}", sql.text(state.as_str()));
    format!(
        "SELECT d.seq, d.subscriber, d.id
           FROM (SELECT f.seq, f.subscriber, f.id, f.line, f.ready_at, f.claim FROM {} LIMIT {SEARCHED_MAX}) d
          WHERE coalesce(d.ready_at, d.claim) IS NULL AND d.seq = {}",
        sql.in_order("subscriber", &sql.text(subscriber), "0", &in_state),
        first_in_line(sql, "seq"),
    )
}
