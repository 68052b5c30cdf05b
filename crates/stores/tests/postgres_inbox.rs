//! The inbox suite on PostgreSQL, both directly and through a transaction-mode pooler with an
//! awkward schema name. It uses sqlx transactions; the driver tests cover the other drivers.
#![cfg(feature = "sqlx-0_9-postgres")]
#![allow(clippy::expect_used, reason = "a test's own set-up has nobody to hand an error to")]

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use sendoff_conformance::inbox::{End, OpenTransaction, Store, Subject};
use sendoff_core::inbox::{ConsumerName, Inbox};
use sendoff_core::outbox::Transaction;
use sendoff_core::{Error, ErrorKind, Message, Result};
use sendoff_stores::postgres::{Pooler, PostgresStore, Within};
use sqlx::postgres::PgPoolOptions;
use sqlx::{AssertSqlSafe, PgPool, Postgres};

use crate::environment::{Direct, Environment, Pooled};

/// The database of one case.
struct Database<P> {
    /// The URL that the store and callers' transactions use.
    through: String,
    pool: PgPool,
    /// The test's own connections, which bypass any pooler.
    direct: PgPool,
    place: PhantomData<P>,
}

async fn pool(url: &str) -> Result<PgPool> {
    PgPoolOptions::new().max_connections(6).connect(url).await.map_err(failed)
}

fn failed(error: sqlx::Error) -> Error {
    Error::new(ErrorKind::Unexpected, "running a case's own statement").caused_by(error)
}

#[async_trait]
impl<P: Environment> Subject for Database<P> {
    async fn empty() -> Result<Self> {
        let url = P::migrated().await;
        let through = P::through(&url).await;
        let (pool, direct) = (pool(&through).await?, pool(&url).await?);
        Ok(Self { through, pool, direct, place: PhantomData })
    }

    async fn open(&self) -> Result<Arc<dyn Store>> {
        Ok(Arc::new(PostgresStore::new(&self.through, P::options())?))
    }

    async fn begin(&self) -> Result<Box<dyn OpenTransaction>> {
        let transaction = self.pool.begin().await.map_err(failed)?;
        let transaction = P::schema().on(transaction);
        Ok(Box::new(Open(if P::options().pooler == Pooler::Transaction {
            transaction.unnamed()
        } else {
            transaction
        })))
    }

    async fn age(&self, by: Duration) -> Result<()> {
        let shift = format!("interval '{} microseconds'", by.as_micros());
        for update in [
            format!("UPDATE sendoff.inbox SET handled_at = handled_at - {shift}"),
            format!(
                "UPDATE sendoff.inbox_claim SET at = at - {shift}, expires_at = expires_at - {shift}"
            ),
        ] {
            let update = AssertSqlSafe(P::sql(&update));
            sqlx::query(update).execute(&self.direct).await.map_err(failed)?;
        }
        Ok(())
    }
}

struct Open(Within<sqlx::Transaction<'static, Postgres>>);

#[async_trait]
impl OpenTransaction for Open {
    async fn admit(&mut self, consumer: &ConsumerName, message: &Message) -> Result<bool> {
        Inbox::admit(&mut self.0, consumer, message).await.map_err(failed)
    }

    async fn send(&mut self, message: &Message) -> Result<()> {
        self.0.append(std::slice::from_ref(message)).await.map_err(failed)
    }

    async fn savepoint(&mut self, name: &str) -> Result<()> {
        let text = AssertSqlSafe(format!("SAVEPOINT \"{name}\""));
        sqlx::query(text).execute(&mut **self.0).await.map(drop).map_err(failed)
    }

    async fn rollback_to(&mut self, name: &str) -> Result<()> {
        let text = AssertSqlSafe(format!("ROLLBACK TO SAVEPOINT \"{name}\""));
        sqlx::query(text).execute(&mut **self.0).await.map(drop).map_err(failed)
    }

    async fn end(self: Box<Self>, end: End) -> Result<()> {
        match end {
            End::Commit => self.0.commit().await.map_err(failed),
            End::Rollback => self.0.into_inner().rollback().await.map_err(failed),
        }
    }
}

type Postgresql = Database<Direct>;

sendoff_conformance::inbox_suite!(Postgresql);

#[tokio::test]
async fn a_checkpoint_is_kept_until_it_expires() -> sendoff_core::Result<()> {
    sendoff_conformance::inbox::checkpoint::a_checkpoint_is_kept_until_it_expires::<Postgresql>()
        .await
}

#[tokio::test]
async fn a_held_entry_waits_for_the_first_of_its_line() -> sendoff_core::Result<()> {
    sendoff_conformance::inbox::lines::a_held_entry_waits_for_the_first_of_its_line::<Postgresql>()
        .await
}

mod through_a_pooler {
    type Postgresql = super::Database<super::Pooled>;

    sendoff_conformance::inbox_suite!(Postgresql);
}
