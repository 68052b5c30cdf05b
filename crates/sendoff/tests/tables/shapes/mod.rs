//! The shapes of outbox tables that applications have, on every SQL database.

/// Generates one test per database for each named function.
macro_rules! on_all {
    ($($name:ident),* $(,)?) => {
        on_all!(@ postgres, Postgres, $($name)*);
        on_all!(@ mysql, MySql, $($name)*);
        on_all!(@ sqlite, Sqlite, $($name)*);
    };
    (@ $module:ident, $dialect:ident, $($name:ident)*) => {
        mod $module {
            use crate::tables::shapes::{Db, Dialect};
            $(#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $name() {
                Box::pin(super::$name(Db::new(Dialect::$dialect).await)).await;
            })*
        }
    };
}

mod doctor;
mod held;
mod hidden;
mod marks;
mod reading;
mod unmarkable;

use std::sync::Arc;

use sendoff::external::{Layout, Mapping, Rules, StatusWords};
use sendoff::memory::MemoryPublisher;
use sendoff::mysql::{MySqlEngine, MySqlOptions};
use sendoff::relay::{RowLockRelay, RowLockSettings};
use sendoff::store::Grade;
use sendoff_conformance::servers::{fresh_mysql_database, mysql_execute};
use sendoff_core::store::MessageRows;
use sendoff_stores::ExternalTable;

use crate::tables::fixture::{Database, TIMEOUT, Table};
use crate::tables::running::settings;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Dialect {
    Postgres,
    MySql,
    Sqlite,
}

struct Db {
    dialect: Dialect,
    server: Server,
}

enum Server {
    MySql(String),
    Other(Database),
}

type Outbox = Arc<dyn ExternalTable>;

impl Db {
    async fn new(dialect: Dialect) -> Self {
        let server = match dialect {
            Dialect::Postgres => Server::Other(Database::postgres().await),
            Dialect::MySql => Server::MySql(fresh_mysql_database().unwrap()),
            Dialect::Sqlite => Server::Other(Database::sqlite()),
        };
        Self { dialect, server }
    }

    /// Chooses from values for PostgreSQL, MySQL and SQLite.
    fn pick<T: Copy>(&self, values: [T; 3]) -> T {
        values[self.dialect as usize]
    }

    async fn execute(&self, sql: &str) {
        match &self.server {
            Server::MySql(url) => {
                let mode = "SET sql_mode = 'ANSI_QUOTES,STRICT_ALL_TABLES'";
                mysql_execute(url, &format!("{mode}; {sql}")).unwrap();
            }
            Server::Other(database) => database.execute(sql).await,
        }
    }

    /// Creates `events` anew, with `no`, `body` and more columns, and fills those that are `named`.
    /// The rows are numbered from 1.
    async fn events(&self, columns: &str, named: &str, rows: &[&str]) {
        let key = self.pick(["PRIMARY KEY", "PRIMARY KEY", "PRIMARY KEY AUTOINCREMENT"]);
        let mut sql = format!(
            "DROP TABLE IF EXISTS events; \
             CREATE TABLE events (no integer {key}, body varchar(200) DEFAULT 'b', {columns})"
        );
        for (no, row) in (1..).zip(rows) {
            sql += &format!("; INSERT INTO events (no, {named}) VALUES ({no}, {row})");
        }
        self.execute(&sql).await;
    }

    fn open(&self, mapping: Mapping, rules: impl FnOnce(&mut Rules)) -> Outbox {
        let mut all = Rules::default();
        rules(&mut all);
        let layout = Layout::mapped_with("custom", mapping, all).unwrap().with_deletes_confirmed();
        let rows = MessageRows::of_source("shop");
        match &self.server {
            Server::MySql(url) => {
                let options = MySqlOptions::default();
                Arc::new(MySqlEngine::of_layout(url, &options, &layout, rows).unwrap())
            }
            Server::Other(database) => match database.layout(&layout, rows) {
                Table::Postgres(engine) => engine,
                Table::Sqlite(engine) => engine,
            },
        }
    }
}

fn some(text: &str) -> Option<String> {
    Some(text.to_owned())
}

fn events() -> Mapping {
    Mapping {
        table: "events".to_owned(),
        order: some("no"),
        id: "no".to_owned(),
        topic_prefix: "orders".to_owned(),
        body: "body".to_owned(),
        ..Mapping::default()
    }
}

/// `events` with the status column `state`.
fn with_status(words: [&str; 3]) -> Mapping {
    let [pending, published, failed] = words.map(str::to_owned);
    Mapping { status: some("state"), words: StatusWords { pending, published, failed }, ..events() }
}

/// Relays until nothing is due.
async fn drain(outbox: &Outbox) -> MemoryPublisher {
    outbox.check_table().await.unwrap();
    let target = MemoryPublisher::new();
    let relay = RowLockRelay::builder(outbox.clone(), Arc::new(target.clone()))
        .settings(RowLockSettings { batch: 10, ..settings() });
    let once = relay.build().unwrap().run_until_drained(tokio::time::sleep(TIMEOUT)).await.unwrap();
    assert!(once.stats.is_some(), "it did not drain");
    target
}

/// The numbers of the rows of `events` that meet a condition.
async fn rows(outbox: &Outbox, condition: &str) -> Vec<i64> {
    let sql = format!("SELECT no FROM events WHERE {condition} ORDER BY no");
    let rows = outbox.select(&sql).await.unwrap();
    rows.iter().map(|row| row.integer("no").unwrap().unwrap()).collect()
}

/// The grade and text of one of doctor's checks. A check that reports nothing has passed.
async fn finding(outbox: &Outbox, check: &str) -> (Grade, String) {
    let findings = outbox.examine(&Default::default()).await;
    assert!(findings.iter().any(|one| one.check == "pending"), "it ended early: {findings:?}");
    let found = findings.into_iter().find(|one| one.check == check);
    found.map_or((Grade::Ok, String::new()), |one| (one.grade, one.found))
}
