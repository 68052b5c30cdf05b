//! Finds the updates that would wait for another session's row lock.
//!
//! A write must not wait while it holds the lock that all writes share. So it gives up quickly, and is
//! repeated without the locked deliveries. An update also counts as locked if the next delivery of its line
//! is, because that delivery could not be made ready. No line is therefore left without a ready delivery.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use sendoff_core::store::delivery::Update;
use sendoff_core::{ErrorKind, Result};
use tokio::time::Instant;

use super::read::integer;
use super::statement::{Param, Sql, Statement};
use super::{Deliveries, Purpose};
use crate::sql::dialect::Dialect;

/// After a lock is found, every write looks for locks first, for this long.
const CAUTIOUS_FOR: Duration = Duration::from_secs(10);

/// When this store last met a locked delivery.
#[derive(Debug, Default)]
pub(super) struct LastLock(Mutex<Option<Instant>>);

impl LastLock {
    pub(super) fn is_recent(&self) -> bool {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .is_some_and(|at| at.elapsed() < CAUTIOUS_FOR)
    }

    fn set(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }
}

impl Deliveries {
    /// Returns the seqs of the updates that cannot be stored now.
    pub(super) async fn locked(&self, updates: &[Update]) -> Result<BTreeSet<i64>> {
        if self.dialect == Dialect::Sqlite || updates.is_empty() {
            return Ok(BTreeSet::new());
        }
        let mut rows = self.query(Purpose::Work, |sql| locked_rows(sql, updates)).await?;
        let mut locked = BTreeSet::from_iter(rows.iter_mut().filter_map(integer));
        if !locked.is_empty() {
            self.last_lock.set();
        }
        let crashed = updates.iter().filter(|one| one.may_be_running && !locked.contains(&one.seq));
        let crashed = Vec::from_iter(crashed.map(|one| one.seq));
        locked.extend(self.still_running(&crashed).await?);
        Ok(locked)
    }

    /// Returns the deliveries whose inbox row an open transaction has inserted.
    pub(crate) async fn still_running(&self, seqs: &[i64]) -> Result<Vec<i64>> {
        let (mut running, mut groups) = (Vec::new(), vec![seqs]);
        while let Some(seqs) = groups.pop().filter(|seqs| !seqs.is_empty()) {
            match self.query(Purpose::Work, |sql| locked_in_inbox(sql, seqs)).await {
                // MySQL only tells that some row is locked, so the group is halved.
                Err(error) if error.kind() == ErrorKind::Locked => match seqs {
                    [seq] => running.push(*seq),
                    _ => groups.extend(seqs.chunks(seqs.len().div_ceil(2))),
                },
                rows => running.extend(rows?.iter_mut().filter_map(integer)),
            }
        }
        Ok(running)
    }
}

/// Fails at once if one of these rows is locked. Only MySQL needs that, since its shortest lock timeout is a second.
pub(super) fn fail_if_locked(
    dialect: Dialect,
    rows: impl FnOnce(&Sql) -> String,
) -> Option<Statement> {
    (dialect == Dialect::MySql).then(|| {
        dialect.statement(|sql| format!("SELECT count(*) FROM {} FOR UPDATE NOWAIT", rows(sql)))
    })
}

fn locked_rows(sql: &Sql, updates: &[Update]) -> String {
    let seqs = Param::integers(updates.iter().map(|one| one.seq));
    let lines = Param::integers(updates.iter().map(|one| one.line));
    format!(
        "SELECT c.seq FROM (SELECT v.seq, (SELECT d.seq FROM {} WHERE d.seq = v.seq) AS own, (SELECT f.seq FROM {} LIMIT 1) AS successor
                              FROM {} {}) c
          WHERE (c.own IS NOT NULL AND {}) OR (c.successor IS NOT NULL AND {})",
        sql.deliveries("d", "seq"),
        sql.in_order("line", "v.line", "v.seq", ""),
        sql.table([("seq", seqs), ("line", lines)]),
        sql.fence(),
        sql.is_locked("c.own"),
        sql.is_locked("c.successor"),
    )
}

/// PostgreSQL returns the seqs. MySQL fails if there is any.
fn locked_in_inbox(sql: &Sql, seqs: &[i64]) -> String {
    let consumer =
        "CASE WHEN d.give_up IS NULL THEN d.subscriber ELSE concat(d.subscriber, ':', d.seq) END";
    let seq = match sql.dialect {
        Dialect::Postgres => format!("CASE WHEN sendoff_delivery_is_running({consumer}, d.source, d.id) THEN d.seq END"),
        _ => format!(
            "(SELECT nullif(i.handled_at, i.handled_at) FROM sendoff_inbox i FORCE INDEX (PRIMARY)
               WHERE i.consumer = {consumer} AND i.source = d.source AND i.id = d.id FOR UPDATE NOWAIT)"
        ),
    };
    format!(
        "SELECT {seq} FROM {} WHERE d.seq {}",
        sql.deliveries("d", "seq"),
        sql.is_in(Param::integers(seqs.iter().copied()))
    )
}
