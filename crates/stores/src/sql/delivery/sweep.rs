//! The periodic cleanup of the delivery tables. Only the repair of lines and the expiry of limits take the writers' lock.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::SeqCst;

use sendoff_core::Result;

use super::read::{self, integer, number};
use super::statement::{Param, Sql};
use super::{Deliveries, Purpose, aborts, activity, claim, fan_out, floor, history, limits};
use crate::sql::dialect::Dialect;
use crate::sweep::Sweep;

/// The sweep shares its connection with new messages, so each of its statements must be short.
const PAGE: u32 = 500;
/// How many times its limit a sweep reads in search of marks. A mark stays while its message's target is down.
const MARKS_SEARCHED: u32 = 10;

impl Deliveries {
    pub(crate) async fn sweep(&self, sweep: &mut Sweep, rows_max: u32) -> Result<()> {
        // Outcomes outlast the last subscriber.
        sweep.record("outcomes", self.expire_outcomes(rows_max).await)?;
        sweep.record("results", self.expire_results(rows_max).await)?;
        sweep.record("aborts", self.expire_aborts(rows_max).await)?;
        sweep.record("fanned_out", self.forget_marks(rows_max).await)?;
        if self.dialect == Dialect::Postgres {
            sweep.record("floors", self.expire_floors(rows_max).await)?;
        }
        if !self.has_subscribers.load(SeqCst) {
            return Ok(());
        }
        sweep.record("limits", self.expire_limits(rows_max).await)?;
        sweep.record("lines", self.repair(rows_max).await.map(|()| 0))?;
        let forget = [forget_workers, activity::expire].map(|text| self.dialect.statement(text));
        sweep.record("workers", self.write(Purpose::Chore, forget.into()).await.map(|_| 0))
    }

    /// Frees the lines whose first delivery was deleted or restored by hand.
    async fn repair(&self, rows_max: u32) -> Result<()> {
        let after = self.repaired_to.load(SeqCst);
        let page = self.query(Purpose::Work, |sql| read::stuck(sql, after, rows_max)).await?;
        let rows =
            Vec::from_iter(page.into_iter().map(|mut row| (number(&mut row), integer(&mut row))));
        let next = rows.last().filter(|_| rows.len() >= rows_max as usize);
        self.repaired_to.store(next.map_or(0, |(seq, _)| *seq), SeqCst);

        let lines = BTreeSet::from_iter(rows.iter().filter_map(|(_, line)| *line));
        let mut statements = Vec::from_iter(floor::repair(self.dialect, &lines));
        statements.extend(claim::promote_lines(self.dialect, lines.into_iter()));
        self.write(Purpose::Work, statements).await.map(drop)
    }

    async fn expire_floors(&self, rows_max: u32) -> Result<u64> {
        let mut deleted = 0;
        for _ in 0..rows_max.div_ceil(PAGE) {
            let expire = self.dialect.statement(|sql| floor::expire(sql, PAGE.min(rows_max)));
            match self.write(Purpose::Chore, vec![expire]).await?[0] {
                0 => break,
                count => deleted += count,
            }
        }
        Ok(deleted)
    }

    async fn expire_limits(&self, rows_max: u32) -> Result<u64> {
        let mut deleted = 0;
        for _ in 0..rows_max.div_ceil(PAGE) {
            let rows =
                self.query(Purpose::Work, |sql| limits::expired(sql, PAGE.min(rows_max))).await?;
            if rows.is_empty() {
                break;
            }

            let names =
                Param::Texts(rows.into_iter().map(|mut row| read::text(&mut row)).collect());
            let delete = self.dialect.statement(|sql| limits::delete_expired(sql, names));
            deleted += self.write(Purpose::Work, vec![delete]).await?[0];
        }
        Ok(deleted)
    }

    async fn expire_outcomes(&self, rows_max: u32) -> Result<u64> {
        let (page, mut deleted) = (PAGE.min(rows_max), 0);
        for _ in 0..rows_max.div_ceil(PAGE) {
            let mut range = self.query(Purpose::Work, |sql| history::expired(sql, page)).await?;
            let Some((first, last)) =
                range.first_mut().and_then(|row| integer(row).zip(integer(row)))
            else {
                break;
            };
            let delete = self.dialect.statement(|sql| history::delete(sql, first, last, page));
            deleted += self.write(Purpose::Chore, vec![delete]).await?[0];
        }
        Ok(deleted)
    }

    async fn expire_results(&self, rows_max: u32) -> Result<u64> {
        let mut deleted = 0;
        for _ in 0..rows_max.div_ceil(PAGE) {
            let rows =
                self.query(Purpose::Work, |sql| expired_results(sql, PAGE.min(rows_max))).await?;
            if rows.is_empty() {
                break;
            }

            let seqs = Param::integers(rows.into_iter().map(|mut row| integer(&mut row)));
            let delete = self.dialect.statement(|sql| {
                format!("DELETE FROM sendoff_outbox_result WHERE seq {}", sql.is_in(seqs))
            });
            deleted += self.write(Purpose::Chore, vec![delete]).await?[0];
        }
        Ok(deleted)
    }

    async fn expire_aborts(&self, rows_max: u32) -> Result<u64> {
        let mut deleted = 0;
        for _ in 0..rows_max.div_ceil(PAGE) {
            let rows =
                self.query(Purpose::Work, |sql| expired_aborts(sql, PAGE.min(rows_max))).await?;
            if rows.is_empty() {
                break;
            }

            let ids = Param::Texts(rows.into_iter().map(|mut row| read::text(&mut row)).collect());
            let delete = self.dialect.statement(|sql| {
                format!(
                    "DELETE FROM sendoff_outbox_abort WHERE id {} AND settled_at + 0 BETWEEN 1 AND {}",
                    sql.is_in(ids),
                    horizon(sql)
                )
            });
            deleted += self.write(Purpose::Chore, vec![delete]).await?[0];
        }
        Ok(deleted)
    }

    /// Deletes the marks of messages that have left the outbox.
    async fn forget_marks(&self, rows_max: u32) -> Result<u64> {
        let (page, mut deleted) = (PAGE.min(rows_max), 0);
        for _ in 0..rows_max.div_ceil(PAGE) * MARKS_SEARCHED {
            let (mut after, mut gone) = (self.swept_to.load(SeqCst), Vec::new());
            let rows = self.query(Purpose::Work, |sql| marks(sql, after, page)).await?;
            let is_last = rows.len() < page as usize;
            for mut row in rows {
                after = number(&mut row);
                gone.extend(integer(&mut row).is_none().then_some(after));
            }
            self.swept_to.store(if is_last { 0 } else { after }, SeqCst);
            if !gone.is_empty() {
                deleted += self
                    .write(Purpose::Chore, vec![self.dialect.statement(|sql| unmark(sql, &gone))])
                    .await?[0];
            }
            if is_last || deleted >= rows_max.into() {
                break;
            }
        }
        Ok(deleted)
    }
}

/// The time up to which outcomes have expired.
fn horizon(sql: &Sql) -> String {
    format!("{} - {}", sql.now(), history::retention())
}

/// Returns those of the oldest results that have neither an outcome nor a delivery that will get one.
fn expired_results(sql: &Sql, rows_max: u32) -> String {
    format!(
        "SELECT r.seq FROM (SELECT r.seq, r.id, r.source, r.subscriber, r.sent_at, r.kept_at FROM {} ORDER BY r.kept_at LIMIT {}) r
          WHERE CASE WHEN r.kept_at <= {} THEN coalesce(
                    (SELECT 1 FROM {} WHERE d.seq = r.seq),
                    (SELECT 1 FROM {} AND e.source = r.source AND coalesce(e.subscriber, '') = r.subscriber AND e.sent_at = r.sent_at LIMIT 1),
                    0) END = 0",
        sql.indexed("sendoff_outbox_result", "r", "kept_at"),
        sql.count(rows_max),
        horizon(sql),
        sql.deliveries("d", "seq"),
        sql.outcomes_of("r.id"),
    )
}

fn expired_aborts(sql: &Sql, rows_max: u32) -> String {
    format!(
        "SELECT t.id FROM (SELECT t.id, t.settled_at FROM {} WHERE t.settled_at > 0 ORDER BY t.settled_at LIMIT {}) t
          WHERE t.settled_at <= {}",
        aborts::by_settled_at(sql),
        sql.count(rows_max),
        horizon(sql),
    )
}

/// Returns the seq of each mark, and the same seq again if its message is still in the outbox.
fn marks(sql: &Sql, after: i64, rows_max: u32) -> String {
    format!(
        "SELECT m.seq, (SELECT o.seq FROM {} WHERE o.seq = m.seq) FROM sendoff_outbox_fanned_out m
          WHERE m.seq > {} ORDER BY m.seq LIMIT {}",
        fan_out::outbox(sql),
        sql.integer(after),
        sql.count(rows_max)
    )
}

fn unmark(sql: &Sql, seqs: &[i64]) -> String {
    format!(
        "DELETE FROM sendoff_outbox_fanned_out WHERE seq {}",
        sql.is_in(Param::integers(seqs.iter().copied()))
    )
}

/// Keeps the row without an id, which is the writers' lock on MySQL.
fn forget_workers(sql: &Sql) -> String {
    format!(
        "DELETE FROM sendoff_outbox_worker WHERE id <> '' AND seen_at + lease_us + 60000000 < {}",
        sql.now()
    )
}
