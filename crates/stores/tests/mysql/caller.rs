//! An application's transactions in either driver, for the barrier and inbox tests.

#![allow(clippy::unwrap_used, reason = "a failed set-up fails the test")]

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use mysql_async::prelude::Queryable;
use mysql_async::{Opts, OptsBuilder, TxOpts};
use sendoff_conformance::barrier::{self, End, WrittenKeys};
use sendoff_conformance::{inbox, servers};
use sendoff_core::barrier::{
    AckBatch, AckedBatch, Answer, BarrierId, BarrierResult, BarrierTransaction, Barriers, Change,
    Changed, Continuation, Created, Failed, Outcomes, Page, Plan, Status,
};
use sendoff_core::inbox::{ConsumerName, Inbox};
use sendoff_core::outbox::Transaction;
use sendoff_core::store::OutboxAdmin;
use sendoff_core::{Error, Message, Result};
use sendoff_stores::mysql::{MySqlOptions, MySqlStore, kind_of, kind_of_sqlx};
use sqlx::AssertSqlSafe;
use sqlx::mysql::MySqlPoolOptions;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Driver {
    MySqlAsync,
    Sqlx,
}

pub(crate) const DRIVERS: [Driver; 2] = [Driver::MySqlAsync, Driver::Sqlx];

/// A migrated database, with a pool for each driver.
pub(crate) struct Application {
    url: String,
    pub(crate) store: MySqlStore,
    pub(crate) mysql_async: mysql_async::Pool,
    pub(crate) sqlx: sqlx::MySqlPool,
}

pub(crate) enum Caller {
    MySqlAsync(mysql_async::Transaction<'static>),
    Sqlx(sqlx::Transaction<'static, sqlx::MySql>),
}

fn from_mysql_async(error: mysql_async::Error) -> Error {
    Error::new(kind_of(&error), "calling mysql_async").caused_by(error)
}

fn from_sqlx(error: sqlx::Error) -> Error {
    Error::new(kind_of_sqlx(&error), "calling sqlx").caused_by(error)
}

/// Awaits the same expression on either driver's transaction.
macro_rules! either {
    ($caller:expr, $transaction:ident => $call:expr) => {
        match $caller {
            Caller::MySqlAsync($transaction) => Box::pin($call).await.map_err(from_mysql_async),
            Caller::Sqlx($transaction) => Box::pin($call).await.map_err(from_sqlx),
        }
    };
}

fn open(url: &str) -> MySqlStore {
    MySqlStore::open(url, &MySqlOptions::default()).unwrap().with_key_source(Arc::new(WrittenKeys))
}

impl Application {
    pub(crate) async fn new() -> Self {
        Self::on(servers::fresh_mysql_database().unwrap(), "DO 0").await
    }

    /// Runs `setup` on each of the application's connections.
    pub(crate) async fn with_session(setup: &str) -> Self {
        Self::on(servers::fresh_mysql_database().unwrap(), setup).await
    }

    pub(crate) async fn on(url: String, setup: &str) -> Self {
        let store = open(&url);
        store.migrate().await.unwrap();
        let options = OptsBuilder::from_opts(Opts::from_url(&url).unwrap());
        let mysql_async = mysql_async::Pool::new(options.prefer_socket(false).setup(vec![setup]));
        let setup = setup.to_owned();
        let sqlx = MySqlPoolOptions::new().after_connect(move |connection, _| {
            let run = sqlx::Executor::execute(connection, AssertSqlSafe(setup.clone()));
            Box::pin(async { run.await.map(drop) })
        });
        Self { sqlx: sqlx.connect_lazy(&url).unwrap(), url, store, mysql_async }
    }

    pub(crate) async fn begin(&self, driver: Driver) -> Caller {
        match driver {
            Driver::MySqlAsync => {
                let transaction = self.mysql_async.start_transaction(TxOpts::default());
                Caller::MySqlAsync(transaction.await.unwrap())
            }
            Driver::Sqlx => Caller::Sqlx(self.sqlx.begin().await.unwrap()),
        }
    }

    /// Begins a transaction and fixes its snapshot, as an application's first query does.
    pub(crate) async fn begin_reading(&self, driver: Driver) -> Caller {
        let mut caller = self.begin(driver).await;
        caller.run("SELECT count(*) FROM sendoff_inbox_retention").await.unwrap();
        caller
    }

    pub(crate) async fn execute(&self, sql: &str) {
        self.mysql_async.get_conn().await.unwrap().query_drop(sql).await.unwrap();
    }

    /// Counts the rows of a table, which a `WHERE` clause may follow.
    pub(crate) async fn count(&self, rows: &str) -> u64 {
        let mut connection = self.mysql_async.get_conn().await.unwrap();
        connection.query_first(format!("SELECT count(*) FROM {rows}")).await.unwrap().unwrap()
    }

    pub(crate) async fn age(&self, by: Duration) {
        let sql = "UPDATE sendoff_barrier SET created_at = created_at - @by,
                deadline_at = deadline_at - @by, completed_at = completed_at - @by,
                expires_at = expires_at - @by, last_ack_at = last_ack_at - @by;
            UPDATE sendoff_barrier_member SET resolved_at = resolved_at - @by;
            UPDATE sendoff_barrier_evidence SET at = at - @by;
            UPDATE sendoff_outbox SET due_at = due_at - @by;
            UPDATE sendoff_inbox SET handled_at = handled_at - @by;
            UPDATE sendoff_inbox_claim SET at = at - @by, expires_at = expires_at - @by";
        self.execute(&sql.replace("@by", &by.as_micros().to_string())).await;
    }
}

impl Caller {
    pub(crate) async fn run(&mut self, sql: &str) -> Result<()> {
        match self {
            Self::MySqlAsync(transaction) => {
                transaction.query_drop(sql).await.map_err(from_mysql_async)
            }
            Self::Sqlx(transaction) => {
                let run = sqlx::Executor::execute(&mut **transaction, AssertSqlSafe(sql));
                run.await.map(drop).map_err(from_sqlx)
            }
        }
    }

    pub(crate) async fn record(&mut self, source: &str, id: &str) -> Result<bool> {
        let consumer = ConsumerName::new("billing")?;
        either!(self, transaction => Inbox::admit_pair(transaction, &consumer, source, id))
    }

    pub(crate) async fn commit(self) -> Result<()> {
        either!(self, transaction => transaction.commit())
    }

    pub(crate) async fn rollback(self) -> Result<()> {
        either!(self, transaction => transaction.rollback())
    }
}

#[async_trait]
impl barrier::OpenTransaction for Caller {
    async fn create(&mut self, plan: &Plan) -> Result<Answer<Created>> {
        either!(self, transaction => transaction.create_barrier(plan))
    }

    async fn ack(&mut self, batch: &AckBatch) -> Result<Answer<AckedBatch>> {
        either!(self, transaction => transaction.ack_members(batch))
    }

    async fn change(&mut self, id: &BarrierId, change: &Change) -> Result<Answer<Changed>> {
        either!(self, transaction => transaction.change_barrier(id, change))
    }

    async fn status(&mut self, id: &BarrierId) -> Result<Option<Status>> {
        either!(self, transaction => transaction.barrier_status(id))
    }

    async fn hydrate(&mut self, continuation: &Continuation) -> Result<Option<BarrierResult>> {
        let barriers = Barriers::of_tenant(continuation.tenant.as_str());
        either!(self, transaction => async {
            barriers.hydrate(transaction, continuation).await.map_err(|failed| match failed {
                Failed::Driver(error) => error,
                Failed::Refused(refusal) => panic!("{refusal}"),
            })
        })
    }

    async fn outcomes(&mut self, page: &Page) -> Result<Option<Outcomes>> {
        either!(self, transaction => transaction.barrier_outcomes(page))
    }

    async fn send(&mut self, message: &Message) -> Result<()> {
        either!(self, transaction => transaction.append(std::slice::from_ref(message)))
    }

    async fn savepoint(&mut self, name: &str) -> Result<()> {
        self.run(&format!("SAVEPOINT `{name}`")).await
    }

    async fn rollback_to(&mut self, name: &str) -> Result<()> {
        self.run(&format!("ROLLBACK TO `{name}`")).await
    }

    async fn end(self: Box<Self>, end: End) -> Result<()> {
        if end == End::Commit { Self::commit(*self).await } else { Self::rollback(*self).await }
    }
}

#[async_trait]
impl inbox::OpenTransaction for Caller {
    async fn admit(&mut self, consumer: &ConsumerName, message: &Message) -> Result<bool> {
        either!(self, transaction => Inbox::admit(transaction, consumer, message))
    }

    async fn send(&mut self, message: &Message) -> Result<()> {
        barrier::OpenTransaction::send(self, message).await
    }

    async fn savepoint(&mut self, name: &str) -> Result<()> {
        barrier::OpenTransaction::savepoint(self, name).await
    }

    async fn rollback_to(&mut self, name: &str) -> Result<()> {
        barrier::OpenTransaction::rollback_to(self, name).await
    }

    async fn end(self: Box<Self>, end: End) -> Result<()> {
        barrier::OpenTransaction::end(self, end).await
    }
}

/// The subject of the conformance suites, for one of [`DRIVERS`].
pub(crate) struct Subject<const DRIVER: usize>(Application);

pub(crate) type WithMySqlAsync = Subject<0>;
pub(crate) type WithSqlx = Subject<1>;

#[async_trait]
impl<const DRIVER: usize> barrier::Subject for Subject<DRIVER> {
    async fn empty() -> Result<Self> {
        Ok(Self(Application::new().await))
    }

    async fn open(&self) -> Result<Arc<dyn barrier::Store>> {
        Ok(Arc::new(open(&self.0.url)))
    }

    async fn begin(&self) -> Result<Box<dyn barrier::OpenTransaction>> {
        Ok(Box::new(self.0.begin(DRIVERS[DRIVER]).await))
    }

    async fn age(&self, by: Duration) -> Result<()> {
        self.0.age(by).await;
        Ok(())
    }

    async fn lost(&self, acks: &[(&str, bool)]) -> Result<Option<String>> {
        self.0.execute("CREATE TABLE IF NOT EXISTS lost (member TEXT, ok BOOLEAN)").await;
        for (member, ok) in acks {
            self.0.execute(&format!("INSERT INTO lost VALUES ('{member}', {ok})")).await;
        }
        Ok(Some("SELECT member, ok FROM lost".to_owned()))
    }
}

#[async_trait]
impl<const DRIVER: usize> inbox::Subject for Subject<DRIVER> {
    async fn empty() -> Result<Self> {
        barrier::Subject::empty().await
    }

    async fn open(&self) -> Result<Arc<dyn inbox::Store>> {
        Ok(Arc::new(open(&self.0.url)))
    }

    async fn begin(&self) -> Result<Box<dyn inbox::OpenTransaction>> {
        Ok(Box::new(self.0.begin(DRIVERS[DRIVER]).await))
    }

    async fn age(&self, by: Duration) -> Result<()> {
        barrier::Subject::age(self, by).await
    }
}
