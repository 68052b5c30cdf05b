//! A send that writes its row long after it has reserved its seq keeps its place in its key's order.

#![allow(clippy::unwrap_used, reason = "a failed set-up fails the test")]

use std::sync::Arc;
use std::time::Duration;

use sendoff_conformance::OutboxSubject;
use sendoff_core::Relay;
use sendoff_core::memory::MemoryPublisher;
use sendoff_core::relay::RowLockRelay;
use tokio::time::{sleep, timeout};

use super::database::Database;

const INSERT: &str = "INSERT INTO sendoff_outbox (seq, id, source, topic, `key`) VALUES";

/// Seq 50 is free, as if a stalled `INSERT` had reserved it. Its row appears once the floors have passed it.
async fn send_late(database: &Database, target: &MemoryPublisher, floors_rise_in: Duration) {
    let sends = async {
        database.run(&format!("{INSERT} (200, 'first', 'shop', 't', 'ada')")).await.unwrap();
        target.delivered(1).await;
        sleep(floors_rise_in).await;

        let rows = "(50, 'stalled', 'shop', 't', 'ada'), (201, 'next', 'shop', 't', 'ada')";
        database.run(&format!("{INSERT} {rows}")).await.unwrap();
        target.delivered(3).await;
    };

    timeout(Duration::from_secs(60), sends).await.unwrap();
    assert_eq!(target.ids(), ["first", "stalled", "next"]);
}

#[tokio::test]
async fn a_lane_relay_publishes_it_before_the_keys_next_message() {
    let database = Database::migrated().await.unwrap();
    database.run("ALTER TABLE sendoff_outbox AUTO_INCREMENT = 200").await.unwrap();
    database.run("UPDATE sendoff_lane SET low_watermark = 100").await.unwrap();

    let target = Arc::new(MemoryPublisher::new());
    let relay = Relay::builder(database.open().await.unwrap().outbox(), target.clone());
    relay.build().unwrap().run(send_late(&database, &target, Duration::ZERO)).await;
}

#[tokio::test]
async fn a_row_lock_relay_publishes_it_before_the_keys_next_message() {
    let database = Database::migrated().await.unwrap();
    let store = database.open().await.unwrap().row_locks().unwrap();

    let target = Arc::new(MemoryPublisher::new());
    let relay = RowLockRelay::builder(store, target.clone()).build().unwrap();
    relay.run(send_late(&database, &target, Duration::from_millis(2_200))).await;
}
