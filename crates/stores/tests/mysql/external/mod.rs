//! External tables: layouts and the user's own statements.

#![expect(clippy::unwrap_used, reason = "an unexpected error fails the test")]

mod layouts;
mod locks;
mod statements;

use std::sync::Arc;
use std::time::Duration;

use mysql_async::Conn;
use sendoff_conformance::servers::{fresh_mysql_database, mysql_execute};
use sendoff_core::memory::MemoryPublisher;
use sendoff_core::relay::{OnceEnd, RowLockRelay, RowLockSettings};
use sendoff_core::store::{
    ClaimRequest, ClaimResult, Claimed, Content, Mark, MessageRows, RelayId,
};
use sendoff_stores::mysql::{MySqlEngine, MySqlOptions};
use sendoff_stores::{Layout, Mapping, Sharing};

/// A database with the table `letters`, whose collation ignores case.
struct Database(String);

impl Database {
    fn new() -> Self {
        let database = Self(fresh_mysql_database().unwrap());
        database.sql(
            "CREATE TABLE letters (no BIGINT AUTO_INCREMENT PRIMARY KEY, about VARCHAR(99), \
                 `key` VARCHAR(99), Body LONGTEXT, state VARCHAR(9) NOT NULL DEFAULT 'pending', \
                 tries INT, error VARCHAR(20), sent DATETIME(6), INDEX (state, no)) CHARSET latin1",
        );
        database
    }

    fn sql(&self, sql: &str) -> String {
        mysql_execute(&self.0, sql).unwrap().trim_end().to_owned()
    }

    fn insert(&self, keys: &[&str]) {
        let rows: Vec<String> = keys.iter().map(|key| format!("('t', '{key}', 'é')")).collect();
        self.sql(&format!("INSERT INTO letters (about, `key`, body) VALUES {}", rows.join(",")));
    }

    async fn connect(&self) -> Conn {
        Conn::from_url(&self.0).await.unwrap()
    }

    fn open(&self, mapping: Mapping, sharing: Sharing) -> Arc<MySqlEngine> {
        let layout = Layout::mapped("custom", mapping)
            .unwrap()
            .with_sharing(sharing)
            .with_deletes_confirmed()
            .without_order();
        let rows = MessageRows::of_source("shop");
        Arc::new(MySqlEngine::of_layout(&self.0, &MySqlOptions::default(), &layout, rows).unwrap())
    }
}

fn letters() -> Mapping {
    let some = |name: &str| Some(name.to_owned());
    Mapping {
        table: "letters".to_owned(),
        order: some("no"),
        id: "no".to_owned(),
        topic: some("about"),
        key: some("key"),
        body: "body".to_owned(),
        status: some("state"),
        attempts: some("tries"),
        last_error: some("error"),
        published_at: some("sent"),
        ..Mapping::default()
    }
}

fn request(rows_max: usize) -> ClaimRequest {
    ClaimRequest {
        relay: RelayId::new(),
        target: None,
        target_name: "default".to_owned(),
        after: 0,
        rows_max,
        bytes_max: 1 << 20,
        lasts: Duration::from_secs(60),
    }
}

fn ids(claim: &dyn Claimed) -> Vec<String> {
    let id = |content: &Content| match content {
        Content::Message(message) => message.id().to_owned(),
        other => panic!("{other:?}"),
    };
    claim.rows().iter().map(|row| id(&row.content)).collect()
}

fn published(claim: &dyn Claimed) -> Vec<Mark> {
    claim.rows().iter().map(|row| mark(row.seq, ClaimResult::Published)).collect()
}

fn mark(seq: i64, result: ClaimResult) -> Mark {
    Mark { seq, verdict: result }
}

async fn drain(engine: &Arc<MySqlEngine>) -> (OnceEnd, MemoryPublisher) {
    let target = MemoryPublisher::new();
    let settings = RowLockSettings { batch: 500, ..RowLockSettings::default() };
    let relay = RowLockRelay::builder(engine.clone(), Arc::new(target.clone())).settings(settings);
    let limit = tokio::time::sleep(Duration::from_secs(60));
    (relay.build().unwrap().run_until_drained(limit).await.unwrap().end, target)
}
