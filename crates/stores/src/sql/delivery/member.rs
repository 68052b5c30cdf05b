//! The [`MemberStore`] of all three databases, and what reports read about batches.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::Result;
use sendoff_core::store::delivery::{
    BatchCommand, BatchMember, MemberResult, MemberStore, UndeliveredMember,
};
use sendoff_core::time::Timestamp;

use super::read::{MAY_BE_MEMBER, duration, integer, number, text, time};
use super::statement::{Param, Sql};
use super::{Deliveries, Purpose, fan_out};
use crate::sql::dialect::Dialect;
use crate::sql::value::Fields;

#[async_trait]
impl MemberStore for Deliveries {
    async fn members(&self, seqs: &[i64]) -> Result<Vec<UndeliveredMember>> {
        let mut members = Vec::new();
        for seqs in seqs.chunks(BatchCommand::MEMBERS_MAX) {
            members.extend(
                self.query(Purpose::Inspect, |sql| undelivered(sql, seqs))
                    .await?
                    .into_iter()
                    .filter_map(to_undelivered),
            );
        }
        Ok(members)
    }

    async fn quarantined_seqs(&self, after: i64, rows_max: usize) -> Result<Vec<i64>> {
        let quarantined = match self.dialect {
            Dialect::Postgres => "WHERE quarantined_at IS NOT NULL",
            Dialect::MySql => "FORCE INDEX (queue) WHERE state = 'quarantined' AND place = 0",
            Dialect::Sqlite => {
                "INDEXED BY sendoff_outbox_quarantine WHERE quarantined_at IS NOT NULL"
            }
        };
        let page = |sql: &Sql| {
            format!(
                "SELECT seq FROM sendoff_outbox {quarantined} AND seq > {} ORDER BY seq LIMIT {}",
                sql.integer(after),
                sql.count(rows_max)
            )
        };
        Ok(self.query(Purpose::Work, page).await?.iter_mut().filter_map(integer).collect())
    }

    async fn fail(&self, members: &[(BatchMember, String)]) -> Result<()> {
        let failed = members.iter().map(|(member, error)| (member, Some(error.clone())));
        self.report_undelivered(failed.collect()).await
    }

    async fn keep_result(&self, result: &MemberResult) -> Result<()> {
        let keep = self.dialect.statement(|sql| {
            let row = format!(
                "INTO sendoff_barrier_result VALUES ({})",
                result.columns().map(|text| sql.text(text)).join(", ")
            );
            match sql.dialect {
                Dialect::Postgres => format!("INSERT {row} ON CONFLICT DO NOTHING"),
                Dialect::MySql | Dialect::Sqlite => format!("REPLACE {row}"),
            }
        });
        self.write(Purpose::Work, vec![keep]).await.map(drop)
    }

    async fn backlog(&self, within: Duration) -> Result<BTreeMap<String, Timestamp>> {
        let rows = self.query(Purpose::Inspect, |sql| backlog(sql, within)).await?;
        Ok(rows
            .into_iter()
            .map(|mut row| (text(&mut row), time(&mut row).unwrap_or_default()))
            .collect())
    }
}

#[cfg(any(feature = "mysql", feature = "sqlite"))]
impl Deliveries {
    /// The results of a report's members, and those of them that no later report will need.
    pub(crate) async fn results(
        &self,
        report: &BatchCommand,
    ) -> Result<(BTreeMap<String, String>, Vec<String>)> {
        let (mut results, mut done) = (BTreeMap::new(), Vec::new());
        for members in report.members.chunks(BatchCommand::MEMBERS_MAX) {
            let read = |sql: &Sql| {
                format!(
                    "SELECT r.name, r.result, (SELECT 1 FROM {} LIMIT 1) FROM sendoff_barrier_result r
                      WHERE r.barrier = {} AND r.name {} ORDER BY r.name, r.subscriber",
                    sql.in_order("id", "r.name", "0", "AND f.give_up IS NULL"),
                    sql.text(report.batch.as_str()),
                    sql.is_in(Param::Texts(members.to_vec())),
                )
            };
            for mut row in self.query(Purpose::Work, read).await? {
                let name = text(&mut row);
                results.entry(name.clone()).or_insert(text(&mut row));
                done.extend(integer(&mut row).is_none().then_some(name));
            }
        }
        Ok((results, done))
    }

    /// Those of a report's members that are also the ids of its barrier's children.
    pub(crate) async fn children(&self, report: &BatchCommand) -> Result<Vec<String>> {
        if report.members.is_empty() {
            return Ok(Vec::new());
        }
        let read = |sql: &Sql| {
            format!(
                "SELECT id FROM sendoff_barrier WHERE tenant = '' AND id {} AND parent_id = {} AND expires_at + 0 > {} {}",
                sql.is_in(Param::Texts(report.members.clone())),
                sql.text(report.batch.as_str()),
                sql.now(),
                if sql.dialect == Dialect::Sqlite { "AND NOT gone" } else { "" },
            )
        };
        Ok(self.query(Purpose::Work, read).await?.iter_mut().map(text).collect())
    }

    pub(crate) async fn forget_results(&self, batch: &str, members: Vec<String>) -> Result<()> {
        if members.is_empty() {
            return Ok(());
        }
        let delete = self.dialect.statement(|sql| {
            // A scan would wait for other handlers' results.
            let from = match sql.dialect {
                Dialect::MySql => "r FROM sendoff_barrier_result r FORCE INDEX (PRIMARY)",
                _ => "FROM sendoff_barrier_result",
            };
            format!(
                "DELETE {from} WHERE barrier = {} AND name {}",
                sql.text(batch),
                sql.is_in(Param::Texts(members))
            )
        });
        self.write(Purpose::Work, vec![delete]).await.map(drop)
    }
}

fn undelivered(sql: &Sql, seqs: &[i64]) -> String {
    format!(
        "SELECT o.seq, o.source, o.id, {headers}, {} - {now}, {now} - {}, o.quarantine_reason, o.last_error
           FROM {} WHERE o.seq {} AND {headers} {MAY_BE_MEMBER} AND {}",
        sql.due_time(),
        sql.time("o.quarantined_at"),
        fan_out::outbox(sql),
        sql.is_in(Param::integers(seqs.iter().copied())),
        fan_out::is_unseen(sql),
        headers = fan_out::headers(sql),
        now = sql.now(),
    )
}

fn to_undelivered(mut row: Fields) -> Option<UndeliveredMember> {
    let mut one = UndeliveredMember::default();
    one.seq = number(&mut row);
    one.member = BatchMember::of(&text(&mut row), &text(&mut row), &row.maybe_bytes()?)?;
    one.due_in = duration(&mut row).unwrap_or_default();
    one.is_delayed = !one.due_in.is_zero();
    one.quarantined_for = duration(&mut row);
    (one.reason, one.error) = (text(&mut row), row.lossy_text());
    Some(one)
}

/// One statement, so that a message cannot pass between the two tables.
fn backlog(sql: &Sql, within: Duration) -> String {
    format!(
        "SELECT '', coalesce(min(sent_at), {now}) FROM sendoff_outbox_delivery
          WHERE coalesce(ready_at, claim) IS NOT NULL AND run_at < {now} + {} AND attempts < {attempts} AND headers NOT {MAY_BE_MEMBER}
         UNION ALL SELECT o.topic, min({}) FROM sendoff_outbox o
          WHERE o.quarantined_at IS NULL AND o.attempts < {attempts} AND coalesce({}, 0) <= {now}
            AND {} NOT {MAY_BE_MEMBER} AND {} GROUP BY o.topic",
        sql.micros(within),
        sql.time(fan_out::SENT_AT),
        sql.due_time(),
        fan_out::headers(sql),
        fan_out::is_unseen(sql),
        attempts = BatchMember::ATTEMPTS_MAX,
        now = sql.now(),
    )
}
