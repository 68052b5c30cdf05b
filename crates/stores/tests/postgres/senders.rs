//! Helpers that send with each driver, for tests that apply to all of them.

use diesel_async::{AsyncConnection, AsyncPgConnection};
use sea_orm::{ConnectOptions, Database, TransactionTrait};
use sendoff_core::outbox::Transaction as _;
use sendoff_core::{Message, Outbox};
use sendoff_stores::postgres::send::InTransaction;
use sendoff_stores::postgres::{SchemaName, Within};
use sqlx::postgres::PgPoolOptions;

use crate::postgres::fixture::{connect, message};

/// Returns three messages named after a driver.
fn messages(driver: &str) -> Vec<Message> {
    (1..=3).map(|n| message(&format!("{driver}-{n}"), "k")).collect()
}

fn sorted(sent: &[Vec<Message>]) -> Vec<String> {
    let mut ids: Vec<String> = sent.iter().flatten().map(|sent| sent.id().to_owned()).collect();
    ids.sort();
    ids
}

/// Sends one message and then two with every driver. Returns the committed ids.
pub(crate) async fn send_by_every_driver(url: &str, schema: &SchemaName) -> Vec<String> {
    let ids = send_without_names(url, schema).await;
    let sent = [messages("diesel"), messages("sea-orm")];
    by_diesel(url, Via { schema, emits: false }, &sent[0]).await;
    by_sea_orm(url, Via { schema, emits: false }, &sent[1]).await;
    let mut ids = [ids, sorted(&sent)].concat();
    ids.sort();
    ids
}

/// Like `send_by_every_driver`, for drivers that can avoid named statements. This excludes SeaORM,
/// and diesel-async, which prepares some when it connects.
pub(crate) async fn send_without_names(url: &str, schema: &SchemaName) -> Vec<String> {
    let sent = [messages("tokio"), messages("deadpool"), messages("sqlx")];
    by_tokio_postgres(url, Via { schema, emits: false }, &sent[0]).await;
    by_deadpool(url, Via { schema, emits: false }, &sent[1]).await;
    by_sqlx(url, Via { schema, emits: false }, &sent[2]).await;
    sorted(&sent)
}

/// Like `send_by_every_driver`, through the WAL. Returns the ids in the order of sending.
pub(crate) async fn emit_by_every_driver(url: &str) -> Vec<String> {
    let via = Via { schema: &SchemaName::default(), emits: true };
    let sent = ["tokio", "deadpool", "sqlx", "diesel", "sea-orm"].map(messages);
    by_tokio_postgres(url, via, &sent[0]).await;
    by_deadpool(url, via, &sent[1]).await;
    by_sqlx(url, via, &sent[2]).await;
    by_diesel(url, via, &sent[3]).await;
    by_sea_orm(url, via, &sent[4]).await;
    sent.iter().flatten().map(|sent| sent.id().to_owned()).collect()
}

#[derive(Clone, Copy)]
struct Via<'a> {
    schema: &'a SchemaName,
    emits: bool,
}

impl Via<'_> {
    fn on<T>(self, transaction: T) -> Within<T> {
        let transaction = self.schema.on(transaction);
        if self.emits { transaction.emitting() } else { transaction }
    }
}

async fn by_tokio_postgres(url: &str, via: Via<'_>, messages: &[Message]) {
    let outbox = Outbox::new("test");
    let mut client = connect(url).await;
    let mut transaction = via.on(client.transaction().await.unwrap());
    outbox.send(&mut transaction, &messages[0]).await.unwrap();
    outbox.send_all(&mut transaction, &messages[1..]).await.unwrap();
    transaction.commit().await.unwrap();
}

async fn by_deadpool(url: &str, via: Via<'_>, messages: &[Message]) {
    let outbox = Outbox::new("test");
    let manager = deadpool_postgres::Manager::new(url.parse().unwrap(), tokio_postgres::NoTls);
    let pool = deadpool_postgres::Pool::builder(manager).max_size(2).build().unwrap();
    let mut client = pool.get().await.unwrap();
    let mut transaction = via.on(client.transaction().await.unwrap());
    outbox.send(&mut transaction, &messages[0]).await.unwrap();
    outbox.send_all(&mut transaction, &messages[1..]).await.unwrap();
    transaction.commit().await.unwrap();
}

async fn by_diesel(url: &str, via: Via<'_>, messages: &[Message]) {
    let outbox = Outbox::new("test");
    let mut connection = AsyncPgConnection::establish(url).await.unwrap();
    connection
        .transaction(async |connection| {
            let mut transaction = via.on(InTransaction::of(connection)?);
            outbox.send(&mut transaction, &messages[0]).await?;
            outbox.send_all(&mut transaction, &messages[1..]).await
        })
        .await
        .unwrap();
}

async fn by_sea_orm(url: &str, via: Via<'_>, messages: &[Message]) {
    let outbox = Outbox::new("test");
    let mut options = ConnectOptions::new(url);
    options.max_connections(2).sqlx_logging(false);
    let database = Database::connect(options).await.unwrap();
    let mut transaction = via.on(database.begin().await.unwrap());
    outbox.send(&mut transaction, &messages[0]).await.unwrap();
    outbox.send_all(&mut transaction, &messages[1..]).await.unwrap();
    transaction.commit().await.unwrap();
}

async fn by_sqlx(url: &str, via: Via<'_>, messages: &[Message]) {
    let outbox = Outbox::new("test");
    let pool = PgPoolOptions::new().max_connections(2).connect(url).await.unwrap();
    let mut transaction = via.on(pool.begin().await.unwrap()).unnamed();
    outbox.send(&mut transaction, &messages[0]).await.unwrap();
    outbox.send_all(&mut transaction, &messages[1..]).await.unwrap();
    transaction.commit().await.unwrap();
}
