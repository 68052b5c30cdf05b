//! With `wake_on_send`, a commit wakes the relays, and never fails for that. Relays wake the workers.

use std::sync::Arc;
use std::time::Duration;

use sendoff_core::store::doctor::Limits;
use sendoff_core::store::{Doctor, OutboxAdmin, OutboxStore};
use tokio::time::timeout;

use super::database::{Database, Server, Session};
use super::lines::Lines;
use super::running::within;
use crate::postgres::{PostgresOptions, PostgresStore, SchemaName};

const LIMIT: Duration = Duration::from_secs(30);
const QUIET: Duration = Duration::from_millis(300);

const SEND: &str = "SELECT sendoff.send('t')";
const TURN_ON: &str = "SELECT sendoff.wake_on_send(true)";
const TURN_OFF: &str = "SELECT sendoff.wake_on_send(false)";

async fn turned_on(server: &Server) -> (Database, Session) {
    let database = server.migrated_database().await;
    let mut session = database.session().await;
    session.run(TURN_ON).await;
    (database, session)
}

async fn assert_woken(relay: &PostgresStore, times: usize) {
    for _ in 0..times {
        timeout(LIMIT, relay.news()).await.unwrap().unwrap();
    }
    assert!(timeout(QUIET, relay.news()).await.is_err(), "woken more than {times} times");
}

async fn doctor_warns(database: &Database) -> Option<bool> {
    let findings = database.postgres().examine(&Limits::default()).await;
    findings
        .iter()
        .find(|finding| finding.check == "wake-on-send")
        .map(|finding| finding.next.is_some())
}

/// A new connection counts as a wake-up.
async fn listening(relay: Arc<PostgresStore>) -> Arc<PostgresStore> {
    assert_woken(&relay, 1).await;
    relay
}

#[tokio::test]
async fn a_commit_wakes_the_relay_only_while_that_is_on() {
    let server = Server::postgres(&[]);
    let database = server.migrated_database().await;
    let relay = listening(database.postgres()).await;
    let mut sender = database.session().await;
    sender.run(SEND).await;
    assert_woken(&relay, 0).await;

    sender.run(&format!("{TURN_ON}; {TURN_ON}")).await;
    database.store().admin().migrate().await.unwrap();
    assert_eq!(doctor_warns(&database).await, Some(false));

    let mut slow_sender = database.session().await;
    slow_sender.run(&format!("BEGIN; {SEND}")).await;

    assert_eq!(relay.last_notified_send(), None);

    // The two repeats are for commits that overlapped this one.
    sender.run(SEND).await;
    assert_woken(&relay, 3).await;
    assert!(relay.last_notified_send().is_some());

    slow_sender.run("ROLLBACK").await;
    sender.run(TURN_OFF).await;
    assert_eq!(doctor_warns(&database).await, None);
    sender.run(SEND).await;
    assert_woken(&relay, 0).await;
}

#[tokio::test]
async fn each_schema_has_its_own_wake_ups() {
    let server = Server::postgres(&[]);
    let (database, mut sender) = turned_on(&server).await;
    let options = PostgresOptions {
        schema: SchemaName::new("Shop 2").unwrap(),
        ..PostgresOptions::default()
    };
    let other = Arc::new(PostgresStore::new(&database.address, options).unwrap());
    other.migrate().await.unwrap();

    let other = listening(other).await;
    let usual = listening(database.postgres()).await;
    sender.run(r#"SELECT "Shop 2".wake_on_send(true); SELECT "Shop 2".send('t')"#).await;
    assert_woken(&other, 3).await;
    assert_woken(&usual, 0).await;
}

#[tokio::test]
async fn a_sender_can_prepare_its_transaction() {
    let server = Server::postgres(&[("max_prepared_transactions", "1")]);
    let (database, mut sender) = turned_on(&server).await;

    assert_eq!(doctor_warns(&database).await, Some(true));

    sender.run(&format!("BEGIN; {SEND}; PREPARE TRANSACTION 'sale'")).await;
    sender.run("COMMIT PREPARED 'sale'").await;
    assert_eq!(sender.count("sendoff_outbox").await, 1);
}

#[tokio::test]
async fn sends_stop_notifying_long_before_a_stuck_listener_fills_the_queue() {
    let server = Server::postgres(&[]);
    let (database, mut sender) = turned_on(&server).await;
    let mut stuck = database.session().await;
    stuck.run("LISTEN news").await;
    stuck.run("BEGIN").await;

    // Each takes a page, and a hundredth of the queue has 10,486.
    sender.run("SELECT count(pg_notify('news', n || repeat('x', 4100))) FROM generate_series(1, 10600) n").await;
    let relay = listening(database.postgres()).await;
    sender.run(SEND).await;
    assert_woken(&relay, 0).await;

    stuck.run("ROLLBACK").await;
    let is_empty = "pg_notification_queue_usage() AS used WHERE used < 0.001";
    assert!(within(LIMIT, async || sender.count(is_empty).await == 1).await);
    sender.run(SEND).await;
    assert_woken(&relay, 3).await;
}

#[tokio::test]
async fn at_most_one_sender_waits_for_the_applications_own_notification() {
    let server = Server::postgres(&[
        ("synchronous_standby_names", "absent"),
        ("synchronous_commit", "local"),
    ]);
    let (database, mut sender) = turned_on(&server).await;
    let waiting_for = |event: &str| format!("pg_stat_activity WHERE wait_event = '{event}'");

    // This commit keeps the queue's lock while it waits for the standby.
    let mut application = database.session().await;
    tokio::spawn(async move {
        application.run("SET synchronous_commit = on; CREATE TABLE news (); NOTIFY news").await
    });
    assert!(within(LIMIT, async || sender.count(&waiting_for("SyncRep")).await == 1).await);

    sender.run(&format!("BEGIN; SET LOCAL lock_timeout = 500; {SEND}; COMMIT")).await;

    let mut unlucky = database.session().await;
    let unlucky = tokio::spawn(async move { unlucky.run(SEND).await });
    assert!(within(LIMIT, async || sender.count(&waiting_for("object")).await == 1).await);
    timeout(LIMIT, sender.run(SEND)).await.unwrap();

    sender.run(&format!("SELECT pg_cancel_backend(pid) FROM {}", waiting_for("SyncRep"))).await;
    unlucky.await.unwrap();
    assert_eq!(sender.count("sendoff_outbox").await, 3);
}

#[tokio::test]
async fn a_fan_out_wakes_the_workers_of_other_processes() {
    let server = Server::postgres(&[]);
    let database = server.migrated_database().await;
    let worker = database.store().deliveries().unwrap();
    timeout(LIMIT, worker.news()).await.unwrap();

    let mut relay = Lines::new(&database).await;
    for key in 0..3 {
        let (woken, _) = tokio::join!(timeout(LIMIT, worker.news()), relay.append([key]));
        woken.unwrap();
    }
    assert!(timeout(QUIET, worker.news()).await.is_err());
}
