//! The store suite on PostgreSQL, both directly and through a transaction-mode pooler with an
//! awkward schema name.
#![cfg(feature = "postgres")]
#![allow(clippy::expect_used, reason = "a test's own set-up has nobody to hand an error to")]

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use sendoff_conformance::servers::fresh_database;
use sendoff_conformance::store::{Facts, OpenTransaction, PlainRow, Store, Subject};
use sendoff_core::outbox::{Cancel, Transaction};
use sendoff_core::time::Timestamp;
use sendoff_core::{Error, Message, Result};
use sendoff_stores::postgres::{PostgresStore, SchemaName, error_kind};
use tokio::sync::{mpsc, oneshot};
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, NoTls};

use crate::environment::{Direct, Environment, Pooled};

/// The database of one case.
struct Database<P> {
    /// The URL that the store and callers' transactions use.
    through: String,
    client: Client,
    place: PhantomData<P>,
}

impl<P: Environment> Database<P> {
    async fn on(url: &str) -> Result<Self> {
        let (client, through) = (connect(url).await?, P::through(url).await);
        Ok(Self { through, client, place: PhantomData })
    }
}

fn failed(error: &tokio_postgres::Error) -> Error {
    Error::new(error_kind(error), "running a case's own statement").detail(format!("{error:?}"))
}

async fn connect(url: &str) -> Result<Client> {
    let (client, connection) =
        tokio_postgres::connect(url, NoTls).await.map_err(|error| failed(&error))?;
    tokio::spawn(connection);
    Ok(client)
}

fn micros(time: Timestamp) -> i64 {
    time.as_microsecond()
}

#[async_trait]
impl<P: Environment> Subject for Database<P> {
    const FACTS: Facts = Facts { lanes: 64, one_writer: false, draws_first: true };

    fn has_optional_methods(&self) -> bool {
        true
    }

    async fn empty() -> Result<Self> {
        let url = tokio::task::spawn_blocking(fresh_database)
            .await
            .expect("the task ends")
            .expect("a database");
        Self::on(&url).await
    }

    async fn migrated() -> Result<Self> {
        Self::on(&P::migrated().await).await
    }

    async fn open(&self) -> Result<Arc<dyn Store>> {
        Ok(Arc::new(PostgresStore::new(&self.through, P::options())?))
    }

    async fn begin(&self) -> Result<Box<dyn OpenTransaction>> {
        Ok(Box::new(Open::begin(connect(&self.through).await?, P::schema()).await?))
    }

    async fn insert(&self, row: PlainRow) -> Result<()> {
        let due_at = row.due_at.map(micros);
        let body: &[u8] = &row.body;
        let params: [(&(dyn ToSql + Sync), Type); 7] = [
            (&row.id, Type::TEXT),
            (&row.source, Type::TEXT),
            (&row.topic, Type::TEXT),
            (&row.key, Type::TEXT),
            (&row.headers, Type::TEXT),
            (&body, Type::BYTEA),
            (&due_at, Type::INT8),
        ];
        let statement = &P::sql(
            "INSERT INTO sendoff.outbox (id, source, topic, key, headers, body, due_at) \
             VALUES ($1, $2, $3, $4, $5::jsonb, $6, \
                     timestamptz 'epoch' + $7 * interval '1 microsecond')",
        );
        self.client
            .execute_typed(statement, &params)
            .await
            .map(drop)
            .map_err(|error| failed(&error))
    }

    async fn delete(&self, id: &str) -> Result<()> {
        self.client
            .execute(&P::sql("DELETE FROM sendoff.outbox WHERE id = $1"), &[&id])
            .await
            .map(drop)
            .map_err(|error| failed(&error))
    }

    async fn now(&self) -> Result<Timestamp> {
        let row = self
            .client
            .query_one("SELECT (extract(epoch FROM clock_timestamp()) * 1000000)::bigint", &[])
            .await
            .map_err(|error| failed(&error))?;
        Timestamp::from_microsecond(row.get(0))
            .map_err(|error| Error::invalid("reading the time", error.to_string()))
    }

    async fn pass(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }

    async fn age_pairs(&self, by: Duration) -> Result<()> {
        let by = i64::try_from(by.as_micros()).expect("no such age");
        self.client
            .execute(
                &P::sql(
                    "UPDATE sendoff.message_key \
                        SET sent_at = sent_at - $1::bigint * interval '1 microsecond', \
                            kept_at = kept_at - $1::bigint * interval '1 microsecond'",
                ),
                &[&by],
            )
            .await
            .map(drop)
            .map_err(|error| failed(&error))
    }

    async fn set_schema_version(&self, version: u32, usable_from: Option<u32>) -> Result<()> {
        let usable_from = usable_from.map_or("NULL".to_owned(), |from| from.to_string());
        self.client
            .batch_execute(&P::sql(&format!(
                "DELETE FROM sendoff.schema_version WHERE version > {version}; \
                 INSERT INTO sendoff.schema_version (version, checksum, usable_from) \
                 VALUES ({version}, '', {usable_from}) \
                 ON CONFLICT DO NOTHING"
            )))
            .await
            .map_err(|error| failed(&error))
    }
}

/// A request to an open transaction, with its reply channel.
enum Command {
    Send(Vec<Message>, oneshot::Sender<Result<()>>),
    Cancel(String, String, oneshot::Sender<Result<bool>>),
    Draw(oneshot::Sender<Result<Option<i64>>>),
    Run(String, oneshot::Sender<Result<()>>),
    End(bool, oneshot::Sender<Result<()>>),
}

/// A driver's transaction borrows its connection, so both live in a task of their own.
struct Open(mpsc::UnboundedSender<Command>);

impl Open {
    async fn begin(mut client: Client, schema: SchemaName) -> Result<Self> {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let (begun, begins) = oneshot::channel();
        tokio::spawn(async move {
            let mut transaction = match client.transaction().await {
                Ok(transaction) => schema.on(transaction),
                Err(error) => return drop(begun.send(Err(failed(&error)))),
            };
            let _ = begun.send(Ok(()));
            let mut drawn: Option<i64> = None;
            while let Some(command) = receiver.recv().await {
                match command {
                    Command::Send(messages, answer) => {
                        let sent = match drawn.take() {
                            None => transaction.append(&messages).await,
                            Some(seq) => send_at(&transaction, &schema, seq, &messages[0]).await,
                        };
                        let _ = answer.send(sent.map_err(|error| failed(&error)));
                    }
                    Command::Cancel(source, id, answer) => {
                        let cancelled = transaction.cancel_delayed(&source, &id).await;
                        let _ = answer.send(cancelled.map_err(|error| failed(&error)));
                    }
                    Command::Draw(answer) => {
                        let draw = format!("SELECT nextval('{}.outbox_seq_seq')", schema.quoted());
                        let row = transaction.query_typed_one(&draw, &[]).await;
                        drawn = row.as_ref().ok().map(|row| row.get(0));
                        let _ = answer.send(row.map(|_| drawn).map_err(|error| failed(&error)));
                    }
                    Command::Run(statement, answer) => {
                        let run = transaction.batch_execute(&statement).await;
                        let _ = answer.send(run.map_err(|error| failed(&error)));
                    }
                    Command::End(commits, answer) => {
                        let ended = if commits {
                            Transaction::commit(transaction).await
                        } else {
                            transaction.into_inner().rollback().await
                        };
                        let _ = answer.send(ended.map_err(|error| failed(&error)));
                        return;
                    }
                }
            }
        });
        begins.await.expect("an answer")?;
        Ok(Self(sender))
    }

    async fn command<T>(
        &self,
        command: impl FnOnce(oneshot::Sender<Result<T>>) -> Command,
    ) -> Result<T> {
        let (answer, answers) = oneshot::channel();
        assert!(self.0.send(command(answer)).is_ok(), "the transaction is open");
        answers.await.expect("an answer")
    }
}

/// Inserts a message with a seq that was drawn earlier.
async fn send_at(
    transaction: &tokio_postgres::Transaction<'_>,
    schema: &SchemaName,
    seq: i64,
    message: &Message,
) -> std::result::Result<(), tokio_postgres::Error> {
    let body: &[u8] = message.body();
    transaction
        .execute(
            &format!(
                "INSERT INTO {}.outbox (seq, id, source, topic, key, body) \
                 OVERRIDING SYSTEM VALUE VALUES ($1, $2, $3, $4, $5, $6)",
                schema.quoted()
            ),
            &[&seq, &message.id(), &message.source(), &message.topic(), &message.key(), &body],
        )
        .await
        .map(drop)
}

#[async_trait]
impl OpenTransaction for Open {
    async fn send(&mut self, messages: &[Message]) -> Result<()> {
        self.command(|answer| Command::Send(messages.to_vec(), answer)).await
    }

    async fn cancel(&mut self, source: &str, id: &str) -> Result<bool> {
        self.command(|answer| Command::Cancel(source.to_owned(), id.to_owned(), answer)).await
    }

    async fn draw(&mut self) -> Result<Option<i64>> {
        self.command(Command::Draw).await
    }

    async fn savepoint(&mut self, name: &str) -> Result<()> {
        self.command(|answer| Command::Run(format!("SAVEPOINT \"{name}\""), answer)).await
    }

    async fn rollback_to(&mut self, name: &str) -> Result<()> {
        self.command(|answer| Command::Run(format!("ROLLBACK TO SAVEPOINT \"{name}\""), answer))
            .await
    }

    async fn commit(self: Box<Self>) -> Result<()> {
        self.command(|answer| Command::End(true, answer)).await
    }

    async fn rollback(self: Box<Self>) -> Result<()> {
        self.command(|answer| Command::End(false, answer)).await
    }
}

type Postgres = Database<Direct>;

sendoff_conformance::store_suite!(Postgres);

mod through_a_pooler {
    type Postgres = super::Database<super::Pooled>;

    sendoff_conformance::store_suite!(Postgres);
}

mod relays {
    use super::Postgres;

    sendoff_conformance::relay_suite!(Postgres);
}

mod relays_through_a_pooler {
    type Postgres = super::Database<super::Pooled>;

    sendoff_conformance::relay_suite!(Postgres);
}
