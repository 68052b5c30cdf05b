//! Stall detection on DynamoDB.

use std::sync::Arc;
use std::time::Duration;

use sendoff_core::memory::MemoryPublisher;
use sendoff_core::relay::StallDetector;
use sendoff_core::store::{Ask, LeaseRequest, OutboxAdmin, OutboxStore, RelayId, StallCause};
use sendoff_core::time::Clock;
use sendoff_core::{Message, Relay};

use crate::dynamodb::fixture::Fixture;

#[tokio::test]
async fn a_due_message_without_a_relay_is_a_stall_and_publishes_are_progress() {
    let fixture = Fixture::bare(Clock::system());
    let store = Arc::new(fixture.open().await);
    store.migrate().await.unwrap();
    let message = || [Message::builder("s", "t").build().unwrap()];
    store.send_all(&message()).await.unwrap();
    tokio::time::sleep(Duration::from_millis(400)).await;
    let mut detector = StallDetector::new(store.clone()).interval(Duration::ZERO);
    // On a slow machine one call has time for a single check only.
    detector.diagnose().await.unwrap();
    assert_eq!(detector.diagnose().await.unwrap().unwrap().cause, StallCause::NoRelay);
    let relay = Relay::builder(store.clone(), Arc::new(MemoryPublisher::new())).build().unwrap();
    relay.run_once(store.clone(), std::future::pending()).await.unwrap();
    assert_eq!(detector.diagnose().await.unwrap(), None);
    store.send_all(&message()).await.unwrap();
    assert_eq!(store.check_progress().await.unwrap().published, Some(1));
}

/// A relay with another target stands by when it finds this.
#[tokio::test]
async fn a_heartbeat_names_its_relays_target() {
    let fixture = Fixture::bare(Clock::system());
    let store = fixture.open().await;
    store.migrate().await.unwrap();

    let request = LeaseRequest {
        relay: RelayId::new(),
        target: Some("scripts:tenants".to_owned()),
        ttl: Duration::from_secs(3_600),
        keep: Vec::new(),
        release: Vec::new(),
        ask: Ask::Share,
    };
    store.lease(&request).await.unwrap();

    let heartbeats = store.heartbeats().await.unwrap();
    let targets = Vec::from_iter(heartbeats.into_iter().map(|heartbeat| heartbeat.target));
    assert_eq!(targets, [request.target]);
}
