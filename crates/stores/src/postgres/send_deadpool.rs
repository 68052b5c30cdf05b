//! Sends messages in a deadpool-postgres 0.14 transaction.

use sendoff_core::Message;
use sendoff_core::outbox::{Abort, Cancel, Transaction};

use super::insert::{DEFAULT_OUTBOX, cancel, insert_all, insert_one};
use super::schema_name::DEFAULT_SCHEMA;
use super::sql;
use super::sql::action::{ABORT, CANCEL};
use super::within::Within;

/// The [`Transaction`] driver marker for deadpool-postgres 0.14. It is always inferred.
#[derive(Debug)]
pub struct Deadpool;

impl Transaction<Deadpool> for deadpool_postgres::Transaction<'_> {
    type Error = tokio_postgres::Error;

    async fn append(&mut self, messages: &[Message]) -> Result<(), Self::Error> {
        insert_all(self.client(), DEFAULT_OUTBOX, messages).await
    }

    async fn commit(self) -> Result<(), Self::Error> {
        deadpool_postgres::Transaction::commit(self).await
    }
}

impl Within<deadpool_postgres::Transaction<'_>> {
    /// Sends through deadpool's statement cache, so that PostgreSQL plans the `INSERT` once per
    /// connection. Do not use it behind a pooler that lacks support for prepared statements.
    #[must_use]
    pub fn prepared(mut self) -> Self {
        self.prepared = true;
        self
    }
}

impl Transaction<Deadpool> for Within<deadpool_postgres::Transaction<'_>> {
    type Error = tokio_postgres::Error;

    async fn append(&mut self, messages: &[Message]) -> Result<(), Self::Error> {
        let prepared = self.prepared;
        let (transaction, to, named) = self.sending();
        // In a batch, planning is a negligible part of the cost.
        if prepared
            && named
            && let [message] = messages
        {
            let statement = transaction.prepare_cached(&to.sql(sql::INSERT_SQL)).await?;
            return insert_one(transaction.client(), to, Some(&statement), message).await;
        }
        insert_all(transaction.client(), to, messages).await
    }

    async fn commit(self) -> Result<(), Self::Error> {
        self.into_inner().commit().await
    }
}

impl Cancel<Deadpool> for deadpool_postgres::Transaction<'_> {
    async fn cancel_delayed(&mut self, source: &str, id: &str) -> Result<bool, Self::Error> {
        cancel(self.client(), &DEFAULT_SCHEMA, CANCEL, source, id).await
    }
}

impl Abort<Deadpool> for deadpool_postgres::Transaction<'_> {
    async fn abort_message(&mut self, source: &str, id: &str) -> Result<bool, Self::Error> {
        cancel(self.client(), &DEFAULT_SCHEMA, ABORT, source, id).await
    }
}

impl Cancel<Deadpool> for Within<deadpool_postgres::Transaction<'_>> {
    async fn cancel_delayed(&mut self, source: &str, id: &str) -> Result<bool, Self::Error> {
        let (transaction, schema, _) = self.parts();
        cancel(transaction.client(), schema, CANCEL, source, id).await
    }
}

impl Abort<Deadpool> for Within<deadpool_postgres::Transaction<'_>> {
    async fn abort_message(&mut self, source: &str, id: &str) -> Result<bool, Self::Error> {
        let (transaction, schema, _) = self.parts();
        cancel(transaction.client(), schema, ABORT, source, id).await
    }
}
