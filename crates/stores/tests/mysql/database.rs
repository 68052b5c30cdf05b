//! A database for one test, and the subject of the store and relay suites.

#![allow(clippy::unwrap_used, reason = "a failed set-up fails the test")]

use std::time::Duration;

use async_trait::async_trait;
use mysql_async::prelude::{FromRow, Queryable};
use mysql_async::{Opts, OptsBuilder, Pool, TxOpts};
use sendoff_conformance::OutboxSubject;
use sendoff_conformance::servers::fresh_mysql_database;
use sendoff_conformance::store::{Facts, OpenTransaction, PlainRow};
use sendoff_core::backend::{Options, Store};
use sendoff_core::lane::Lane;
use sendoff_core::outbox::{Cancel, Transaction};
use sendoff_core::time::Timestamp;
use sendoff_core::{Error, Message, Result};
use sendoff_stores::mysql::{INSERT_SQL, kind_of};

/// The connections of a user's program have the server's defaults, including REPEATABLE READ.
pub(super) struct Database {
    pub(super) url: String,
    pool: Pool,
}

impl Database {
    pub(super) fn at(url: &str) -> Self {
        let options = OptsBuilder::from_opts(Opts::from_url(url).unwrap()).prefer_socket(false);
        Self { url: url.to_owned(), pool: Pool::new(options) }
    }

    pub(super) async fn transaction(&self) -> mysql_async::Transaction<'static> {
        self.pool.start_transaction(TxOpts::default()).await.unwrap()
    }

    pub(super) async fn run(&self, sql: &str) -> Result<()> {
        let mut connection = self.pool.get_conn().await.map_err(failed)?;
        connection.query_drop(sql).await.map_err(failed)
    }

    pub(super) async fn query<T: FromRow + Send + 'static>(&self, sql: &str) -> Vec<T> {
        self.pool.get_conn().await.unwrap().query(sql).await.unwrap()
    }
}

pub(super) fn open(url: &str) -> Result<Store> {
    sendoff_stores::store_drivers().open(url, &Options::default())
}

pub(super) fn failed(error: mysql_async::Error) -> Error {
    Error::new(kind_of(&error), "running a test's statement").caused_by(error)
}

#[async_trait]
impl OutboxSubject for Database {
    fn facts() -> Facts {
        Facts { lanes: 64, one_writer: false, draws_first: false }
    }

    /// The CRC-32 of the key.
    fn lane_of(key: &str) -> Lane {
        let bit = |crc: u32, _| (crc >> 1) ^ ((crc & 1) * 0xedb8_8320);
        let crc = !key.bytes().fold(u32::MAX, |crc, byte| (0..8).fold(crc ^ u32::from(byte), bit));
        Lane(u16::try_from(crc % 64).unwrap())
    }

    fn has_optional_methods(&self) -> bool {
        true
    }

    async fn empty() -> Result<Self> {
        Ok(Self::at(&tokio::task::spawn_blocking(fresh_mysql_database).await.unwrap().unwrap()))
    }

    async fn open(&self) -> Result<Store> {
        open(&self.url)
    }

    async fn insert(&self, row: PlainRow) -> Result<()> {
        let due_at = row.due_at.map(|due_at| due_at.as_microsecond());
        let values =
            (row.id, row.source, row.topic, row.key, row.headers, row.body.to_vec(), due_at);
        let mut connection = self.pool.get_conn().await.map_err(failed)?;
        connection.exec_drop(INSERT_SQL, values).await.map_err(failed)
    }

    async fn delete(&self, id: &str) -> Result<()> {
        self.run(&format!("DELETE FROM sendoff_outbox WHERE id = '{id}'")).await
    }

    async fn now(&self) -> Result<Timestamp> {
        let now = self.query("SELECT CAST(UNIX_TIMESTAMP(NOW(6)) * 1000000 AS SIGNED)").await;
        Ok(Timestamp::from_microsecond(now[0]).unwrap())
    }

    async fn pass(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }

    async fn begin(&self) -> Result<Box<dyn OpenTransaction>> {
        Ok(Box::new(Open(self.transaction().await)))
    }

    async fn age_pairs(&self, by: Duration) -> Result<()> {
        self.run(&format!("UPDATE sendoff_message_key SET sent_at = sent_at - {}", by.as_micros()))
            .await
    }

    async fn set_schema_version(&self, version: u32, usable_from: Option<u32>) -> Result<()> {
        let usable_from = usable_from.map_or("NULL".to_owned(), |from| from.to_string());
        self.run(&format!(
            "DELETE FROM sendoff_schema_version WHERE version > {version};
             INSERT IGNORE INTO sendoff_schema_version VALUES ({version}, '', {usable_from}, 0)"
        ))
        .await
    }
}

struct Open(mysql_async::Transaction<'static>);

#[async_trait]
impl OpenTransaction for Open {
    async fn send(&mut self, messages: &[Message]) -> Result<()> {
        self.0.append(messages).await.map_err(failed)
    }

    async fn cancel(&mut self, source: &str, id: &str) -> Result<bool> {
        self.0.cancel_delayed(source, id).await.map_err(failed)
    }

    async fn draw(&mut self) -> Result<Option<i64>> {
        Ok(None)
    }

    async fn savepoint(&mut self, name: &str) -> Result<()> {
        self.0.query_drop(format!("SAVEPOINT `{name}`")).await.map_err(failed)
    }

    async fn rollback_to(&mut self, name: &str) -> Result<()> {
        self.0.query_drop(format!("ROLLBACK TO `{name}`")).await.map_err(failed)
    }

    async fn commit(self: Box<Self>) -> Result<()> {
        self.0.commit().await.map_err(failed)
    }

    async fn rollback(self: Box<Self>) -> Result<()> {
        self.0.rollback().await.map_err(failed)
    }
}

mod store {
    use super::Database;

    sendoff_conformance::store_suite!(Database, without: [Retention, FairFetch]);
}

mod relays {
    use super::Database;

    sendoff_conformance::relay_suite!(Database, without: [Retention, FairFetch]);
}
