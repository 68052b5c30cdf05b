//! Sends with an engine's `emit`, in the caller's transaction.

use sendoff_core::Message;
use sendoff_core::outbox::Transaction;
use sendoff_core::store::Cell;

use super::sql;
use super::values::inline;
use crate::external::emit::{EmitError, Emitting, params_of};
use crate::mysql::executor::{Executor, MySqlAsync};
use crate::mysql::send::check_packet_size;

/// Writes all messages or none, since a failed statement leaves the transaction open.
async fn emit<E: Executor>(
    emitting: &mut Emitting<E>,
    messages: &[Message],
) -> Result<(), EmitError<E::Error>> {
    let statement = emitting.emit(messages)?.clone();
    let transaction = &mut emitting.transaction;
    let has_savepoint = messages.len() > 1;
    if has_savepoint {
        transaction.command(sql::SAVEPOINT).await?;
    }
    for message in messages {
        let mut params = params_of(message);
        // JSON columns reject binary strings, while binary columns accept text.
        if let Ok(text) = str::from_utf8(message.body()) {
            params.insert(0, ("data", Cell::Text(text.to_owned())));
        }
        let text = inline(&statement, &params);
        let result = match check_packet_size(transaction, text.len() + 16).await {
            Ok(()) => transaction.command(&text).await,
            refused => refused,
        };
        if result.is_err() && has_savepoint {
            // This fails only if the whole transaction is gone.
            let _ = transaction.command(sql::UNDO).await;
        }
        result?;
    }
    Ok(())
}

impl Transaction<MySqlAsync> for Emitting<mysql_async::Transaction<'_>> {
    type Error = EmitError<mysql_async::Error>;

    async fn append(&mut self, messages: &[Message]) -> Result<(), Self::Error> {
        emit(self, messages).await
    }

    async fn commit(self) -> Result<(), Self::Error> {
        Ok(self.transaction.commit().await?)
    }
}

#[cfg(feature = "sqlx-0_9-mysql")]
impl Transaction<crate::mysql::Sqlx09> for Emitting<sqlx::Transaction<'_, sqlx::MySql>> {
    type Error = EmitError<sqlx::Error>;

    async fn append(&mut self, messages: &[Message]) -> Result<(), Self::Error> {
        emit(self, messages).await
    }

    async fn commit(self) -> Result<(), Self::Error> {
        Ok(self.transaction.commit().await?)
    }
}
