//! A poison message that aborts the process. The consumer runs in child processes, on SQLite.

use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use sendoff::consumer::ConsumerSettings;
use sendoff::inbox::{DeliveryQuery, InboxAdmin};
use sendoff::nats::{NatsOptions, NatsPublisher, NatsSubscription, SubscriptionOptions};
use sendoff::sqlite::{SqliteOptions, SqliteStore, steps_by_rusqlite};
use sendoff::store::OutboxAdmin;
use sendoff::{Consumer, Message, Publisher};
use sendoff_conformance::servers::Nats;

use crate::consume::{TIMEOUT, billing};

/// Environment variables that configure the child process.
const NATS: &str = "SENDOFF_TEST_DEATH_NATS";
const DATABASE: &str = "SENDOFF_TEST_DEATH_DATABASE";
const DEATHS: u32 = 3;

fn store(path: &Path) -> Arc<SqliteStore> {
    let options = SqliteOptions { create: true, ..SqliteOptions::default() };
    Arc::new(SqliteStore::open(path, options).unwrap())
}

/// The child process's entry point. It is not a test on its own.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "the process that the test beside it starts"]
async fn child_process() {
    let (url, path) = (std::env::var(NATS).unwrap(), std::env::var(DATABASE).unwrap());
    let steps = steps_by_rusqlite(Path::new(&path), |transaction, message| {
        if message.id() == "poison" {
            std::process::abort();
        }
        transaction.execute("INSERT INTO invoices VALUES (?1)", [message.id()])?;
        Ok(())
    });
    let ack_wait = Duration::from_millis(600);
    let options = SubscriptionOptions { ack_wait, ..SubscriptionOptions::default() };
    let subscription = Arc::new(NatsSubscription::new(&url, &billing(), options).unwrap());
    let settings = ConsumerSettings {
        deaths_max: DEATHS,
        lease: Duration::from_millis(500),
        ..ConsumerSettings::default()
    };
    let store = store(Path::new(&path));
    let watcher = Arc::clone(&store);
    let settled = async move {
        let query = DeliveryQuery { rows_max: 10, ..DeliveryQuery::default() };
        let database = rusqlite::Connection::open(&path).unwrap();
        let done = move || -> i64 {
            database.query_row("SELECT count(*) FROM invoices", [], |row| row.get(0)).unwrap()
        };
        while watcher.quarantined_deliveries(&query).await.unwrap().is_empty() || done() < 8 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let consumer = Consumer::new(&billing(), subscription, store, steps, settings).unwrap();
    consumer.continue_after_quarantine().run(settled).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_that_aborts_the_process_ends_in_quarantine_and_all_others_are_applied() {
    let nats = Nats::start().unwrap();
    let url = format!("{}/SHOP?create=true", nats.url());
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("billing.db");
    let store = store(&path);
    store.migrate().await.unwrap();
    let database = rusqlite::Connection::open(&path).unwrap();
    database.execute_batch("CREATE TABLE invoices (order_id TEXT)").unwrap();
    let publisher = NatsPublisher::new(&url, NatsOptions::default()).unwrap();
    for id in ["1", "2", "3", "4", "poison", "5", "6", "7", "8"] {
        // Message 8 shares the poison message's key, so it waits until that one is quarantined.
        let key = if id == "8" { "poison" } else { id };
        let placed = Message::builder("shop", "orders.placed").id(id).key(key).build().unwrap();
        publisher.publish(&placed).await.unwrap();
    }
    let mut deaths = 0;
    loop {
        let program = std::env::current_exe().unwrap();
        let mut child = Command::new(program);
        child
            .args(["--ignored", "--exact", "consume::poison::child_process"])
            .stdout(Stdio::null());
        child.stderr(Stdio::null()).env(NATS, &url).env(DATABASE, &path);
        let ended = tokio::task::spawn_blocking(move || child.status().unwrap());
        let ended = tokio::time::timeout(TIMEOUT, ended).await.unwrap().unwrap();
        if ended.success() {
            break;
        }
        deaths += 1;
        assert!(deaths <= DEATHS, "it dies without end");
    }
    assert_eq!(deaths, DEATHS);
    let query = DeliveryQuery { rows_max: 10, ..DeliveryQuery::default() };
    let quarantined = store.quarantined_deliveries(&query).await.unwrap();
    let ids: Vec<&str> = quarantined.iter().map(|one| one.id.as_str()).collect();
    assert_eq!(
        (ids.as_slice(), quarantined[0].reason.as_str()),
        (["poison"].as_slice(), "attempts")
    );
    let mut rows = database.prepare("SELECT order_id FROM invoices ORDER BY 1").unwrap();
    let rows: Vec<String> =
        rows.query_map([], |row| row.get(0)).unwrap().collect::<Result<_, _>>().unwrap();
    assert_eq!(rows, ["1", "2", "3", "4", "5", "6", "7", "8"], "each applied, and one time");
}
