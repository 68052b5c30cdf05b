//! Sends messages in an sqlx 0.9 transaction.
//!
//! sqlx prepares and caches the statement on the connection, like the caller's own, unless the
//! transaction uses [`Within::unnamed`]. Types are declared by their fixed OIDs, because looking
//! them up by name would cost extra queries.

use std::borrow::Cow;

use sendoff_core::Message;
use sendoff_core::outbox::{Abort, Cancel, Transaction};
use sqlx::encode::IsNull;
use sqlx::error::BoxDynError;
use sqlx::postgres::types::Oid;
use sqlx::postgres::{PgArgumentBuffer, PgHasArrayType, PgTypeInfo};
use sqlx::{AssertSqlSafe, Encode, PgConnection, Postgres, SqlSafeStr, SqlStr, Type};

use super::insert::{DEFAULT_OUTBOX, Destination, parts};
use super::schema_name::{DEFAULT_SCHEMA, SchemaName};
use super::sql;
use super::sql::action::{ABORT, CANCEL};
use super::wire::Time;
use super::within::Within;

/// The [`Transaction`] driver marker for sqlx 0.9. It is always inferred.
#[derive(Debug)]
pub struct Sqlx;

/// The text of a jsonb value.
pub(super) struct JsonText(pub(super) String);

impl Type<Postgres> for JsonText {
    fn type_info() -> PgTypeInfo {
        PgTypeInfo::with_oid(Oid(3802))
    }
}

impl PgHasArrayType for JsonText {
    fn array_type_info() -> PgTypeInfo {
        PgTypeInfo::with_oid(Oid(3807))
    }
}

impl Encode<'_, Postgres> for JsonText {
    fn encode_by_ref(&self, buffer: &mut PgArgumentBuffer) -> Result<IsNull, BoxDynError> {
        // The version of jsonb's binary format, then the text.
        buffer.push(1);
        buffer.extend(self.0.as_bytes());
        Ok(IsNull::No)
    }
}

/// A timestamptz.
struct DueAt(Time);

impl Type<Postgres> for DueAt {
    fn type_info() -> PgTypeInfo {
        PgTypeInfo::with_oid(Oid(1184))
    }
}

impl PgHasArrayType for DueAt {
    fn array_type_info() -> PgTypeInfo {
        PgTypeInfo::with_oid(Oid(1185))
    }
}

impl Encode<'_, Postgres> for DueAt {
    fn encode_by_ref(&self, buffer: &mut PgArgumentBuffer) -> Result<IsNull, BoxDynError> {
        buffer.extend(&self.0.micros().to_be_bytes());
        Ok(IsNull::No)
    }
}

impl Transaction<Sqlx> for sqlx::Transaction<'_, Postgres> {
    type Error = sqlx::Error;

    async fn append(&mut self, messages: &[Message]) -> Result<(), Self::Error> {
        insert_all(self, DEFAULT_OUTBOX, true, messages).await
    }

    async fn commit(self) -> Result<(), Self::Error> {
        sqlx::Transaction::commit(self).await
    }
}

impl Transaction<Sqlx> for Within<sqlx::Transaction<'_, Postgres>> {
    type Error = sqlx::Error;

    async fn append(&mut self, messages: &[Message]) -> Result<(), Self::Error> {
        let (transaction, to, named) = self.sending();
        insert_all(transaction, to, named, messages).await
    }

    async fn commit(self) -> Result<(), Self::Error> {
        self.into_inner().commit().await
    }
}

/// Returns a statement for the schema, in sqlx's type.
pub(super) fn text(schema: &SchemaName, template: &'static str) -> SqlStr {
    statement(schema.sql(template))
}

fn statement(text: Cow<'static, str>) -> SqlStr {
    match text {
        Cow::Borrowed(text) => text.into_sql_str(),
        // Safe: our own statement, with a quoted schema name.
        Cow::Owned(text) => AssertSqlSafe(text).into_sql_str(),
    }
}

async fn insert_all(
    connection: &mut PgConnection,
    to: Destination<'_>,
    named: bool,
    messages: &[Message],
) -> Result<(), sqlx::Error> {
    for part in parts(messages) {
        let query = match part {
            [message] => sqlx::query(statement(to.sql(sql::INSERT_SQL)))
                .bind(message.id())
                .bind(message.source())
                .bind(message.topic())
                .bind(message.key())
                .bind(JsonText(message.headers().to_json()))
                .bind(message.body().as_ref())
                .bind(message.due_at().map(|at| DueAt(Time(at)))),
            many => {
                let column = |of: fn(&Message) -> &str| many.iter().map(of).collect::<Vec<_>>();
                let keys: Vec<Option<&str>> = many.iter().map(Message::key).collect();
                let headers: Vec<JsonText> =
                    many.iter().map(|m| JsonText(m.headers().to_json())).collect();
                let bodies: Vec<&[u8]> = many.iter().map(|m| m.body().as_ref()).collect();
                let due_ats: Vec<Option<DueAt>> =
                    many.iter().map(|m| m.due_at().map(|at| DueAt(Time(at)))).collect();
                sqlx::query(statement(to.sql(sql::INSERT_MANY)))
                    .bind(column(Message::id))
                    .bind(column(Message::source))
                    .bind(column(Message::topic))
                    .bind(keys)
                    .bind(headers)
                    .bind(bodies)
                    .bind(due_ats)
            }
        };
        query.persistent(named).execute(&mut *connection).await?;
    }
    Ok(())
}

impl Cancel<Sqlx> for sqlx::Transaction<'_, Postgres> {
    async fn cancel_delayed(&mut self, source: &str, id: &str) -> Result<bool, Self::Error> {
        cancel(self, &DEFAULT_SCHEMA, true, CANCEL, source, id).await
    }
}

impl Abort<Sqlx> for sqlx::Transaction<'_, Postgres> {
    async fn abort_message(&mut self, source: &str, id: &str) -> Result<bool, Self::Error> {
        cancel(self, &DEFAULT_SCHEMA, true, ABORT, source, id).await
    }
}

impl Cancel<Sqlx> for Within<sqlx::Transaction<'_, Postgres>> {
    async fn cancel_delayed(&mut self, source: &str, id: &str) -> Result<bool, Self::Error> {
        let (transaction, schema, named) = self.parts();
        cancel(transaction, schema, named, CANCEL, source, id).await
    }
}

impl Abort<Sqlx> for Within<sqlx::Transaction<'_, Postgres>> {
    async fn abort_message(&mut self, source: &str, id: &str) -> Result<bool, Self::Error> {
        let (transaction, schema, named) = self.parts();
        cancel(transaction, schema, named, ABORT, source, id).await
    }
}

/// Runs [`CANCEL`] or [`ABORT`].
async fn cancel(
    connection: &mut PgConnection,
    schema: &SchemaName,
    named: bool,
    statement: &'static str,
    source: &str,
    id: &str,
) -> Result<bool, sqlx::Error> {
    let query = sqlx::query(text(schema, statement)).bind(id).bind(source);
    Ok(query.persistent(named).execute(connection).await?.rows_affected() == 1)
}
