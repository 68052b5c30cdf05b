//! The [`DeliveryStore`] of all three databases. Each only supplies a [`Database`].

mod activity;
mod admin;
mod dialect;
mod fan_out;
mod history;
mod location;
mod member;
mod read;
mod report;
mod write;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::SeqCst};
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::store::delivery::{
    Change, Claims, DeliveryCount, DeliveryFilter, DeliveryRow, DeliveryState, DeliveryStore,
    Exchange, LocationQuery, Original, Queues, Subscribers, Update, WorkerReport,
};
use sendoff_core::{ErrorKind, Result};

#[cfg(any(feature = "postgres", feature = "sqlite"))]
pub(crate) use dialect::Param;
pub(crate) use dialect::{Dialect, Statement};

use self::dialect::Sql;
use self::fan_out::Planned;
use super::value::Fields;
use crate::sweep::Sweep;

/// About how many deliveries one transaction makes. Workers wait for it.
const FAN_OUT_ROWS: usize = 500;

pub(crate) const READING: &str = "reading deliveries";
pub(crate) const WRITING: &str = "changing deliveries";

/// What a call is for, which selects its connection and timeout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Its writes need not wait for the disk.
    Work,
    Durable,
    /// It may be slow, or run on a standby.
    Inspect,
}

#[async_trait]
pub(crate) trait Database: fmt::Debug + Send + Sync + 'static {
    async fn read(&self, purpose: Purpose, queries: Vec<Statement>) -> Result<Vec<Vec<Fields>>>;

    /// Sends one transaction whole, which first takes the lock that all such writes share. Returns
    /// how many rows each statement matched.
    async fn write(&self, purpose: Purpose, statements: Vec<Statement>) -> Result<Vec<u64>>;

    /// Writes, and reads after the commit, since a frozen worker would not take a large result.
    /// The last `claims` statements claim. If they match nothing, it may return no results.
    async fn claim(
        &self,
        statements: Vec<Statement>,
        claims: usize,
        queries: Vec<Statement>,
    ) -> Result<(Vec<u64>, Vec<Vec<Fields>>)> {
        let counts = self.write(Purpose::Work, statements).await?;
        if counts.iter().rev().take(claims).all(|count| *count == 0) {
            return Ok((counts, Vec::new()));
        }
        Ok((counts, self.read(Purpose::Work, queries).await?))
    }
}

#[derive(Debug)]
pub(crate) struct Deliveries {
    database: Box<dyn Database>,
    dialect: Dialect,
    /// Set by a fetch that sees a subscriber, so that other relays need no query of their own.
    pub(crate) has_subscribers: Arc<AtomicBool>,
    /// Fetches do not see the subscribers of 0.1.3, whose workers refuse to start beside a relay.
    has_checked: AtomicBool,
    swept_to: AtomicI64,
    repaired_to: AtomicI64,
}

impl Deliveries {
    pub(crate) fn new(
        dialect: Dialect,
        database: impl Database,
        has_subscribers: Arc<AtomicBool>,
    ) -> Arc<Self> {
        let database = Box::new(database);
        Arc::new(Self {
            database,
            dialect,
            has_subscribers,
            has_checked: false.into(),
            swept_to: 0.into(),
            repaired_to: 0.into(),
        })
    }

    /// See [`sendoff_core::store::OutboxStore::subscribed`].
    pub(crate) fn if_subscribed(self: &Arc<Self>) -> Option<Arc<dyn DeliveryStore>> {
        (!self.has_checked.load(SeqCst) || self.has_subscribers.load(SeqCst))
            .then(|| Arc::clone(self) as _)
    }

    pub(crate) async fn sweep(&self, sweep: &mut Sweep, rows_max: u32) -> Result<()> {
        if !self.has_subscribers.load(SeqCst) {
            return Ok(());
        }
        sweep.record("lines", self.repair(rows_max).await.map(|()| 0))?;
        sweep.record("outcomes", self.expire_outcomes(rows_max).await)?;
        sweep.record("fanned_out", self.forget(rows_max).await)
    }

    /// Frees the lines whose first delivery was deleted by hand.
    async fn repair(&self, rows_max: u32) -> Result<()> {
        let after = self.repaired_to.load(SeqCst);
        let page = self.query(Purpose::Work, |sql| read::stuck(sql, after, rows_max)).await?;
        let rows = Vec::from_iter(
            page.into_iter().map(|mut row| (read::number(&mut row), read::integer(&mut row))),
        );
        let next = rows.last().filter(|_| rows.len() >= rows_max as usize);
        self.repaired_to.store(next.map_or(0, |(seq, _)| *seq), SeqCst);
        let promote = write::promote_lines(self.dialect, rows.iter().filter_map(|(_, line)| *line));
        self.write(Purpose::Work, Vec::from_iter(promote)).await.map(drop)
    }

    /// Forgets dead workers, old periods, and that messages which have left the outbox were fanned out.
    async fn forget(&self, rows_max: u32) -> Result<u64> {
        let (mut gone, mut after) = (Vec::new(), self.swept_to.load(SeqCst));
        // Several pages, because some messages stay for as long as their target is down.
        for _ in 0..10 {
            let page =
                self.query(Purpose::Work, |sql| fan_out::marks(sql, after, rows_max)).await?;
            let is_last = page.len() < rows_max as usize;
            for mut row in page {
                after = read::number(&mut row);
                gone.extend(read::integer(&mut row).is_none().then_some(after));
            }
            self.swept_to.store(if is_last { 0 } else { after }, SeqCst);
            if is_last || gone.len() >= rows_max as usize {
                break;
            }
        }
        let unmark =
            gone.chunks(1_000).map(|seqs| self.dialect.statement(|sql| fan_out::unmark(sql, seqs)));
        self.write(
            Purpose::Work,
            unmark
                .chain(
                    [fan_out::forget_workers, activity::expire]
                        .map(|text| self.dialect.statement(text)),
                )
                .collect(),
        )
        .await?;
        Ok(gone.len() as u64)
    }

    async fn query(
        &self,
        purpose: Purpose,
        text: impl FnOnce(&Sql) -> String,
    ) -> Result<Vec<Fields>> {
        Ok(self
            .database
            .read(purpose, vec![self.dialect.statement(text)])
            .await?
            .pop()
            .unwrap_or_default())
    }

    /// Commands may read a standby. Relays and workers, which have seen the subscribers, must not.
    async fn query_anywhere(&self, text: fn(&Sql) -> String) -> Result<Vec<Fields>> {
        match self.query(Purpose::Work, text).await {
            Err(error)
                if error.kind() == ErrorKind::ReadOnly && !self.has_subscribers.load(SeqCst) =>
            {
                self.query(Purpose::Inspect, text).await
            }
            result => result,
        }
    }

    async fn write(&self, purpose: Purpose, statements: Vec<Statement>) -> Result<Vec<u64>> {
        if statements.is_empty() {
            Ok(Vec::new())
        } else {
            self.database.write(purpose, statements).await
        }
    }
}

fn in_seq_order(rows: Vec<Fields>) -> Vec<DeliveryRow> {
    let mut rows = Vec::from_iter(rows.into_iter().map(read::to_row));
    rows.sort_unstable_by_key(|row| row.seq);
    rows
}

#[async_trait]
impl DeliveryStore for Deliveries {
    async fn subscribers(&self) -> Result<Subscribers> {
        let all = read::to_subscribers(self.query_anywhere(read::subscribers).await?);
        self.has_subscribers.fetch_or(all != Subscribers::default(), SeqCst);
        self.has_checked.store(true, SeqCst);
        Ok(all)
    }

    async fn register(&self, subscribers: &Subscribers, keep: Duration) -> Result<()> {
        self.write(Purpose::Durable, write::register(self.dialect, subscribers, keep))
            .await
            .map(drop)
    }

    async fn fan_out(
        &self,
        subscribers: &Subscribers,
        messages: &[Original],
    ) -> Result<BTreeSet<String>> {
        let unnamed =
            Vec::from_iter(messages.iter().filter(|one| one.names.is_none()).map(|one| one.seq));
        let mut stored = BTreeMap::<i64, _>::new();
        for seqs in unnamed.chunks(2_000) {
            let rows = self.query(Purpose::Work, |sql| fan_out::names(sql, seqs)).await?;
            stored.extend(
                rows.into_iter().map(|mut row| (read::number(&mut row), read::names(&mut row))),
            );
        }
        let (mut planned, mut seen, mut takers) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
        for original in messages {
            let Some(names) = original.names.as_ref().or(stored.get(&original.seq)) else {
                continue;
            };
            let deliveries = subscribers.deliveries(names);
            takers.extend(deliveries.iter().map(|one| one.subscriber));
            if !deliveries.is_empty() && seen.insert(original.seq) {
                planned.push(Planned { original, names, deliveries });
            }
        }
        let widest = planned.iter().map(|one| one.deliveries.len()).max().unwrap_or(1);
        for messages in planned.chunks(FAN_OUT_ROWS.div_ceil(widest)) {
            self.write(Purpose::Durable, fan_out::statements(self.dialect, messages)).await?;
        }
        Ok(takers.into_iter().map(str::to_owned).collect())
    }

    async fn heartbeat(
        &self,
        worker: &str,
        lease: Duration,
        report: &WorkerReport,
    ) -> Result<Vec<DeliveryRow>> {
        if self.write(Purpose::Work, write::heartbeat(self.dialect, worker, lease, report)).await?
            [0]
            > 0
        {
            self.write(Purpose::Work, vec![self.dialect.statement(write::rewind)]).await?;
        }
        let mut rows = in_seq_order(
            self.query(Purpose::Work, |sql| read::own_or_orphaned(sql, worker)).await?,
        );
        let orphans =
            Vec::from_iter(rows.iter().filter(|row| row.worker.is_none()).map(|row| row.seq));
        if self.dialect == Dialect::MySql && !orphans.is_empty() {
            let mut unlocked =
                self.query(Purpose::Work, |sql| read::unlocked(sql, orphans)).await?;
            let unlocked = BTreeSet::from_iter(unlocked.iter_mut().filter_map(read::integer));
            rows.retain(|row| row.worker.is_some() || unlocked.contains(&row.seq));
        }
        Ok(rows)
    }

    fn location_query(&self) -> Option<LocationQuery> {
        Some(location::query(self.dialect))
    }

    async fn location(&self) -> Result<String> {
        let mut rows =
            self.query(Purpose::Work, |sql| location::query(sql.dialect).sql.to_owned()).await?;
        Ok(rows.first_mut().map(read::text).unwrap_or_default())
    }

    async fn queues(&self) -> Result<Queues> {
        self.query_anywhere(read::queues).await.map(read::to_queues)
    }

    async fn exchange(&self, exchange: &Exchange) -> Result<Claims> {
        let mut statements = report::failures(self.dialect, &exchange.updates);
        let mut updates = Vec::from_iter(&exchange.updates);
        updates.sort_by_key(|one| (one.claim, one.change == Change::Complete));
        let mut places = Vec::new();
        for alike in
            updates.chunk_by(|one, next| (one.claim, &one.change) == (next.claim, &next.change))
        {
            statements.extend(write::change(self.dialect, alike)?);
            places.push((statements.len() - 1, alike));
        }
        let lost = |counts: &[u64]| {
            let unmatched = places.iter().filter(|(place, _)| counts[*place] == 0);
            Vec::from_iter(unmatched.flat_map(|(_, alike)| alike.iter().map(|one| one.seq)))
        };
        statements.extend(report::successes(self.dialect, &exchange.updates));
        statements.extend(write::promote_after(self.dialect, &exchange.updates));
        for want in &exchange.wants {
            statements.push(write::claim(self.dialect, exchange, want)?);
        }
        let mut claims = Claims::default();
        if exchange.wants.is_empty() {
            claims.lost = lost(&self.write(Purpose::Work, statements).await?);
            return Ok(claims);
        }
        let rows = self.dialect.statement(|sql| read::claimed(sql, exchange.claim));
        let pauses = self.dialect.statement(|_| read::PAUSES.to_owned());
        let (counts, mut results) =
            self.database.claim(statements, exchange.wants.len(), vec![rows, pauses]).await?;
        claims.lost = lost(&counts);
        claims.pauses = read::to_queues(results.pop().unwrap_or_default()).pauses;
        claims.rows = in_seq_order(results.pop().unwrap_or_default());
        self.mark_cancelled(&mut claims.rows).await?;
        Ok(claims)
    }

    async fn update(&self, updates: &[Update]) -> Result<Vec<bool>> {
        let (mut statements, mut places) = (report::failures(self.dialect, updates), Vec::new());
        for update in updates {
            statements.extend(write::change(self.dialect, &[update])?);
            places.push(statements.len() - 1);
        }
        statements.extend(report::successes(self.dialect, updates));
        statements.extend(write::promote_after(self.dialect, updates));
        let counts = self.write(Purpose::Durable, statements).await?;
        Ok(places.into_iter().map(|place| counts[place] > 0).collect())
    }

    async fn list(&self, filter: &DeliveryFilter) -> Result<Vec<DeliveryRow>> {
        let mut rows =
            in_seq_order(self.query(Purpose::Inspect, |sql| read::list(sql, filter)).await?);
        let holds = |row: &&mut DeliveryRow| {
            row.line.is_some() && row.ahead.is_none() && row.state != DeliveryState::Waiting
        };
        let holders = Vec::from_iter(rows.iter_mut().filter(holds));
        if filter.behind_max > 0 && !holders.is_empty() {
            let counts = holders
                .iter()
                .map(|row| self.dialect.statement(|sql| read::behind(sql, row, filter.behind_max)));
            let counts = self.database.read(Purpose::Inspect, counts.collect()).await?;
            holders.into_iter().zip(counts).for_each(|(row, mut count)| {
                row.behind = count.first_mut().map_or(0, read::number)
            });
        }
        Ok(rows)
    }

    async fn count(&self, count_max: u32) -> Result<Vec<DeliveryCount>> {
        self.query(Purpose::Inspect, |sql| read::counts(sql, count_max)).await.map(read::to_counts)
    }
}
