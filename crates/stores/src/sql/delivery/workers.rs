//! What workers record about themselves: their subscribers, their leases and their reports.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use sendoff_core::Result;
use sendoff_core::store::delivery::{Running, Subscribers, WorkerReport};
use serde::{Deserialize, Serialize};

use super::read::integer;
#[cfg(feature = "postgres")]
use super::read::text;
use super::statement::{Param, Sql, Statement};
use super::{Deliveries, Purpose, activity, locked};
use crate::sql::dialect::Dialect;

const REWOUND_AT_ONCE: usize = 500;

/// A subscriber's entry in the column `running` of a worker's row.
#[derive(Serialize, Deserialize)]
struct ReportEntry {
    #[serde(flatten)]
    running: Running,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_pooled: bool,
}

pub(super) fn register(dialect: Dialect, all: &Subscribers, keep: Duration) -> Vec<Statement> {
    if all.topics.is_empty() {
        return Vec::new();
    }
    let pairs = all
        .topics
        .iter()
        .flat_map(|(name, topics)| topics.iter().map(|topic| (name.as_str(), topic.as_str())));
    let pairs = BTreeSet::from_iter(pairs);
    let rows = |sql: &Sql| {
        let names = sql.is_in(Param::texts(all.topics.keys().map(String::as_str)));
        format!("sendoff_outbox_subscriber WHERE name {names}")
    };
    let table = |sql: &Sql| {
        let (names, topics): (Vec<_>, Vec<_>) = pairs.iter().copied().unzip();
        sql.table([("name", Param::texts(names)), ("topic", Param::texts(topics))])
    };

    let forget = |sql: &Sql| {
        let stale =
            format!("{} AND abs({} - seen_at) >= {}", rows(sql), sql.now(), sql.micros(keep));
        if pairs.is_empty() {
            return format!("DELETE FROM {stale}");
        }

        // A topic that is recorded again keeps the time at which it was added.
        format!(
            "DELETE FROM {stale} AND (name, topic) NOT IN (SELECT v.name, v.topic FROM {})",
            table(sql)
        )
    };
    let record = |sql: &Sql| {
        format!(
            "INSERT INTO sendoff_outbox_subscriber (name, topic, seen_at, added_at)
             SELECT v.name, v.topic, {now}, {now} FROM {} WHERE true {} seen_at = {now}",
            table(sql),
            sql.on_conflict("name, topic"),
            now = sql.now(),
        )
    };
    let (check, record) = (
        locked::fail_if_locked(dialect, rows),
        (!pairs.is_empty()).then(|| dialect.statement(record)),
    );
    [check, Some(dialect.statement(forget)), record].into_iter().flatten().collect()
}

impl Deliveries {
    /// The usual renewal is one statement on the worker's own row, so that no other worker can delay it.
    pub(super) async fn renew_lease(
        &self,
        worker: &str,
        lease: Duration,
        report: &WorkerReport,
    ) -> Result<()> {
        let is_pooled = self.database.is_behind_pooler();
        let entries = report
            .running
            .iter()
            .map(|(name, running)| (name, ReportEntry { running: running.clone(), is_pooled }));
        let running = serde_json::json!(BTreeMap::from_iter(entries)).to_string();

        let set = |sql: &Sql| {
            format!(
                "seen_at = {}, lease_us = {}, running = {}",
                sql.now(),
                sql.micros(lease),
                sql.text(running.as_str())
            )
        };
        let renew = self.dialect.statement(|sql| {
            format!(
                "UPDATE sendoff_outbox_worker SET {} WHERE id = {} AND NOT ({})",
                set(sql),
                sql.text(worker),
                is_in_future(sql)
            )
        });
        if self.write(Purpose::Lease, vec![renew]).await?[0] > 0 {
            return Ok(());
        }
        // Either the worker is new, or the clock was set back.
        let in_future =
            |sql: &Sql| format!("FROM sendoff_outbox_worker WHERE {}", is_in_future(sql));
        if !self
            .query(Purpose::Work, |sql| format!("SELECT 1 {}", in_future(sql)))
            .await?
            .is_empty()
        {
            self.rewind().await?;

            // The leases are deleted last, so that the next heartbeat continues an interrupted rewind.
            let forget = self.dialect.statement(|sql| format!("DELETE {}", in_future(sql)));
            self.write(Purpose::Work, vec![forget]).await?;
        }
        let insert = self.dialect.statement(|sql| {
            format!(
                "INSERT INTO sendoff_outbox_worker (id, seen_at, lease_us, running, version) VALUES ({}, {}, {}, {}, {}) {} {}",
                sql.text(worker), sql.now(), sql.micros(lease), sql.text(running.as_str()), sql.text(env!("CARGO_PKG_VERSION")), sql.on_conflict("id"), set(sql),
            )
        });
        self.write(Purpose::Lease, vec![insert]).await.map(drop)
    }

    /// After the clock was set back, makes the deliveries due again that were due before.
    async fn rewind(&self) -> Result<()> {
        let mut after = 0;
        loop {
            let mut page = self.query(Purpose::Work, |sql| due_in_future(sql, after)).await?;
            let seqs = Vec::from_iter(page.iter_mut().filter_map(integer));
            let Some(last) = seqs.last() else { return Ok(()) };
            after = *last;

            self.write(Purpose::Work, vec![self.dialect.statement(|sql| make_due(sql, seqs))])
                .await?;
        }
    }

    /// The subscribers of pooled workers whose leases have expired, each with whether a live worker runs it too.
    #[cfg(feature = "postgres")]
    pub(crate) async fn of_expired_pooled_workers(&self) -> Result<BTreeMap<String, bool>> {
        // A worker that stops sets its lease to zero.
        let unstopped = |sql: &Sql| {
            format!(
                "SELECT CASE WHEN abs({} - seen_at) < lease_us THEN 'live' END, running FROM sendoff_outbox_worker WHERE lease_us > 0",
                sql.now()
            )
        };

        let mut live = BTreeSet::new();
        let mut expired = Vec::new();
        for mut row in self.query(Purpose::Inspect, unstopped).await? {
            let is_live = text(&mut row) == "live";
            let report: BTreeMap<String, ReportEntry> =
                serde_json::from_str(&text(&mut row)).unwrap_or_default();

            for (subscriber, entry) in report {
                if is_live {
                    live.insert(subscriber);
                } else if entry.is_pooled {
                    expired.push(subscriber);
                }
            }
        }
        Ok(expired.iter().map(|name| (name.clone(), live.contains(name))).collect())
    }

    /// All workers add to the same rows. A lock on one of those costs some statistics, but no worker its lease.
    pub(super) async fn add_attempts(&self, report: &WorkerReport) {
        let add = activity::add(self.dialect, &report.attempts);
        if let Err(error) = self.write(Purpose::Chore, add).await {
            tracing::warn!(%error, "failed to record the handlers' statistics");
        }
    }
}

fn is_in_future(sql: &Sql) -> String {
    format!("seen_at > {} + 1000000", sql.now())
}

/// A retry keeps its backoff.
fn needs_rewind(sql: &Sql) -> String {
    format!("coalesce(d.state, '') <> 'retrying' AND d.run_at > {}", sql.now())
}

fn due_in_future(sql: &Sql, after: i64) -> String {
    format!(
        "SELECT d.seq FROM {} WHERE d.seq > {} AND {} ORDER BY d.seq LIMIT {REWOUND_AT_ONCE}",
        sql.deliveries("d", "seq"),
        sql.integer(after),
        needs_rewind(sql),
    )
}

fn make_due(sql: &Sql, seqs: Vec<i64>) -> String {
    format!(
        "UPDATE {} SET run_at = {now}, ready_at = CASE WHEN ready_at IS NOT NULL THEN {now} END WHERE d.seq {} AND {}",
        sql.deliveries("d", "seq"),
        sql.is_in(Param::integers(seqs)),
        needs_rewind(sql),
        now = sql.now(),
    )
}
