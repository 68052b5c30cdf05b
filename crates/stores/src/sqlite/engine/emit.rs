//! Sends messages with an engine's `emit` statement, in the caller's transaction.

use rusqlite::{Connection, Savepoint, Transaction};
use sendoff_core::Message;
use sendoff_core::outbox::BlockingTransaction;

use super::values::execute;
use crate::external::emit::{EmitError, Emitting, params_of};
use crate::external::named_sql::NamedSql;
use crate::sqlite::send::{Rusqlite, all_or_none};

type Done = Result<(), EmitError<rusqlite::Error>>;

fn insert_all(transaction: &Connection, emit: &NamedSql, messages: &[Message]) -> Done {
    let insert = |message: &Message| execute(transaction, emit, &params_of(message)).map(drop);
    Ok(all_or_none(transaction, messages, insert)?)
}

impl BlockingTransaction<Rusqlite> for Emitting<Transaction<'_>> {
    type Error = EmitError<rusqlite::Error>;

    fn append(&self, messages: &[Message]) -> Done {
        insert_all(&self.transaction, self.emit(messages)?, messages)
    }

    fn commit(self) -> Done {
        Ok(self.transaction.commit()?)
    }
}

#[cfg(feature = "sqlx-0_9-sqlite")]
mod with_sqlx {
    use sendoff_core::Message;
    use sendoff_core::outbox::Transaction;
    use sqlx::{Acquire, AssertSqlSafe, Sqlite, SqliteConnection};

    use crate::external::emit::{EmitError, Emitting, header_of};
    use crate::external::named_sql::NamedSql;
    use crate::sqlite::send::Sqlx09;

    impl Transaction<Sqlx09> for Emitting<sqlx::Transaction<'_, Sqlite>> {
        type Error = EmitError<sqlx::Error>;

        async fn append(&mut self, messages: &[Message]) -> Result<(), Self::Error> {
            let emit = self.emit(messages)?.clone();
            if let [message] = messages {
                return Ok(insert(&mut self.transaction, &emit, message).await?);
            }
            // Atomic even if the caller drops the future: a dropped savepoint is rolled back.
            let mut savepoint = self.transaction.begin().await?;
            for message in messages {
                insert(&mut savepoint, &emit, message).await?;
            }
            Ok(savepoint.commit().await?)
        }

        async fn commit(self) -> Result<(), Self::Error> {
            Ok(self.transaction.commit().await?)
        }
    }

    async fn insert(
        connection: &mut SqliteConnection,
        emit: &NamedSql,
        message: &Message,
    ) -> Result<(), sqlx::Error> {
        // The SQL text is the user's own statement.
        let mut query = sqlx::query(AssertSqlSafe(emit.text.to_string()));
        for name in &emit.names {
            query = match name.as_str() {
                "source" => query.bind(message.source()),
                "id" => query.bind(message.id()),
                "header" => query.bind(header_of(message)),
                _ => query.bind(message.body().as_ref()),
            };
        }
        query.execute(connection).await.map(drop)
    }
}

impl BlockingTransaction<Rusqlite> for Emitting<Savepoint<'_>> {
    type Error = EmitError<rusqlite::Error>;

    fn append(&self, messages: &[Message]) -> Done {
        insert_all(&self.transaction, self.emit(messages)?, messages)
    }

    fn commit(self) -> Done {
        Ok(self.transaction.commit()?)
    }
}
