//! Renewals that write only the heartbeat, because the lanes' expiry is written ahead.

use std::time::Duration;

use sendoff_core::store::{
    Ask, ClaimRequest, ClaimStore, LeaseRequest, OutboxAdmin, OutboxStore, RelayId,
};
use sendoff_stores::postgres::PostgresStore;
use tokio_postgres::Client;

use crate::postgres::fixture::{Owner, connect, message, migrated, open, retry};

const DIE: &str = "UPDATE sendoff.relay SET lease_until = now() - interval '1 s'";

/// The owner of every lane, whose leases are written ahead.
struct Scene {
    store: PostgresStore,
    url: String,
    owner: Owner,
    client: Client,
}

impl Scene {
    async fn new() -> Self {
        let (store, url) = migrated().await;
        store.send_all(&[message("1", "k")]).await.unwrap();

        let client = connect(&url).await;
        let scene = Self { owner: Owner::of(&store).await, store, url, client };
        scene.renew().await;
        assert!(scene.is_ahead().await);
        scene
    }

    fn request(&self) -> LeaseRequest {
        LeaseRequest {
            relay: self.owner.id.clone(),
            target: None,
            ttl: Duration::from_secs(600),
            keep: self.owner.lanes.clone(),
            release: Vec::new(),
            ask: Ask::Share,
        }
    }

    async fn renew(&self) {
        assert_eq!(self.store.lease(&self.request()).await.unwrap().lanes, self.owner.lanes);
    }

    async fn is_ahead(&self) -> bool {
        let query = "SELECT max(lease_until) > now() + interval '600 s' FROM sendoff.lane";
        self.client.query_one(query, &[]).await.unwrap().get(0)
    }

    async fn versions(&self) -> String {
        let query = "SELECT string_agg(xmin::text, ' ' ORDER BY lane) FROM sendoff.lane";
        self.client.query_one(query, &[]).await.unwrap().get(0)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn renewals_write_no_lane_and_the_lease_ends_with_the_heartbeat() {
    let scene = Scene::new().await;
    let before = scene.versions().await;
    for _ in 0..50 {
        scene.renew().await;
    }
    assert_eq!(scene.versions().await, before);

    let other = open(&scene.url);
    let rows = scene.owner.rows(&scene.store).await;
    assert_eq!(Owner::of(&other).await.lanes, []);
    scene.client.batch_execute(DIE).await.unwrap();
    assert_eq!(Owner::of(&other).await.lanes.len(), 64);
    let late = [scene.owner.result(&rows[0], retry("too late"))];
    assert_eq!(scene.store.settle(&scene.owner.id, &late).await.unwrap().fenced, [rows[0].seq]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_row_lock_relay_takes_over_when_the_heartbeat_ends() {
    let scene = Scene::new().await;
    let request = ClaimRequest {
        relay: RelayId::new(),
        target: None,
        target_name: "default".to_owned(),
        after: 0,
        rows_max: 1,
        bytes_max: 1_000,
        lasts: Duration::from_secs(60),
    };
    assert!(scene.store.claim(&request).await.is_err());
    scene.client.batch_execute(DIE).await.unwrap();
    assert!(scene.store.claim(&request).await.unwrap().is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_written_ahead_after_leaving() {
    let scene = Scene::new().await;
    scene.renew().await;
    assert!(scene.is_ahead().await);
    let mut leave = LeaseRequest { ask: Ask::Leave, ..scene.request() };
    leave.keep.truncate(1);
    assert_eq!(scene.store.lease(&leave).await.unwrap().lanes, leave.keep);
    assert!(!scene.is_ahead().await);
}

#[tokio::test]
async fn a_renewal_stores_a_low_watermark_that_has_moved_far_or_back() {
    let scene = Scene::new().await;
    let query = "SELECT floor FROM sendoff.lane WHERE lane = 7";

    for (floor, stored) in [(10_000, 0), (10_001, 10_001), (10_000, 10_000)] {
        let mut request = scene.request();
        request.keep[7].floor = floor;

        assert_eq!(scene.store.lease(&request).await.unwrap().lanes, request.keep);
        assert_eq!(scene.client.query_one(query, &[]).await.unwrap().get::<_, i64>(0), stored);
    }
}

#[tokio::test]
async fn a_renewal_notices_a_new_relay_a_lost_lane_and_a_free_one() {
    let scene = Scene::new().await;
    let other = Owner::of(&open(&scene.url)).await;
    assert_eq!(scene.store.lease(&scene.request()).await.unwrap().share, 32);

    let take = "UPDATE sendoff.lane SET owner = $1, epoch = epoch + 1 WHERE lane = 7";
    scene.client.execute(take, &[&other.id.as_str()]).await.unwrap();
    let keep = scene.store.lease(&scene.request()).await.unwrap().lanes;
    assert_eq!(keep.len(), 63);

    scene.client.execute(&format!("{DIE} WHERE id = $1"), &[&other.id.as_str()]).await.unwrap();
    let request = LeaseRequest { keep, ..scene.request() };
    assert_eq!(scene.store.lease(&request).await.unwrap().lanes.len(), 64);
}

/// The other relay has seen the heartbeat end. Its takeover is not committed when the renewal begins.
#[tokio::test]
async fn a_renewal_waits_for_a_takeover_in_progress() {
    let scene = Scene::new().await;
    let take = "BEGIN; SELECT pg_advisory_xact_lock(7236834120711234150); \
                UPDATE sendoff.lane SET owner = 'other', epoch = epoch + 1";
    scene.client.batch_execute(take).await.unwrap();

    let commit = async {
        tokio::time::sleep(Duration::from_millis(500)).await;
        scene.client.batch_execute("COMMIT").await.unwrap();
    };
    let request = scene.request();
    let (grant, ()) = tokio::join!(scene.store.lease(&request), commit);

    assert_eq!(grant.unwrap().lanes, []);
}
