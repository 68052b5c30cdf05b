//! The [`SubscriberAdmin`] of all three databases.

#[cfg(any(feature = "postgres", feature = "mysql"))]
mod overdue;

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::Result;
use sendoff_core::store::delivery::{
    DeliveryState, EndedDelivery, HistoryOf, Period, Snapshot, SubscriberAdmin,
};
use sendoff_core::store::{RetainedMessage, task_name};

use super::read::{self, duration, first_in_line, is_time, number, text, time};
use super::statement::{Param, Sql};
use super::{Deliveries, Purpose, activity, claim, fan_out, history, write_limit};
use crate::sql::dialect::Dialect;
use crate::sql::value::corrupt;

/// How many of a subscriber's oldest deliveries are searched for one that is not held.
const SEARCHED_MAX: u32 = 1_000;
/// A message takes two statements of its own, so it costs as much as this many rows of a fan-out.
const ROWS_PER_REDELIVERY: usize = 10;

#[async_trait]
impl SubscriberAdmin for Deliveries {
    async fn snapshot(&self, count_max: u32) -> Result<Snapshot> {
        let queries = [read::subscribers, workers, activity::recent, groups]
            .map(|text| self.dialect.statement(text));
        let results = self.database.read(Purpose::Inspect, queries.into()).await?;
        let [subscribers, workers, periods, groups] =
            <[_; 4]>::try_from(results).unwrap_or_default();
        let mut all = Snapshot::default();
        all.subscribers = read::to_subscribers(subscribers);
        for mut row in workers {
            all.now = time(&mut row).unwrap_or_default();
            all.workers.extend(row.lossy_text().zip(serde_json::from_str(&text(&mut row)).ok()));
        }
        all.periods.extend(periods.into_iter().filter_map(activity::to_period));

        let groups = Vec::from_iter(
            groups
                .into_iter()
                .map(|mut row| (text(&mut row), DeliveryState::parse(&text(&mut row)))),
        );
        if groups.is_empty() {
            return Ok(all);
        }
        let counts = groups
            .iter()
            .map(|(name, state)| self.dialect.statement(|sql| count(sql, name, *state, count_max)));
        let counts = self.database.read(Purpose::Inspect, counts.collect()).await?;
        for (group, mut row) in groups.into_iter().zip(counts.into_iter().flatten()) {
            let (count, claimed): (u64, u64) = (number(&mut row), number(&mut row));
            if let Some(at) = time(&mut row).filter(|_| group.1 != DeliveryState::Quarantined) {
                all.waiting_since
                    .entry(group.0.clone())
                    .and_modify(|other| *other = at.min(*other))
                    .or_insert(at);
            }
            all.lagging_since.extend(time(&mut row).map(|at| (group.0.clone(), at)));

            // A hung call keeps its claim in the quarantine, and must still raise the alert.
            let is_whole = count >= count_max.into() || group.1 == DeliveryState::Quarantined;
            all.counts.insert(group, if is_whole { count } else { count.saturating_sub(claimed) });
        }
        Ok(all)
    }

    async fn periods(&self, subscriber: &str, length: Duration) -> Result<Vec<Period>> {
        let rows =
            self.query(Purpose::Inspect, |sql| activity::of(sql, subscriber, length)).await?;
        Ok(rows.into_iter().filter_map(activity::to_period).map(|(_, period)| period).collect())
    }

    async fn task_names(&self, seqs: &[i64]) -> Result<BTreeMap<i64, String>> {
        if seqs.is_empty() {
            return Ok(BTreeMap::new());
        }

        let rows = self.query(Purpose::Inspect, |sql| headers_of_tasks(sql, seqs)).await?;
        let names = rows.into_iter().filter_map(|mut row| {
            let seq = number(&mut row);
            Some((seq, task_name::find_in_json(text(&mut row).as_bytes())?))
        });
        Ok(names.collect())
    }

    async fn history(
        &self,
        of: HistoryOf<'_>,
        before: i64,
        rows_max: u32,
    ) -> Result<Vec<EndedDelivery>> {
        let rows =
            self.query(Purpose::Inspect, |sql| history::list(sql, of, before, rows_max)).await?;
        Ok(rows.into_iter().map(history::to_ended).collect())
    }

    async fn history_retention(&self, new: Option<Duration>) -> Result<Duration> {
        let set = new.map(|time| self.dialect.statement(|sql| history::set_retention(sql, time)));
        self.write(Purpose::Durable, Vec::from_iter(set)).await?;
        let mut rows =
            self.query(Purpose::Inspect, |_| format!("SELECT {}", history::retention())).await?;

        rows.first_mut().and_then(duration).ok_or_else(|| {
            corrupt("the retention of outcomes is not a number")
                .advice("set it again with `sendoff subscribers retention`")
        })
    }

    async fn redeliver(
        &self,
        subscriber: &str,
        messages: &[(&RetainedMessage, Option<i64>)],
    ) -> Result<u64> {
        let parts = self.limit.split(messages, |(message, _)| {
            let size = usize::try_from(message.body_bytes).unwrap_or_default();
            size + write_limit::of_copy(0) * ROWS_PER_REDELIVERY
        });

        let mut made = 0;
        for write_limit::Part { items: messages, weight } in parts {
            let pairs = messages
                .iter()
                .flat_map(|(one, line)| fan_out::redeliver(self.dialect, subscriber, one, *line));
            let promote =
                claim::promote_lines(self.dialect, messages.iter().filter_map(|(_, line)| *line));
            let result = self.write(Purpose::Durable, pairs.chain(promote).collect()).await;

            let counts = self.limit.adapt(weight, result)?;
            made += counts.iter().skip(1).step_by(2).sum::<u64>();
        }
        Ok(made)
    }
}

/// Returns the seq and headers of those of the deliveries that may name a task.
fn headers_of_tasks(sql: &Sql, seqs: &[i64]) -> String {
    format!(
        "SELECT d.seq, d.headers FROM {} WHERE d.seq {} AND d.headers LIKE '%{}%'",
        sql.deliveries("d", "seq"),
        sql.is_in(Param::integers(seqs.iter().copied())),
        task_name::HEADER,
    )
}

/// Returns the time, id and running handlers of each live worker. Without workers, one row has the time.
fn workers(sql: &Sql) -> String {
    format!(
        "SELECT {0}, w.id, w.running FROM (SELECT 1) one LEFT JOIN sendoff_outbox_worker w ON abs({0} - w.seen_at) < w.lease_us",
        sql.now()
    )
}

/// Returns each subscriber and state that has a delivery, by skipping through the index.
fn groups(sql: &Sql) -> String {
    let table = sql.deliveries("f", "subscriber");
    if sql.dialect == Dialect::MySql {
        return format!("SELECT subscriber, state FROM {table} GROUP BY state, subscriber");
    }
    let collate = if sql.dialect == Dialect::Postgres { "COLLATE \"C\"" } else { "" };
    let starts =
        DeliveryState::ALL.iter().map(|state| format!("('' {collate}, '{}')", state.as_str()));
    format!(
        "WITH RECURSIVE g (name, state) AS (
             VALUES {} UNION ALL
             SELECT (SELECT f.subscriber FROM {table} WHERE f.state = g.state AND f.subscriber > g.name ORDER BY f.subscriber LIMIT 1), state
               FROM g WHERE name IS NOT NULL)
         SELECT name, state FROM g WHERE name <> ''",
        Vec::from_iter(starts).join(", ")
    )
}

/// Returns the number of deliveries, the number that live workers have claimed, [`Snapshot::waiting_since`] and
/// [`Snapshot::lagging_since`].
fn count(sql: &Sql, subscriber: &str, state: DeliveryState, count_max: u32) -> String {
    let (name, stored) = (sql.text(subscriber), sql.text(state.as_str()));
    let lacks_worker = format!(
        "AND (f.claim IS NULL OR {} IS NULL) AND {}",
        read::live_worker(sql, "f"),
        is_time("coalesce(f.inherited_since, f.sent_at)")
    );
    let [rows, unclaimed] = ["", &lacks_worker].map(|and| {
        sql.in_order("subscriber", &name, "0", &format!("AND f.state = {stored} {and}"))
    });
    format!(
        "SELECT (SELECT count(*) FROM (SELECT 1 AS one FROM {rows} LIMIT {}) c),
                (SELECT count(CASE WHEN d.subscriber = {name} AND d.state = {stored} THEN {} END) FROM {} WHERE d.claim IS NOT NULL),
                (SELECT coalesce(f.inherited_since, f.sent_at) FROM {unclaimed} LIMIT 1),
                (SELECT d.sent_at FROM (SELECT f.sent_at, f.run_at, f.line, f.suspicion, f.failures IS NULL AS is_new FROM {unclaimed} LIMIT {}) d
                  WHERE d.is_new AND d.suspicion = 0 AND coalesce({}, 'waiting') = 'waiting' AND coalesce({}, d.run_at) <= {} LIMIT 1)",
        sql.count(count_max),
        read::live_worker(sql, "d"),
        sql.deliveries("d", "claim"),
        sql.count(if state == DeliveryState::Waiting { SEARCHED_MAX } else { 0 }),
        first_in_line(sql, "state"), first_in_line(sql, "run_at"), sql.now(),
    )
}
