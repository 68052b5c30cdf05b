//! Sends messages in the caller's rusqlite or sqlx transaction.
//!
//! Only transaction types can send, so forgetting to open one does not compile. The caller begins
//! and ends the transaction, and rolling back a savepoint also removes its messages.
//!
//! Durability and lock waits are set on the caller's connection, with `PRAGMA synchronous` (FULL by
//! default) and `busy_timeout`. Begin a transaction that reads before it sends with
//! `BEGIN IMMEDIATE` ([`rusqlite::TransactionBehavior::Immediate`]). Otherwise its first write
//! fails at once with `SQLITE_BUSY_SNAPSHOT` if another connection has written since the read.

use rusqlite::{Connection, OptionalExtension, Savepoint, Transaction};
use sendoff_core::Message;
use sendoff_core::outbox::{BlockingAbort, BlockingCancel, BlockingTransaction};
use sendoff_core::store::delivery::BatchMember;

use super::delivery::values;
use super::{sql, value};
use crate::sql::delivery::application;
use crate::sql::dialect::Dialect;

/// The marker type for rusqlite in [`BlockingTransaction`]. Callers do not need to name it.
#[derive(Debug, Clone, Copy)]
pub struct Rusqlite;

impl BlockingTransaction<Rusqlite> for Transaction<'_> {
    type Error = rusqlite::Error;

    fn append(&self, messages: &[Message]) -> Result<(), Self::Error> {
        insert_all(self, messages)
    }

    fn commit(self) -> Result<(), Self::Error> {
        Transaction::commit(self)
    }
}

impl BlockingTransaction<Rusqlite> for Savepoint<'_> {
    type Error = rusqlite::Error;

    fn append(&self, messages: &[Message]) -> Result<(), Self::Error> {
        insert_all(self, messages)
    }

    fn commit(self) -> Result<(), Self::Error> {
        Savepoint::commit(self)
    }
}

impl BlockingCancel<Rusqlite> for Transaction<'_> {
    fn cancel_delayed(&self, source: &str, id: &str) -> Result<bool, Self::Error> {
        cancel(self, source, id)
    }
}

impl BlockingCancel<Rusqlite> for Savepoint<'_> {
    fn cancel_delayed(&self, source: &str, id: &str) -> Result<bool, Self::Error> {
        cancel(self, source, id)
    }
}

impl BlockingAbort<Rusqlite> for Transaction<'_> {
    fn abort_message(&self, source: &str, id: &str) -> Result<bool, Self::Error> {
        abort(self, source, id)
    }
}

impl BlockingAbort<Rusqlite> for Savepoint<'_> {
    fn abort_message(&self, source: &str, id: &str) -> Result<bool, Self::Error> {
        abort(self, source, id)
    }
}

fn abort(transaction: &Connection, source: &str, id: &str) -> Result<bool, rusqlite::Error> {
    transaction.execute(sql::action::LOCK_FOR_WRITING, [])?;
    let find = application::find_abortable(Dialect::Sqlite, source, id);
    let found = value::query(transaction, &find.text, values(&find))?;

    let is_found = !found.is_empty();
    let is_deleted = cancel(transaction, source, id)?;
    for row in found {
        let insert = application::insert_abort(Dialect::Sqlite, source, id, row, is_deleted);
        value::execute(transaction, &insert.text, values(&insert))?;
    }
    Ok(is_found || is_deleted)
}

fn cancel(transaction: &Connection, source: &str, id: &str) -> Result<bool, rusqlite::Error> {
    let headers: Option<Vec<u8>> = transaction
        .prepare_cached(sql::action::CANCEL)?
        .query_row((id, source), |row| row.get(0))
        .optional()?;
    if let Some(report) =
        headers.as_ref().and_then(|headers| BatchMember::cancellation(id, headers))
    {
        insert(transaction, &report)?;
    }
    Ok(headers.is_some())
}

/// Inserts atomically, so that a caller that handles the error cannot commit a partial batch.
fn insert_all(transaction: &Connection, messages: &[Message]) -> Result<(), rusqlite::Error> {
    all_or_none(transaction, messages, |message| insert(transaction, message))
}

/// Writes all messages, or none of them.
pub(super) fn all_or_none(
    transaction: &Connection,
    messages: &[Message],
    insert: impl Fn(&Message) -> Result<(), rusqlite::Error>,
) -> Result<(), rusqlite::Error> {
    if let [message] = messages {
        return insert(message);
    }
    transaction.execute_batch("SAVEPOINT sendoff_send")?;
    let done = messages.iter().try_for_each(insert);
    match done {
        Ok(()) => transaction.execute_batch("RELEASE sendoff_send"),
        Err(error) => {
            // Some errors, such as a full disk, have already rolled back the whole transaction.
            if !transaction.is_autocommit() {
                transaction.execute_batch("ROLLBACK TO sendoff_send; RELEASE sendoff_send")?;
            }
            Err(error)
        }
    }
}

/// Inserts one message with a single statement.
pub(super) fn insert(transaction: &Connection, message: &Message) -> Result<(), rusqlite::Error> {
    transaction.prepare_cached(sql::INSERT_SQL)?.execute((
        message.id(),
        message.source(),
        message.topic(),
        message.key(),
        message.headers().to_json(),
        message.body().as_ref(),
        message.due_at().map(|due_at| due_at.as_microsecond()),
    ))?;
    Ok(())
}

#[cfg(feature = "sqlx-0_9-sqlite")]
pub use with_sqlx::Sqlx09;

#[cfg(feature = "sqlx-0_9-sqlite")]
mod with_sqlx {
    use sendoff_core::Message;
    use sendoff_core::outbox::{Abort, Cancel, Transaction};
    use sendoff_core::store::delivery::BatchMember;
    use sqlx::{Acquire, Row, Sqlite, SqliteConnection};

    use super::{Dialect, application, sql};
    use crate::sql::value::{Fields, Value};
    use crate::sqlite::delivery::sqlx_query;

    /// The marker type for sqlx 0.9 in [`Transaction`]. Callers do not need to name it.
    #[derive(Debug, Clone, Copy)]
    pub struct Sqlx09;

    impl Transaction<Sqlx09> for sqlx::Transaction<'_, Sqlite> {
        type Error = sqlx::Error;

        async fn append(&mut self, messages: &[Message]) -> Result<(), Self::Error> {
            if let [message] = messages {
                return insert(self, message).await;
            }
            // Atomic even if the caller drops the future: a dropped savepoint is rolled back.
            let mut savepoint = self.begin().await?;
            for message in messages {
                insert(&mut savepoint, message).await?;
            }
            savepoint.commit().await
        }

        async fn commit(self) -> Result<(), Self::Error> {
            sqlx::Transaction::commit(self).await
        }
    }

    impl Cancel<Sqlx09> for sqlx::Transaction<'_, Sqlite> {
        async fn cancel_delayed(&mut self, source: &str, id: &str) -> Result<bool, Self::Error> {
            let cancel = sqlx::query_scalar(sql::action::CANCEL).bind(id).bind(source);
            let headers: Vec<Vec<u8>> = cancel.fetch_all(&mut **self).await?;
            if let Some(report) =
                headers.first().and_then(|headers| BatchMember::cancellation(id, headers))
            {
                insert(self, &report).await?;
            }
            Ok(!headers.is_empty())
        }
    }

    impl Abort<Sqlx09> for sqlx::Transaction<'_, Sqlite> {
        async fn abort_message(&mut self, source: &str, id: &str) -> Result<bool, Self::Error> {
            sqlx::query(sql::action::LOCK_FOR_WRITING).execute(&mut **self).await?;
            let find = application::find_abortable(Dialect::Sqlite, source, id);
            let found = sqlx_query(find).fetch_all(&mut **self).await?;

            let is_deleted = self.cancel_delayed(source, id).await?;
            for row in &found {
                // SQLite converts any value to bytes, and numbers are parsed from those.
                let columns = (0..row.len()).map(|at| row.try_get_unchecked(at).map(Value::Blob));
                let row = Fields::new(columns.collect::<Result<_, _>>()?);

                let insert =
                    application::insert_abort(Dialect::Sqlite, source, id, row, is_deleted);
                sqlx_query(insert).execute(&mut **self).await?;
            }
            Ok(!found.is_empty() || is_deleted)
        }
    }

    async fn insert(
        connection: &mut SqliteConnection,
        message: &Message,
    ) -> Result<(), sqlx::Error> {
        sqlx::query(sql::INSERT_SQL)
            .bind(message.id())
            .bind(message.source())
            .bind(message.topic())
            .bind(message.key())
            .bind(message.headers().to_json())
            .bind(message.body().as_ref())
            .bind(message.due_at().map(|due_at| due_at.as_microsecond()))
            .execute(connection)
            .await?;
        Ok(())
    }
}
