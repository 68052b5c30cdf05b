//! Relays on a server that has only two connections for them.

#![allow(clippy::unwrap_used, reason = "a failed set-up fails the test")]

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use mysql_async::prelude::Queryable;
use sendoff_conformance::servers::MySql;
use sendoff_core::Relay;
use sendoff_core::memory::MemoryPublisher;
use sendoff_core::relay::RowLockRelay;
use sendoff_core::store::StallCause;
use sendoff_stores::mysql::{MySqlOptions, MySqlStore};
use tokio::time::{sleep, timeout};

use super::database::Database;
use super::relay::{TestRelay, keyed};

/// A migrated database, and the URL of a user that may open two connections to it.
async fn start() -> (MySql, Database, String) {
    let server = MySql::start_with(&[]).unwrap();
    let root = Database::at(&server.create_database("shop").unwrap());
    super::database::open(&root.url).unwrap().admin().migrate().await.unwrap();
    let user = "CREATE USER two@'127.0.0.1' WITH MAX_USER_CONNECTIONS 2;
        GRANT ALL ON shop.* TO two@'127.0.0.1'";
    root.run(user).await.unwrap();
    let url = root.url.replace("root@", "two@");
    (server, root, url)
}

/// Waits until a query returns a row.
async fn until(database: &Database, query: &str) {
    let found = async {
        while database.query::<i64>(query).await.is_empty() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(Duration::from_secs(60), found).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_kinds_of_relay_deliver_with_two_connections() {
    let (_server, root, url) = start().await;
    let sender = super::database::open(&root.url).unwrap();
    let deliver = async |round: &str| {
        let messages: Vec<_> =
            (0..1_000).map(|n| keyed(&format!("{round}{n}"), &n.to_string())).collect();
        sender.admin().send_all(&messages).await.unwrap();
        until(&root, "SELECT COUNT(*) FROM sendoff_outbox HAVING COUNT(*) = 0").await;
    };
    let store = Arc::new(MySqlStore::open(&url, &MySqlOptions::default()).unwrap());
    let target = Arc::new(MemoryPublisher::new());
    Relay::builder(store.clone(), target.clone()).build().unwrap().run(deliver("lanes")).await;
    RowLockRelay::builder(store, target).build().unwrap().run(deliver("locks")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocked_fetches_leave_a_connection_for_stall_checks() {
    let (_server, root, url) = start().await;
    let relay = TestRelay::start(&Database::at(&url)).await;
    let mut locker = root.transaction().await;
    locker.query_drop("LOCK TABLES sendoff_outbox WRITE").await.unwrap();
    let check = async {
        let waiting = "SELECT 1 FROM information_schema.processlist \
                        WHERE user = 'two' AND state LIKE 'Waiting for table%'";
        until(&root, waiting).await;
        let fault = relay.store.outbox().check_progress().await.unwrap().fault.unwrap();
        assert_eq!(fault.cause, StallCause::Locked);
        locker.query_drop("UNLOCK TABLES").await.unwrap();
    };
    // A fetch fails the test if it times out first.
    tokio::join!(join_all((0..4).map(|_| relay.fetch())), check);
}
