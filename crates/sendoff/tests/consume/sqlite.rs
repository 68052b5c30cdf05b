//! SQLite: rusqlite and sqlx.

use std::path::Path;
use std::sync::Arc;

use sendoff::barrier::{Barriers, Outcome};
use sendoff::consumer::{ConsumerSettings, Step};
use sendoff::inbox::{DeliveryQuery, InboxAdmin};
use sendoff::nats::{NatsOptions, NatsPublisher, NatsSubscription, SubscriptionOptions};
use sendoff::sqlite::{SqliteOptions, SqliteStore, steps_by_rusqlite, steps_by_sqlx};
use sendoff::store::OutboxAdmin;
use sendoff::{Consumer, Message, Outbox, Publisher};
use sendoff_conformance::servers::Nats;
use sendoff_core::consumer::ConsumerStore;
use sqlx::sqlite::{SqliteConnectOptions, SqlitePoolOptions};

use crate::consume::{
    TIMEOUT, Tries, assert_applied_once, billing, handler_result, invoiced, round,
};

async fn applies_once(steps: impl AsyncFnOnce(&Path) -> Arc<dyn Step>) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("billing.db");
    let options = SqliteOptions { create: true, ..SqliteOptions::default() };
    let store = Arc::new(SqliteStore::open(&path, options).unwrap());
    let database = rusqlite::Connection::open(&path).unwrap();
    database.execute_batch("CREATE TABLE invoices (order_id TEXT)").unwrap();
    let steps = steps(&path).await;
    let counters = round(Arc::clone(&store), steps).await;
    let mut rows = database.prepare("SELECT order_id FROM invoices").unwrap();
    let rows = rows.query_map([], |row| row.get(0)).unwrap().collect::<Result<_, _>>().unwrap();
    assert_applied_once(store.as_ref(), counters, rows).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn steps_by_rusqlite_apply_each_message_once() {
    applies_once(async |path| {
        let tries = Tries::default();
        steps_by_rusqlite(path, move |transaction, message| {
            transaction.execute("INSERT INTO invoices VALUES (?1)", [message.id()])?;
            Outbox::new("billing").send_blocking(transaction, &invoiced(message)?)?;
            Barriers::new().ack_blocking(transaction, "batch", message.id(), Outcome::ok())?;
            handler_result(message, &tries)
        })
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn steps_by_sqlx_on_sqlite_apply_each_message_once() {
    applies_once(async |path| {
        let options = SqliteConnectOptions::new().filename(path);
        let options = options.busy_timeout(std::time::Duration::from_secs(10));
        let pool = SqlitePoolOptions::new().max_connections(2).connect_with(options).await.unwrap();
        let tries = Tries::default();
        steps_by_sqlx(pool, move |transaction, message| {
            let tries = tries.clone();
            Box::pin(async move {
                let insert = sqlx::query("INSERT INTO invoices VALUES (?1)").bind(message.id());
                insert.execute(&mut **transaction).await?;
                Outbox::new("billing").send(transaction, &invoiced(message)?).await?;
                Barriers::new().ack(transaction, "batch", message.id(), Outcome::ok()).await?;
                handler_result(message, &tries)
            })
        })
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_timed_out_handler_releases_the_database_before_quarantine() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("billing.db");
    let options = SqliteOptions { create: true, ..SqliteOptions::default() };
    let store = Arc::new(SqliteStore::open(&path, options).unwrap());
    store.migrate().await.unwrap();
    let nats = Nats::start().unwrap();
    let url = format!("{}/SHOP?create=true", nats.url());
    let publisher = NatsPublisher::new(&url, NatsOptions::default()).unwrap();
    publisher.publish(&Message::builder("shop", "orders.placed").build().unwrap()).await.unwrap();
    let pool = SqlitePoolOptions::new().connect_with(SqliteConnectOptions::new().filename(&path));
    // The handler hangs after a write, so it holds the database's write lock.
    let steps = steps_by_sqlx(pool.await.unwrap(), |transaction, message| {
        Box::pin(async move {
            Outbox::new("billing").send(transaction, &invoiced(message)?).await?;
            std::future::pending().await
        })
    });
    let subscription = NatsSubscription::new(&url, &billing(), SubscriptionOptions::default());
    let settings = ConsumerSettings {
        handler_timeout: std::time::Duration::from_millis(300),
        attempts_max: Some(1),
        ..ConsumerSettings::default()
    };
    let inbox = Arc::clone(&store) as Arc<dyn ConsumerStore>;
    let consumer =
        Consumer::new(&billing(), Arc::new(subscription.unwrap()), inbox, steps, settings).unwrap();
    let query = DeliveryQuery { rows_max: 1, ..DeliveryQuery::default() };
    let quarantined = async {
        let begun = std::time::Instant::now();
        while store.quarantined_deliveries(&query).await.unwrap().is_empty() {
            assert!(begun.elapsed() < TIMEOUT, "it is quarantined");
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    let counters = consumer.run(quarantined).await.unwrap();
    assert_eq!((counters.quarantined, counters.store_failures), (1, 0));
    assert_eq!(store.stats().await.unwrap().pending, 0, "what it had sent is undone");
}
