//! Sends messages in a SeaORM 2 transaction.

use sea_orm::{ConnectionTrait, DatabaseTransaction, DbBackend, DbErr, Statement, Value};
use sendoff_core::Message;
use sendoff_core::outbox::{Abort, Cancel, Transaction};

use super::insert::{DEFAULT_OUTBOX, Destination, parts};
use super::schema_name::{DEFAULT_SCHEMA, SchemaName};
use super::sql;
use super::sql::action::{ABORT, CANCEL};
use super::within::Within;

/// The [`Transaction`] driver marker for SeaORM 2. It is always inferred.
#[derive(Debug)]
pub struct SeaOrm;

impl Transaction<SeaOrm> for DatabaseTransaction {
    type Error = DbErr;

    /// Rejects a transaction on any database but PostgreSQL, without sending.
    async fn append(&mut self, messages: &[Message]) -> Result<(), Self::Error> {
        insert_all(self, DEFAULT_OUTBOX, messages).await
    }

    async fn commit(self) -> Result<(), Self::Error> {
        DatabaseTransaction::commit(self).await
    }
}

impl Transaction<SeaOrm> for Within<DatabaseTransaction> {
    type Error = DbErr;

    async fn append(&mut self, messages: &[Message]) -> Result<(), Self::Error> {
        let (transaction, to, _) = self.sending();
        insert_all(transaction, to, messages).await
    }

    async fn commit(self) -> Result<(), Self::Error> {
        self.into_inner().commit().await
    }
}

/// Rejects a transaction on any database but PostgreSQL.
pub(super) fn check(transaction: &DatabaseTransaction) -> Result<DbBackend, DbErr> {
    let backend = transaction.get_database_backend();
    if backend == DbBackend::Postgres {
        return Ok(backend);
    }
    Err(DbErr::Custom(format!(
        "sending a message: the SeaORM transaction uses {backend:?}, but only PostgreSQL is \
         supported; use the documented plain INSERT instead"
    )))
}

async fn insert_all(
    transaction: &DatabaseTransaction,
    to: Destination<'_>,
    messages: &[Message],
) -> Result<(), DbErr> {
    let backend = check(transaction)?;
    for part in parts(messages) {
        // Rows rather than arrays, because SeaORM's arrays cannot hold NULL.
        for rows in part.chunks(sql::INSERT_ROWS_MAX) {
            let text = to.sql(sql::insert_rows(rows.len()));
            let values = rows.iter().flat_map(row);
            transaction.execute_raw(Statement::from_sql_and_values(backend, text, values)).await?;
        }
    }
    Ok(())
}

fn text(value: impl Into<String>) -> Value {
    Value::String(Some(value.into()))
}

fn due_at(message: &Message) -> Value {
    Value::BigInt(message.due_at().map(|due_at| due_at.as_microsecond()))
}

fn key(message: &Message) -> Value {
    Value::String(message.key().map(str::to_owned))
}

fn body(message: &Message) -> Value {
    Value::Bytes(Some(message.body().to_vec()))
}

fn row(message: &Message) -> [Value; 7] {
    [
        text(message.id()),
        text(message.source()),
        text(message.topic()),
        key(message),
        text(message.headers().to_json()),
        body(message),
        due_at(message),
    ]
}

impl Cancel<SeaOrm> for DatabaseTransaction {
    async fn cancel_delayed(&mut self, source: &str, id: &str) -> Result<bool, Self::Error> {
        cancel(self, &DEFAULT_SCHEMA, CANCEL, source, id).await
    }
}

impl Abort<SeaOrm> for DatabaseTransaction {
    async fn abort_message(&mut self, source: &str, id: &str) -> Result<bool, Self::Error> {
        cancel(self, &DEFAULT_SCHEMA, ABORT, source, id).await
    }
}

impl Cancel<SeaOrm> for Within<DatabaseTransaction> {
    async fn cancel_delayed(&mut self, source: &str, id: &str) -> Result<bool, Self::Error> {
        let (transaction, schema, _) = self.parts();
        cancel(transaction, schema, CANCEL, source, id).await
    }
}

impl Abort<SeaOrm> for Within<DatabaseTransaction> {
    async fn abort_message(&mut self, source: &str, id: &str) -> Result<bool, Self::Error> {
        let (transaction, schema, _) = self.parts();
        cancel(transaction, schema, ABORT, source, id).await
    }
}

/// Runs [`CANCEL`] or [`ABORT`].
async fn cancel(
    transaction: &DatabaseTransaction,
    schema: &SchemaName,
    statement: &'static str,
    source: &str,
    id: &str,
) -> Result<bool, DbErr> {
    let (backend, cancel) = (check(transaction)?, schema.sql(statement));
    let statement = Statement::from_sql_and_values(backend, cancel, [text(id), text(source)]);
    Ok(transaction.execute_raw(statement).await?.rows_affected() == 1)
}
