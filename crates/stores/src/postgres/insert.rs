//! Inserts and cancels messages with tokio-postgres, and splits large batches for every driver.

use std::borrow::Cow;

use sendoff_core::Message;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Statement};

use super::schema_name::{DEFAULT_SCHEMA, SchemaName};
use super::sql;
use super::wire::{Json, Time};

/// The approximate size limit of one statement; PostgreSQL's own limit is 1 GiB. Larger batches are
/// sent in several statements, in order.
const STATEMENT_BYTES_MAX: usize = 64 << 20;

/// Where a send writes.
#[derive(Clone, Copy)]
pub(super) enum Destination<'a> {
    Outbox(&'a SchemaName),
    /// Through the schema's emit function.
    Wal(&'a SchemaName),
}

pub(super) static DEFAULT_OUTBOX: Destination<'static> = Destination::Outbox(&DEFAULT_SCHEMA);

impl Destination<'_> {
    /// The statement to run for one of the senders' INSERTs.
    pub(super) fn sql(self, insert: impl Into<Cow<'static, str>>) -> Cow<'static, str> {
        match (self, insert.into()) {
            (Self::Outbox(schema), Cow::Borrowed(insert)) => schema.sql(insert),
            (Self::Outbox(schema), Cow::Owned(insert)) => schema.sql_of(insert).into(),
            (Self::Wal(schema), insert) => schema.sql_of(sql::emit::instead_of(&insert)).into(),
        }
    }
}

pub(super) async fn insert_all(
    client: &Client,
    to: Destination<'_>,
    messages: &[Message],
) -> Result<(), tokio_postgres::Error> {
    for part in parts(messages) {
        match part {
            [message] => insert_one(client, to, None, message).await?,
            many => insert_many(client, to, many).await?,
        }
    }
    Ok(())
}

/// Splits messages into chunks that each fit in one statement.
pub(super) fn parts(messages: &[Message]) -> impl Iterator<Item = &[Message]> {
    let mut bytes: usize = 0;
    messages.chunk_by(move |_, next| {
        bytes += next.size_bytes();
        if bytes <= STATEMENT_BYTES_MAX {
            return true;
        }
        bytes = 0;
        false
    })
}

pub(super) async fn insert_one(
    client: &Client,
    to: Destination<'_>,
    prepared: Option<&Statement>,
    message: &Message,
) -> Result<(), tokio_postgres::Error> {
    let headers = Json(message.headers().to_json());
    let body: &[u8] = message.body();
    let due_at = message.due_at().map(Time);
    let params: [(&(dyn ToSql + Sync), Type); 7] = [
        (&message.id(), Type::TEXT),
        (&message.source(), Type::TEXT),
        (&message.topic(), Type::TEXT),
        (&message.key(), Type::TEXT),
        (&headers, Type::JSONB),
        (&body, Type::BYTEA),
        (&due_at, Type::TIMESTAMPTZ),
    ];
    match prepared {
        Some(statement) => client.execute(statement, &params.map(|(value, _)| value)).await?,
        None => client.execute_typed(&to.sql(sql::INSERT_SQL), &params).await?,
    };
    Ok(())
}

async fn insert_many(
    client: &Client,
    to: Destination<'_>,
    messages: &[Message],
) -> Result<(), tokio_postgres::Error> {
    let ids: Vec<&str> = messages.iter().map(Message::id).collect();
    let sources: Vec<&str> = messages.iter().map(Message::source).collect();
    let topics: Vec<&str> = messages.iter().map(Message::topic).collect();
    let keys: Vec<Option<&str>> = messages.iter().map(Message::key).collect();
    let headers: Vec<Json<String>> = messages.iter().map(|m| Json(m.headers().to_json())).collect();
    let bodies: Vec<&[u8]> = messages.iter().map(|m| m.body().as_ref()).collect();
    let due_ats: Vec<Option<Time>> = messages.iter().map(|m| m.due_at().map(Time)).collect();
    let params: [(&(dyn ToSql + Sync), Type); 7] = [
        (&ids, Type::TEXT_ARRAY),
        (&sources, Type::TEXT_ARRAY),
        (&topics, Type::TEXT_ARRAY),
        (&keys, Type::TEXT_ARRAY),
        (&headers, Type::JSONB_ARRAY),
        (&bodies, Type::BYTEA_ARRAY),
        (&due_ats, Type::TIMESTAMPTZ_ARRAY),
    ];
    client.execute_typed(&to.sql(sql::INSERT_MANY), &params).await?;
    Ok(())
}

/// Runs the statement that cancels or aborts a message.
pub(super) async fn cancel(
    client: &Client,
    schema: &SchemaName,
    statement: &'static str,
    source: &str,
    id: &str,
) -> Result<bool, tokio_postgres::Error> {
    let params: [(&(dyn ToSql + Sync), Type); 2] = [(&id, Type::TEXT), (&source, Type::TEXT)];
    Ok(client.execute_typed(&schema.sql(statement), &params).await? == 1)
}
