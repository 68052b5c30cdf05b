//! Relays on a server that has only two connections for them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use sendoff_core::memory::MemoryPublisher;
use sendoff_core::relay::{RowLockRelay, RowLockSettings};
use sendoff_core::store::{Ask, LeaseRequest, OutboxAdmin, OutboxStore, StallCause};
use sendoff_stores::postgres::PostgresStore;
use tokio::time::timeout;
use tokio_postgres::Client;

use crate::postgres::fixture::{Owner, connect, eventually, message, migrated, open};
use crate::postgres::running::{drained, relay};

/// A store whose role may open two connections.
async fn limited(url: &str) -> PostgresStore {
    let (server, name) = url.rsplit_once('/').unwrap();
    let (host, role) = (server.rsplit_once('@').unwrap().1, format!("two_{name}"));
    let create = format!(
        "CREATE ROLE {role} LOGIN CONNECTION LIMIT 2; GRANT USAGE ON SCHEMA sendoff TO {role}; \
         GRANT ALL ON ALL TABLES IN SCHEMA sendoff TO {role}; \
         GRANT ALL ON ALL SEQUENCES IN SCHEMA sendoff TO {role}; \
         GRANT ALL ON ALL FUNCTIONS IN SCHEMA sendoff TO {role}"
    );
    connect(url).await.batch_execute(&create).await.unwrap();
    open(&format!("postgres://{role}@{host}/{name}"))
}

async fn send(store: &PostgresStore) {
    let messages: Vec<_> = (0..2_000).map(|n| message(&n.to_string(), &n.to_string())).collect();
    store.send_all(&messages).await.unwrap();
}

/// Waits until exactly `count` of Sendoff's connections match `condition`.
async fn await_sessions(client: &Client, condition: &str, count: i64) {
    let query = format!(
        "SELECT count(*) FROM pg_stat_activity \
          WHERE datname = current_database() AND application_name = 'sendoff' AND {condition}"
    );
    let found = async || client.query_one(&query, &[]).await.unwrap().get::<_, i64>(0);
    eventually(condition, || async { (found().await == count).then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lane_relay_delivers_with_two_connections() {
    let ((store, url), target) = (migrated().await, MemoryPublisher::new());
    let relay = relay(limited(&url).await, &target);
    send(&store).await;
    drained(&store).await;
    assert_eq!(*relay.failures.lock().unwrap(), []);
    relay.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_row_lock_relay_delivers_with_two_connections() {
    let ((store, url), target) = (migrated().await, Arc::new(MemoryPublisher::new()));
    // The default batch of one would take 2,000 commits in turn, which tests the machine's speed.
    let settings = RowLockSettings { batch: 50, ..RowLockSettings::default() };
    let relay = RowLockRelay::builder(Arc::new(limited(&url).await), target);
    let relay = relay.settings(settings).build().unwrap();
    send(&store).await;
    relay.run(drained(&store).map(drop)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocked_fetches_leave_a_connection_for_leases_and_stall_checks() {
    let (_, url) = migrated().await;
    let store = limited(&url).await;
    store.news().await.unwrap();
    let owner = Owner::of(&store).await;
    let (locker, watcher) = (connect(&url).await, connect(&url).await);
    locker.batch_execute("BEGIN; LOCK sendoff.outbox").await.unwrap();
    let renewal = LeaseRequest {
        relay: owner.id.clone(),
        target: None,
        ttl: Duration::from_secs(600),
        keep: owner.lanes.clone(),
        release: Vec::new(),
        ask: Ask::Share,
    };
    let urgent = async {
        await_sessions(&watcher, "wait_event_type = 'Lock'", 1).await;
        assert_eq!(store.lease(&renewal).await.unwrap().lanes.len(), 64);
        let fault = store.check_progress().await.unwrap().fault.unwrap();
        assert_eq!(fault.cause, StallCause::Locked);
        locker.batch_execute("ROLLBACK").await.unwrap();
    };
    // A fetch fails the test if it times out first.
    tokio::join!(join_all((0..4).map(|_| owner.rows(&store))), urgent);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_grow_to_the_limit_and_shrink_to_two() {
    let (_, url) = migrated().await;
    let store = open(&url).with_connections_max(5);
    let owner = Owner::of(&store).await;
    let (locker, watcher) = (connect(&url).await, connect(&url).await);
    locker.batch_execute("BEGIN; LOCK sendoff.outbox").await.unwrap();
    let watch = async {
        await_sessions(&watcher, "wait_event_type = 'Lock'", 4).await;
        await_sessions(&watcher, "true", 5).await;
        locker.batch_execute("ROLLBACK").await.unwrap();
    };
    tokio::join!(join_all((0..10).map(|_| owner.rows(&store))), watch);
    await_sessions(&watcher, "true", 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_connection_listens_fetches_and_answers_admin_calls() {
    let (_, url) = migrated().await;
    let (store, client) = (open(&url), connect(&url).await);
    store.news().await.unwrap();
    Owner::of(&store).await.rows(&store).await;
    store.stats().await.unwrap();
    await_sessions(&client, "true", 1).await;
    client.batch_execute("NOTIFY sendoff_outbox").await.unwrap();
    timeout(Duration::from_secs(4), store.news()).await.unwrap().unwrap();
}
