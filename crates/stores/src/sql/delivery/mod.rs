//! The [`DeliveryStore`] of all three databases. Each only supplies a [`Database`].

mod aborts;
mod activity;
mod admin;
pub(crate) mod application;
mod batch;
mod claim;
mod counts;
mod exchange;
mod fan_out;
mod fan_out_plan;
mod floor;
mod followers;
mod grant;
mod groups;
mod history;
mod identity;
mod intake;
mod limits;
mod location;
mod locked;
mod member;
mod overtaken;
mod peers;
mod queues;
mod read;
mod report;
mod row;
mod schedule;
mod statement;
mod sweep;
mod workers;
mod write;
mod write_limit;

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::SeqCst};
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::barrier::members::{ClaimCheck, Lifetimes};
use sendoff_core::store::delivery::{
    AbortStore, BatchStore, Claims, DeliveryCount, DeliveryFilter, DeliveryRow, DeliveryState,
    DeliveryStore, Exchange, Followers, GrantStore, HandlingStatus, HandlingStore, IntakeStore,
    LocationQuery, Original, Peers, Queues, ScheduleStore, Subscribers, Update, WorkerReport,
};
use sendoff_core::{Error, ErrorKind, Result};

#[cfg(any(feature = "postgres", feature = "sqlite"))]
pub(crate) use statement::Param;
pub(crate) use statement::Statement;

use self::exchange::Writer;
use self::locked::LastLock;
use self::statement::Sql;
use self::write_limit::WriteLimit;
use super::value::Fields;
use crate::sql::dialect::Dialect;

pub(crate) const READING: &str = "reading deliveries";
pub(crate) const WRITING: &str = "changing deliveries";

/// What a call is for, which selects its connection, its timeouts and its lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A worker's or a relay's usual call. A write takes the writers' lock, and need not wait for the disk.
    Work,
    /// A write that takes the writers' lock, and waits for the disk.
    Durable,
    /// A write that changes no delivery, and so does not take the writers' lock.
    Chore,
    /// One statement that renews a worker's lease. It does not take the writers' lock.
    Lease,
    /// An operator's read, which may be slow or run on a standby.
    Inspect,
}

#[async_trait]
pub(crate) trait Database: fmt::Debug + Send + Sync + 'static {
    /// Whether its calls may have to wait in a transaction pooler.
    fn is_behind_pooler(&self) -> bool {
        false
    }

    /// See [`DeliveryStore::write_turns_file`].
    fn write_turns_file(&self) -> Option<PathBuf> {
        None
    }

    /// Tells the workers of other processes that deliveries wait for them. It must not block.
    fn wake_workers(&self) {}

    /// Completes after [`Self::wake_workers`] in any process.
    async fn woken(&self) {
        std::future::pending().await
    }

    async fn read(&self, purpose: Purpose, queries: Vec<Statement>) -> Result<Vec<Vec<Fields>>>;

    /// Sends one transaction in one round trip, and returns how many rows each statement matched.
    /// A wait for a row ends within a second, with [`ErrorKind::Locked`].
    async fn write(&self, purpose: Purpose, statements: Vec<Statement>) -> Result<Vec<u64>>;

    /// Writes, and then reads. The read follows the commit, because a frozen worker would not take a large
    /// result. The read may be left out if the statements from `claims_from` on have matched no row.
    async fn claim(
        &self,
        purpose: Purpose,
        statements: Vec<Statement>,
        claims_from: usize,
        queries: Vec<Statement>,
    ) -> Result<(Vec<u64>, Vec<Vec<Fields>>)> {
        let counts = self.write(purpose, statements).await?;
        if counts.iter().skip(claims_from).all(|count| *count == 0) {
            return Ok((counts, Vec::new()));
        }
        Ok((counts, self.read(Purpose::Work, queries).await?))
    }
}

#[derive(Debug)]
pub(crate) struct Deliveries {
    database: Box<dyn Database>,
    dialect: Dialect,
    /// Set by a fetch that sees a subscriber. An outbox without subscribers so costs its relays no extra query.
    pub(crate) has_subscribers: Arc<AtomicBool>,
    /// Whether the subscribers have been read once. Fetches do not see those whose copies are not converted yet.
    has_checked: AtomicBool,
    /// Where the next sweep continues, among the marks and among the deliveries.
    swept_to: AtomicI64,
    repaired_to: AtomicI64,
    last_lock: LastLock,
    limit: WriteLimit,
    lifetimes: Lifetimes,
    claim_check: ClaimCheck,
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
            last_lock: LastLock::default(),
            limit: WriteLimit::new(),
            lifetimes: Lifetimes::default(),
            claim_check: ClaimCheck::default(),
        })
    }

    /// See [`sendoff_core::store::OutboxStore::subscribed`].
    pub(crate) fn if_subscribed(self: &Arc<Self>) -> Option<Arc<dyn DeliveryStore>> {
        (!self.has_checked.load(SeqCst) || self.has_subscribers.load(SeqCst))
            .then(|| Arc::clone(self) as _)
    }

    fn note_subscribers(&self, all: &Subscribers) {
        self.has_subscribers.fetch_or(*all != Subscribers::default(), SeqCst);
        self.has_checked.store(true, SeqCst);
    }

    /// Renews the batches that have messages, and only then lets `sweep` delete the expired barriers.
    pub(crate) async fn sweep_barriers(
        &self,
        sweep: impl Future<Output = Result<u64>>,
    ) -> Result<u64> {
        self.lifetimes.before_sweep(self).await?;
        sweep.await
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
    async fn query_anywhere(&self, text: impl Fn(&Sql) -> String + Copy) -> Result<Vec<Fields>> {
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

fn unsupported() -> Error {
    Error::invalid(WRITING, "this version of the store does not know the request")
}

#[async_trait]
impl DeliveryStore for Deliveries {
    async fn subscribers(&self) -> Result<Subscribers> {
        let all = read::to_subscribers(self.query_anywhere(read::subscribers).await?);
        self.note_subscribers(&all);
        Ok(all)
    }

    async fn register(&self, subscribers: &Subscribers, keep: Duration) -> Result<()> {
        self.write(Purpose::Durable, workers::register(self.dialect, subscribers, keep))
            .await
            .map(drop)
    }

    async fn fan_out(
        &self,
        subscribers: &Subscribers,
        messages: &[Original],
    ) -> Result<BTreeSet<String>> {
        self.make_deliveries(subscribers, messages).await
    }

    async fn heartbeat(
        &self,
        worker: &str,
        lease: Duration,
        report: &WorkerReport,
    ) -> Result<Vec<DeliveryRow>> {
        self.renew_lease(worker, lease, report).await?;
        self.add_attempts(report).await;
        self.query(Purpose::Work, |sql| read::own_or_orphaned(sql, worker))
            .await
            .map(row::in_seq_order)
    }

    async fn peers(&self) -> Result<Peers> {
        let peers = peers::parse(self.query(Purpose::Work, peers::query).await?);
        peers.registry.iter().for_each(|all| self.note_subscribers(all));
        Ok(peers)
    }

    async fn message_status(&self, source: &str, id: &str) -> Result<HandlingStatus> {
        let rows =
            self.query(Purpose::Inspect, |sql| application::status::call(sql, source, id)).await?;
        Ok(application::status::to_status(rows))
    }

    async fn outbox_id(&self) -> Result<Option<String>> {
        identity::outbox_id(self).await.map(Some)
    }

    async fn last_seq_before_id(&self) -> Result<i64> {
        identity::last_seq_before_id(self).await
    }

    fn location_query(&self) -> Option<LocationQuery> {
        Some(location::query(self.dialect))
    }

    async fn location(&self) -> Result<String> {
        let mut rows =
            self.query(Purpose::Work, |sql| location::query(sql.dialect).sql.to_owned()).await?;
        Ok(rows.first_mut().map(read::text).unwrap_or_default())
    }

    async fn news(&self) {
        self.database.woken().await;
    }

    fn handling(&self) -> Option<&dyn HandlingStore> {
        Some(self)
    }

    fn aborts(&self) -> Option<&dyn AbortStore> {
        Some(self)
    }

    fn batches(&self) -> Option<&dyn BatchStore> {
        Some(self)
    }

    fn grants(&self) -> Option<&dyn GrantStore> {
        Some(self)
    }

    fn intake(&self) -> Option<&dyn IntakeStore> {
        Some(self)
    }

    fn write_turns_file(&self) -> Option<PathBuf> {
        self.database.write_turns_file()
    }

    fn has_timed_out_claims(&self) -> bool {
        true
    }

    fn schedules(&self) -> Option<&dyn ScheduleStore> {
        Some(self)
    }

    async fn followers(&self, of: &[(i64, i64)], rows_max: usize) -> Result<Vec<Followers>> {
        let queries = of.iter().map(|&(line, seq)| {
            self.dialect.statement(|sql| followers::query(sql, line, seq, rows_max))
        });
        let lines = self.database.read(Purpose::Work, queries.collect()).await?;
        Ok(lines.into_iter().map(followers::to_followers).collect())
    }

    async fn queues(&self) -> Result<Queues> {
        self.read_queues().await
    }

    async fn exchange(&self, exchange: &Exchange) -> Result<Claims> {
        let mut claims = self.store_and_claim(exchange, Writer::Worker).await?;
        self.claim_check.run(self, &mut claims.rows).await?;
        Ok(claims)
    }

    async fn update(&self, updates: &[Update]) -> Result<Vec<bool>> {
        let mut exchange = Exchange::default();
        exchange.updates = updates.to_vec();
        let Claims { mut lost, locked, .. } =
            self.store_and_claim(&exchange, Writer::Operator).await?;
        // `lost` is in the order of the updates. Of two updates of one delivery, the later one loses.
        let mut is_applied = |one: &Update| {
            lost.pop_if(|seq| *seq == one.seq).is_none() && !locked.contains(&one.seq)
        };
        let mut applied = Vec::from_iter(updates.iter().rev().map(&mut is_applied));
        applied.reverse();
        Ok(applied)
    }

    async fn list(&self, filter: &DeliveryFilter) -> Result<Vec<DeliveryRow>> {
        let mut rows =
            row::in_seq_order(self.query(Purpose::Inspect, |sql| read::list(sql, filter)).await?);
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
        self.read_counts(count_max).await
    }
}
