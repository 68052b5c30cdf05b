//! The delivery suite on each database, and on the reference.

#![cfg(all(feature = "mysql", feature = "postgres", feature = "sqlite"))]
#![expect(clippy::unwrap_used, reason = "an unexpected error fails the test")]

use std::marker::PhantomData;
use std::sync::Arc;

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

struct Sqlite(tempfile::TempDir);

#[async_trait]
impl Subject for Sqlite {
    async fn empty() -> Result<Self> {
        Ok(Self(tempfile::tempdir().unwrap()))
    }

    fn open(&self) -> Result<Store> {
        let options = SqliteOptions { create: true, ..SqliteOptions::default() };
        Ok(Arc::new(SqliteStore::open(&self.0.path().join("shop.db"), options)?).into_store())
    }
}

struct MySql(String);

#[async_trait]
impl Subject for MySql {
    async fn empty() -> Result<Self> {
        Ok(Self(fresh_mysql_database().unwrap()))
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

struct Postgres<E>(String, PhantomData<E>);

#[async_trait]
impl<E: Environment> Subject for Postgres<E> {
    async fn empty() -> Result<Self> {
        Ok(Self(E::through(&E::migrated().await).await, PhantomData))
    }

    fn open(&self) -> Result<Store> {
        Ok(Arc::new(PostgresStore::new(&self.0, E::options())?).into_store())
    }

    async fn delay_claims(&self) {
        let (client, connection) =
            tokio_postgres::connect(&self.0, tokio_postgres::NoTls).await.unwrap();
        tokio::spawn(connection);
        let trigger = "CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.3); RETURN NEW; END';
            CREATE TRIGGER slow AFTER UPDATE OF claim ON sendoff.outbox_delivery FOR EACH ROW EXECUTE FUNCTION slow()";
        client.batch_execute(&E::sql(trigger)).await.unwrap();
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
