//! Renewals that write only the heartbeat, because the lane's expiry is written ahead.

use sendoff_core::store::{
    ActionOutcome, Ask, LaneLease, LeaseRequest, MessageAction, MessageRef, OutboxAdmin,
    OutboxStore, RelayId,
};

use super::fixture::{Fixture, TIMEOUT, message, request};

const DIE: &str = "UPDATE sendoff_relay SET lease_until = 1";
const EXPIRY: &str = "SELECT lease_until FROM sendoff_lane";
const HEARTBEAT: &str = "SELECT max(lease_until) FROM sendoff_relay";

/// A store whose lane has an owner, and has been written ahead.
struct Leased {
    fixture: Fixture,
    owner: RelayId,
    lane: LaneLease,
}

impl Leased {
    async fn new() -> Self {
        let fixture = Fixture::open().await;
        let owner = RelayId::new();
        let lane = fixture.lease(&owner, TIMEOUT).await.lanes[0];

        let leased = Self { fixture, owner, lane };

        // A renewal within the same millisecond would find the stored expiry late enough.
        leased.run("UPDATE sendoff_lane SET lease_until = lease_until - 1000");
        leased.renew(Ask::Share).await;
        assert!(leased.number(EXPIRY) > leased.number(HEARTBEAT));
        leased
    }

    async fn renew(&self, ask: Ask) {
        let keep = LeaseRequest { keep: vec![self.lane], ..request(&self.owner, TIMEOUT, ask) };
        self.fixture.store.lease(&keep).await.unwrap();
    }

    fn number(&self, query: &str) -> i64 {
        self.fixture.connection().query_row(query, [], |row| row.get(0)).unwrap()
    }

    fn run(&self, statement: &str) {
        self.fixture.connection().execute_batch(statement).unwrap();
    }
}

#[tokio::test]
async fn renewals_write_no_lane_and_the_lease_ends_with_the_heartbeat() {
    let leased = Leased::new().await;
    let other = RelayId::new();
    let expiry = leased.number(EXPIRY);

    for _ in 0..5 {
        leased.renew(Ask::Share).await;
        assert!(leased.fixture.lease(&other, TIMEOUT).await.lanes.is_empty());
    }
    assert_eq!(leased.number(EXPIRY), expiry);

    leased.run(DIE);
    assert_eq!(leased.fixture.take(&other).await, leased.lane.epoch + 1);
}

#[tokio::test]
async fn a_renewal_stores_a_low_watermark_that_has_moved() {
    let mut leased = Leased::new().await;

    leased.lane.floor = 7;
    leased.renew(Ask::Share).await;

    assert_eq!(leased.number("SELECT floor FROM sendoff_lane"), 7);
}

#[tokio::test]
async fn an_operator_does_not_wait_for_the_lane_of_a_dead_relay() {
    let leased = Leased::new().await;
    let store = &leased.fixture.store;
    leased.fixture.send(&[message("a")]).await;
    let sent = MessageRef::new(leased.fixture.rows().await[0].seq, "shop", "a");
    assert_eq!(store.stats().await.unwrap().lanes_leased, 1);

    leased.run(DIE);
    assert_eq!(store.stats().await.unwrap().lanes_leased, 0);

    let result = store.try_act(MessageAction::Discard, &[sent]).await.unwrap();
    assert_eq!(result.outcomes, [ActionOutcome::Done]);
}

#[tokio::test]
async fn a_relay_that_leaves_takes_back_what_it_wrote_ahead() {
    let leased = Leased::new().await;
    let heartbeat = leased.number(HEARTBEAT);

    leased.fixture.store.lease(&request(&leased.owner, TIMEOUT, Ask::Leave)).await.unwrap();
    assert_eq!(leased.number(EXPIRY), heartbeat);

    // A lane that it keeps lasts for one more lease.
    leased.renew(Ask::Leave).await;
    let extended_by_us = leased.number(EXPIRY) - heartbeat;
    assert!((0..60_000_000).contains(&extended_by_us), "{extended_by_us}");
}
