//! Sends messages in a tokio-postgres transaction.
//!
//! A send is one unnamed statement in one round trip, so it works behind a pooler in transaction
//! mode. Sending without a transaction does not compile.

use sendoff_core::Message;
use sendoff_core::outbox::{Abort, Cancel, Transaction};

use super::insert::{DEFAULT_OUTBOX, cancel, insert_all};
use super::schema_name::DEFAULT_SCHEMA;
use super::sql::action::{ABORT, CANCEL};
use super::within::Within;

/// The [`Transaction`] driver marker for tokio-postgres. It is always inferred.
#[derive(Debug)]
pub struct TokioPostgres;

#[cfg(feature = "deadpool-postgres-0_14")]
pub use super::send_deadpool::Deadpool;
#[cfg(feature = "diesel-async-0_9")]
pub use super::send_diesel::{Diesel, InTransaction};
#[cfg(feature = "sea-orm-2")]
pub use super::send_sea_orm::SeaOrm;
#[cfg(feature = "sqlx-0_9-postgres")]
pub use super::send_sqlx::Sqlx;

impl Transaction<TokioPostgres> for tokio_postgres::Transaction<'_> {
    type Error = tokio_postgres::Error;

    async fn append(&mut self, messages: &[Message]) -> Result<(), Self::Error> {
        insert_all(self.client(), DEFAULT_OUTBOX, messages).await
    }

    async fn commit(self) -> Result<(), Self::Error> {
        tokio_postgres::Transaction::commit(self).await
    }
}

impl Transaction<TokioPostgres> for Within<tokio_postgres::Transaction<'_>> {
    type Error = tokio_postgres::Error;

    async fn append(&mut self, messages: &[Message]) -> Result<(), Self::Error> {
        let (transaction, to, _) = self.sending();
        insert_all(transaction.client(), to, messages).await
    }

    async fn commit(self) -> Result<(), Self::Error> {
        self.into_inner().commit().await
    }
}

impl Cancel<TokioPostgres> for tokio_postgres::Transaction<'_> {
    async fn cancel_delayed(&mut self, source: &str, id: &str) -> Result<bool, Self::Error> {
        cancel(self.client(), &DEFAULT_SCHEMA, CANCEL, source, id).await
    }
}

impl Abort<TokioPostgres> for tokio_postgres::Transaction<'_> {
    async fn abort_message(&mut self, source: &str, id: &str) -> Result<bool, Self::Error> {
        cancel(self.client(), &DEFAULT_SCHEMA, ABORT, source, id).await
    }
}

impl Cancel<TokioPostgres> for Within<tokio_postgres::Transaction<'_>> {
    async fn cancel_delayed(&mut self, source: &str, id: &str) -> Result<bool, Self::Error> {
        let (transaction, schema, _) = self.parts();
        cancel(transaction.client(), schema, CANCEL, source, id).await
    }
}

impl Abort<TokioPostgres> for Within<tokio_postgres::Transaction<'_>> {
    async fn abort_message(&mut self, source: &str, id: &str) -> Result<bool, Self::Error> {
        let (transaction, schema, _) = self.parts();
        cancel(transaction.client(), schema, ABORT, source, id).await
    }
}
