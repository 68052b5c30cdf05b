//! Renewals that write only the heartbeat, because the lanes' expiry is written ahead.

#![allow(clippy::unwrap_used, reason = "a failed set-up fails the test")]

use sendoff_conformance::OutboxSubject;
use sendoff_core::store::{ClaimRequest, RelayId};

use super::database::Database;
use super::relay::{LONG, TestRelay, keyed};

const DIE: &str = "UPDATE sendoff_relay SET lease_until = 1";

async fn lanes(database: &Database) -> Vec<(i64, i64)> {
    database.query("SELECT lease_until, low_watermark FROM sendoff_lane ORDER BY lane").await
}

async fn is_ahead(database: &Database) -> bool {
    let query =
        "SELECT MAX(lease_until) > (SELECT MAX(lease_until) FROM sendoff_relay) FROM sendoff_lane";
    database.query(query).await[0]
}

async fn renewed_once() -> (Database, TestRelay) {
    let database = Database::migrated().await.unwrap();
    let mut relay = TestRelay::start(&database).await;

    relay.renew().await.unwrap();
    assert!(is_ahead(&database).await);
    (database, relay)
}

#[tokio::test]
async fn renewals_write_no_lane_and_the_lease_ends_with_the_heartbeat() {
    let (database, mut relay) = renewed_once().await;
    let before = lanes(&database).await;

    let mut other = TestRelay::start(&database).await;
    for _ in 0..5 {
        relay.renew().await.unwrap();
        other.renew().await.unwrap();
    }
    assert_eq!((lanes(&database).await, other.lanes.len()), (before, 0));

    database.run(DIE).await.unwrap();
    other.renew().await.unwrap();
    assert_eq!(other.lanes.len(), 64);
}

#[tokio::test]
async fn a_renewal_stores_a_low_watermark_that_has_moved_far_or_back() {
    let (database, mut relay) = renewed_once().await;

    for (floor, stored) in [(10_000, 0), (10_001, 10_001), (10_000, 10_000)] {
        relay.lanes[7].floor = floor;
        relay.renew().await.unwrap();

        assert_eq!((relay.lanes[7].floor, lanes(&database).await[7].1), (floor, stored));
    }
}

#[tokio::test]
async fn a_row_lock_relay_takes_over_when_the_heartbeat_ends() {
    let (database, relay) = renewed_once().await;
    relay.send(&[keyed("1", "k")]).await;

    let claims = relay.store.row_locks().unwrap();
    let request = ClaimRequest {
        relay: RelayId::new(),
        target: None,
        target_name: "default".to_owned(),
        after: 0,
        rows_max: 1,
        bytes_max: 1_000,
        lasts: LONG,
    };
    assert!(claims.claim(&request).await.is_err());

    database.run(DIE).await.unwrap();
    assert!(claims.claim(&request).await.unwrap().is_some());
}
