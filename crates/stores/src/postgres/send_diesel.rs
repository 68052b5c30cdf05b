//! Sends messages in a diesel-async 0.9 transaction.
//!
//! Diesel has no transaction type, so [`InTransaction`] checks the connection's transaction manager
//! at run time and fails outside a transaction.

use diesel::result::Error;
use diesel::sql_query;
use diesel::sql_types::{Array, BigInt, Binary, Nullable, Text};
use diesel_async::{AnsiTransactionManager, AsyncPgConnection, RunQueryDsl, TransactionManager};
use sendoff_core::Message;
use sendoff_core::outbox::{Abort, Cancel, Transaction};

use super::insert::{DEFAULT_OUTBOX, Destination, parts};
use super::schema_name::{DEFAULT_SCHEMA, SchemaName};
use super::sql;
use super::sql::action::{ABORT, CANCEL};
use super::within::Within;

/// The [`Transaction`] driver marker for diesel-async 0.9. It is always inferred.
#[derive(Debug)]
pub struct Diesel;

/// A diesel-async connection that is in a transaction and can therefore send.
///
/// ```no_run
/// use diesel_async::{AsyncConnection, AsyncPgConnection};
/// use sendoff_core::Outbox;
/// use sendoff_stores::postgres::send::InTransaction;
///
/// # async fn place(connection: &mut AsyncPgConnection) -> Result<(), Box<dyn std::error::Error>> {
/// let outbox = Outbox::new("shop");
/// let message = outbox.message("orders.placed").body("a tent").build()?;
/// connection
///     .transaction(async |connection| {
///         // ... the order's own rows ...
///         outbox.send(&mut InTransaction::of(connection)?, &message).await
///     })
///     .await?;
/// # Ok(()) }
/// ```
pub struct InTransaction<'a>(&'a mut AsyncPgConnection);

impl std::fmt::Debug for InTransaction<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("InTransaction")
    }
}

impl<'a> InTransaction<'a> {
    /// Wraps a connection that is in a transaction or savepoint.
    ///
    /// # Errors
    /// [`Error::NotInTransaction`] outside a transaction, and [`Error::BrokenTransactionManager`]
    /// if a failed or cancelled transaction left the connection in an unknown state.
    pub fn of(connection: &'a mut AsyncPgConnection) -> Result<Self, Error> {
        let status = AnsiTransactionManager::transaction_manager_status_mut(connection);
        match status.transaction_depth()? {
            Some(_) => Ok(Self(connection)),
            None => Err(Error::NotInTransaction),
        }
    }

    pub(super) fn connection(&mut self) -> &mut AsyncPgConnection {
        self.0
    }
}

impl Transaction<Diesel> for InTransaction<'_> {
    type Error = Error;

    async fn append(&mut self, messages: &[Message]) -> Result<(), Self::Error> {
        insert_all(self.0, DEFAULT_OUTBOX, messages).await
    }

    /// Commits the connection's innermost transaction. Inside Diesel's `transaction(..)`, commit by
    /// returning from the closure instead.
    async fn commit(self) -> Result<(), Self::Error> {
        AnsiTransactionManager::commit_transaction(self.0).await
    }
}

impl Transaction<Diesel> for Within<InTransaction<'_>> {
    type Error = Error;

    async fn append(&mut self, messages: &[Message]) -> Result<(), Self::Error> {
        let (transaction, to, _) = self.sending();
        insert_all(transaction.0, to, messages).await
    }

    /// Behaves like the wrapped transaction's `commit`.
    async fn commit(self) -> Result<(), Self::Error> {
        self.into_inner().commit().await
    }
}

async fn insert_all(
    connection: &mut AsyncPgConnection,
    to: Destination<'_>,
    messages: &[Message],
) -> Result<(), Error> {
    for part in parts(messages) {
        match part {
            [message] => insert_one(connection, to, message).await?,
            many => insert_many(connection, to, many).await?,
        }
    }
    Ok(())
}

fn due_at(message: &Message) -> Option<i64> {
    message.due_at().map(|due_at| due_at.as_microsecond())
}

async fn insert_one(
    connection: &mut AsyncPgConnection,
    to: Destination<'_>,
    message: &Message,
) -> Result<(), Error> {
    sql_query(to.sql(sql::INSERT_PLAIN))
        .bind::<Text, _>(message.id())
        .bind::<Text, _>(message.source())
        .bind::<Text, _>(message.topic())
        .bind::<Nullable<Text>, _>(message.key())
        .bind::<Text, _>(message.headers().to_json())
        .bind::<Binary, _>(message.body().as_ref())
        .bind::<Nullable<BigInt>, _>(due_at(message))
        .execute(connection)
        .await?;
    Ok(())
}

async fn insert_many(
    connection: &mut AsyncPgConnection,
    to: Destination<'_>,
    messages: &[Message],
) -> Result<(), Error> {
    let column = |of: fn(&Message) -> &str| messages.iter().map(of).collect::<Vec<_>>();
    let keys: Vec<Option<&str>> = messages.iter().map(Message::key).collect();
    let headers: Vec<String> = messages.iter().map(|m| m.headers().to_json()).collect();
    let bodies: Vec<&[u8]> = messages.iter().map(|m| m.body().as_ref()).collect();
    let due_ats: Vec<Option<i64>> = messages.iter().map(due_at).collect();
    sql_query(to.sql(sql::INSERT_MANY_PLAIN))
        .bind::<Array<Text>, _>(column(Message::id))
        .bind::<Array<Text>, _>(column(Message::source))
        .bind::<Array<Text>, _>(column(Message::topic))
        .bind::<Array<Nullable<Text>>, _>(keys)
        .bind::<Array<Text>, _>(headers)
        .bind::<Array<Binary>, _>(bodies)
        .bind::<Array<Nullable<BigInt>>, _>(due_ats)
        .execute(connection)
        .await?;
    Ok(())
}

impl Cancel<Diesel> for InTransaction<'_> {
    async fn cancel_delayed(&mut self, source: &str, id: &str) -> Result<bool, Self::Error> {
        cancel(self.0, &DEFAULT_SCHEMA, CANCEL, source, id).await
    }
}

impl Abort<Diesel> for InTransaction<'_> {
    async fn abort_message(&mut self, source: &str, id: &str) -> Result<bool, Self::Error> {
        cancel(self.0, &DEFAULT_SCHEMA, ABORT, source, id).await
    }
}

impl Cancel<Diesel> for Within<InTransaction<'_>> {
    async fn cancel_delayed(&mut self, source: &str, id: &str) -> Result<bool, Self::Error> {
        let (transaction, schema, _) = self.parts();
        cancel(transaction.0, schema, CANCEL, source, id).await
    }
}

impl Abort<Diesel> for Within<InTransaction<'_>> {
    async fn abort_message(&mut self, source: &str, id: &str) -> Result<bool, Self::Error> {
        let (transaction, schema, _) = self.parts();
        cancel(transaction.0, schema, ABORT, source, id).await
    }
}

/// Runs [`CANCEL`] or [`ABORT`].
async fn cancel(
    connection: &mut AsyncPgConnection,
    schema: &SchemaName,
    statement: &'static str,
    source: &str,
    id: &str,
) -> Result<bool, Error> {
    let query = sql_query(schema.sql(statement));
    Ok(query.bind::<Text, _>(id).bind::<Text, _>(source).execute(connection).await? == 1)
}
