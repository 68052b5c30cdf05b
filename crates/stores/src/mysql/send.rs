//! Sends in the caller's transaction.
//!
//! A failed statement leaves a MySQL transaction open, and the caller may still commit it. So a
//! send that fails writes none of its messages.

use sendoff_core::outbox::{Abort, Cancel, Transaction};
use sendoff_core::store::delivery::BatchMember;
use sendoff_core::{Error, ErrorKind, Limits, Message};

use super::executor::{Executor, MySqlAsync, Value};
use super::fields::fields;
use super::sql::trigger::Keys;
use super::{sql, trigger};
use crate::sql::delivery::application;
use crate::sql::dialect::Dialect;

/// Limits for one statement, unless a single message is larger. No usable server has a smaller
/// `max_allowed_packet`.
const STATEMENT_BYTES_MAX: usize = 256 << 10;
const STATEMENT_ROWS_MAX: usize = 128;

/// Room for the protocol's own bytes, per message.
const OVERHEAD_BYTES: usize = 128;

impl Transaction<MySqlAsync> for mysql_async::Transaction<'_> {
    type Error = mysql_async::Error;

    async fn append(&mut self, messages: &[Message]) -> Result<(), Self::Error> {
        append(self, messages).await
    }

    async fn commit(self) -> Result<(), Self::Error> {
        mysql_async::Transaction::commit(self).await
    }
}

#[cfg(feature = "sqlx-0_9-mysql")]
impl Transaction<super::Sqlx09> for sqlx::Transaction<'_, sqlx::MySql> {
    type Error = sqlx::Error;

    async fn append(&mut self, messages: &[Message]) -> Result<(), Self::Error> {
        append(self, messages).await
    }

    async fn commit(self) -> Result<(), Self::Error> {
        sqlx::Transaction::commit(self).await
    }
}

impl Cancel<MySqlAsync> for mysql_async::Transaction<'_> {
    async fn cancel_delayed(&mut self, source: &str, id: &str) -> Result<bool, Self::Error> {
        cancel(self, source, id).await
    }
}

#[cfg(feature = "sqlx-0_9-mysql")]
impl Cancel<super::Sqlx09> for sqlx::Transaction<'_, sqlx::MySql> {
    async fn cancel_delayed(&mut self, source: &str, id: &str) -> Result<bool, Self::Error> {
        cancel(self, source, id).await
    }
}

impl Abort<MySqlAsync> for mysql_async::Transaction<'_> {
    async fn abort_message(&mut self, source: &str, id: &str) -> Result<bool, Self::Error> {
        abort(self, source, id).await
    }
}

#[cfg(feature = "sqlx-0_9-mysql")]
impl Abort<super::Sqlx09> for sqlx::Transaction<'_, sqlx::MySql> {
    async fn abort_message(&mut self, source: &str, id: &str) -> Result<bool, Self::Error> {
        abort(self, source, id).await
    }
}

async fn abort<E: Executor>(transaction: &mut E, source: &str, id: &str) -> Result<bool, E::Error> {
    // No message has such a name, and it could be too long to be written into the statement.
    if id.len().max(source.len()) > Limits::NAME_BYTES_MAX {
        return Ok(false);
    }

    let find = application::find_abortable(Dialect::MySql, source, id);
    let found = transaction.query(&find.text, Vec::new()).await?;

    let is_found = !found.is_empty();
    let is_deleted = cancel(transaction, source, id).await?;
    for row in found {
        let insert = application::insert_abort(Dialect::MySql, source, id, fields(row), is_deleted);
        transaction.command(&insert.text).await?;
    }
    Ok(is_found || is_deleted)
}

async fn cancel<E: Executor>(
    transaction: &mut E,
    source: &str,
    id: &str,
) -> Result<bool, E::Error> {
    let name = || vec![Value::from(id), Value::from(source)];
    let mut found = transaction.query(&sql::action::find_delayed(Keys::Recorded), name()).await?;
    if found.is_empty() && trigger::keys(transaction).await? == Keys::Outbox {
        found = transaction.query(&sql::action::find_delayed(Keys::Outbox), name()).await?;
    }
    let Some(seq) = found.first().map(|row| row.integer(0)) else { return Ok(false) };
    let locked = transaction.query(sql::action::LOCK_ONE, vec![seq.into()]).await?;
    if transaction.execute(&sql::action::cancel(), vec![seq.into()]).await? != 1 {
        return Ok(false);
    }
    if let Some(report) =
        locked.first().and_then(|row| BatchMember::cancellation(id, row.maybe_bytes(0)?))
    {
        append(transaction, &[report]).await?;
    }
    Ok(true)
}

/// Writes all messages in order, or none of them.
pub(super) async fn append<E: Executor>(
    transaction: &mut E,
    messages: &[Message],
) -> Result<(), E::Error> {
    let (parts, largest) = split(messages);
    check_packet_size(transaction, largest).await?;
    if parts.len() <= 1 {
        return insert(transaction, &parts).await;
    }
    transaction.command("SAVEPOINT sendoff_send").await?;
    let result = insert(transaction, &parts).await;
    if result.is_err() {
        // This fails only if the whole transaction is gone, as after a deadlock.
        let _ = transaction.command("ROLLBACK TO SAVEPOINT sendoff_send").await;
    }
    result
}

/// Refuses a statement of this size if the server would close the connection on receiving it.
pub(super) async fn check_packet_size<E: Executor>(
    transaction: &mut E,
    bytes: usize,
) -> Result<(), E::Error> {
    if bytes <= STATEMENT_BYTES_MAX {
        return Ok(());
    }
    let rows = transaction.query(sql::PACKET_BYTES_MAX, Vec::new()).await?;
    match rows.first().map(|row| row.number::<usize>(0)) {
        Some(limit) if bytes > limit => Err(E::wrap(
            Error::new(ErrorKind::TooLarge, "sending a message")
                .detail(format!("it needs {bytes} bytes, and max_allowed_packet is {limit}"))
                .advice("raise the server's max_allowed_packet, or send a smaller message"),
        )),
        _ => Ok(()),
    }
}

/// The messages of each statement, and the size of the largest.
fn split(messages: &[Message]) -> (Vec<&[Message]>, usize) {
    let (mut parts, mut start, mut bytes, mut largest) = (Vec::new(), 0, 0, 0);
    for (index, message) in messages.iter().enumerate() {
        // JSON writes a control character in six bytes, and at most doubles any other.
        let headers = message.headers().iter().map(|(name, value)| {
            name.len() + value.len() + 4 * value.bytes().filter(u8::is_ascii_control).count() + 6
        });
        let size = message.size_bytes() + headers.sum::<usize>() + OVERHEAD_BYTES;
        if index - start == STATEMENT_ROWS_MAX || (bytes > 0 && bytes + size > STATEMENT_BYTES_MAX)
        {
            parts.push(&messages[start..index]);
            (start, bytes) = (index, 0);
        }
        bytes += size;
        largest = largest.max(bytes);
    }
    parts.extend(messages.get(start..).filter(|rest| !rest.is_empty()));
    (parts, largest)
}

async fn insert<E: Executor>(transaction: &mut E, parts: &[&[Message]]) -> Result<(), E::Error> {
    for part in parts {
        let values = part.iter().flat_map(values).collect();
        transaction.execute(&sql::insert(part.len()), values).await?;
    }
    Ok(())
}

fn values(message: &Message) -> [Value; 7] {
    let headers = message.headers();
    [
        message.id().into(),
        message.source().into(),
        message.topic().into(),
        message.key().into(),
        (!headers.is_empty()).then(|| headers.to_json()).into(),
        message.body().as_ref().into(),
        message.due_at().map(|due_at| due_at.as_microsecond()).into(),
    ]
}
