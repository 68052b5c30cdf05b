//! The delivery suite on each database, and on the reference.

#![cfg(all(feature = "mysql", feature = "postgres", feature = "sqlite"))]
#![expect(clippy::unwrap_used, reason = "an unexpected error fails the test")]

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use sendoff_conformance::delivery::Subject;
use sendoff_conformance::servers::{fresh_mysql_database, mysql_execute};
use sendoff_core::Result;
use sendoff_core::backend::Store;
use sendoff_core::memory::MemoryStore;
use sendoff_stores::mysql::{MySqlOptions, MySqlStore};
use sendoff_stores::postgres::PostgresStore;
use sendoff_stores::sqlite::{SqliteOptions, SqliteStore};

use crate::environment::{Direct, Environment, Pooled};

/// The statements that move stored times into the past. `prefix` precedes each table's name.
fn aging(prefix: &str, by: &str) -> String {
    let times = [
        ("barrier", "created_at"),
        ("barrier", "expires_at"),
        ("outbox", "due_at"),
        ("message_key", "sent_at"),
    ];
    times
        .map(|(table, time)| format!("UPDATE {prefix}{table} SET {time} = {time} - {by};"))
        .concat()
}

/// Its clock cannot be moved, so core's own tests let the weeks pass.
struct Memory(Arc<MemoryStore>);

#[async_trait]
impl Subject for Memory {
    async fn empty() -> Result<Self> {
        Ok(Self(Arc::default()))
    }

    fn open(&self) -> Result<Store> {
        Ok(Store::new(self.0.clone())
            .with_barriers(self.0.clone())
            .with_deliveries(self.0.deliveries()))
    }
}

pub(crate) struct Sqlite(pub(crate) tempfile::TempDir);

#[async_trait]
impl Subject for Sqlite {
    async fn empty() -> Result<Self> {
        Ok(Self(tempfile::tempdir().unwrap()))
    }

    async fn age(&self, by: Duration) -> bool {
        let connection = rusqlite::Connection::open(self.0.path().join("shop.db")).unwrap();
        connection.execute_batch(&aging("sendoff_", &by.as_micros().to_string())).unwrap();
        true
    }

    fn open(&self) -> Result<Store> {
        let options = SqliteOptions { create: true, ..SqliteOptions::default() };
        Ok(Arc::new(SqliteStore::open(&self.0.path().join("shop.db"), options)?).into_store())
    }
}

pub(crate) struct MySql(pub(crate) String);

#[async_trait]
impl Subject for MySql {
    async fn empty() -> Result<Self> {
        Ok(Self(fresh_mysql_database().unwrap()))
    }

    async fn age(&self, by: Duration) -> bool {
        mysql_execute(&self.0, &aging("sendoff_", &by.as_micros().to_string())).unwrap();
        true
    }

    fn open(&self) -> Result<Store> {
        Ok(Arc::new(MySqlStore::open(&self.0, &MySqlOptions::default())?).into_store())
    }

    async fn delay_claims(&self) {
        let trigger = "CREATE TRIGGER slow AFTER UPDATE ON sendoff_outbox_delivery
            FOR EACH ROW SET @slept = SLEEP(IF(NEW.claim IS NULL, 0, 0.3))";
        mysql_execute(&self.0, trigger).unwrap();
    }
}

pub(crate) struct Postgres<E>(String, PhantomData<E>);

#[async_trait]
impl<E: Environment> Subject for Postgres<E> {
    async fn empty() -> Result<Self> {
        Ok(Self(E::through(&E::migrated().await).await, PhantomData))
    }

    fn open(&self) -> Result<Store> {
        Ok(Arc::new(PostgresStore::new(&self.0, E::options())?).into_store())
    }

    async fn delay_claims(&self) {
        let trigger = "CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.3); RETURN NEW; END';
            CREATE TRIGGER slow AFTER UPDATE OF claim ON sendoff.outbox_delivery FOR EACH ROW EXECUTE FUNCTION slow()";
        self.execute(trigger).await;
    }

    async fn age(&self, by: Duration) -> bool {
        self.execute(&aging("sendoff.", &format!("interval '{} s'", by.as_secs()))).await;
        true
    }
}

impl<E: Environment> Postgres<E> {
    pub(crate) async fn connect(&self) -> tokio_postgres::Client {
        let (client, connection) =
            tokio_postgres::connect(&self.0, tokio_postgres::NoTls).await.unwrap();
        tokio::spawn(connection);
        client
    }

    pub(crate) async fn execute(&self, sql: &str) {
        self.connect().await.batch_execute(&E::sql(sql)).await.unwrap();
    }
}

mod memory {
    type Database = super::Memory;
    sendoff_conformance::delivery_suite!(Database);
}

mod sqlite {
    type Database = super::Sqlite;
    sendoff_conformance::delivery_suite!(Database);
}

mod mysql {
    type Database = super::MySql;
    sendoff_conformance::delivery_suite!(Database);
}

mod postgres {
    type Database = super::Postgres<super::Direct>;
    sendoff_conformance::delivery_suite!(Database);
}

mod through_a_pooler {
    type Database = super::Postgres<super::Pooled>;
    sendoff_conformance::delivery_suite!(Database);
}
