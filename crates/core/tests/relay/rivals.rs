//! Relays with different targets on one outbox.

use std::sync::Arc;
use std::time::Duration;

use sendoff_core::memory::MemoryPublisher;
use sendoff_core::relay::{Hold, RelaySettings};
use sendoff_core::{Message, PublishError, Publisher, Relay};
use tokio::time::sleep;

use super::fixture::{Fixture, Running, message, quick};

/// Several leases, in which relays with the same targets would have divided the lanes.
const A_WHILE: Duration = Duration::from_secs(5);

#[derive(Debug)]
struct Addressed(&'static str, MemoryPublisher);

#[async_trait::async_trait]
impl Publisher for Addressed {
    fn address(&self) -> &str {
        self.0
    }

    async fn publish(&self, message: &Message) -> Result<(), PublishError> {
        self.1.publish(message).await
    }
}

fn start(fixture: &Fixture, address: &'static str, settings: RelaySettings) -> Running {
    let target = Arc::new(Addressed(address, fixture.target.clone()));
    fixture.relay_between(Arc::new(fixture.store.another()), target, settings)
}

/// Sends 100 messages with as many keys, and gives the relays time to publish them.
async fn send(fixture: &Fixture, first_id: u32) {
    let ids = first_id..first_id + 100;
    let messages = Vec::from_iter(ids.map(|id| message(id, Some(&id.to_string()))));

    sleep(A_WHILE).await;
    fixture.send(&messages).await;
    sleep(A_WHILE).await;
}

fn published(relay: &Running) -> u64 {
    relay.progress.tally().settled
}

#[tokio::test(start_paused = true)]
async fn a_relay_with_another_target_stands_by_until_the_last_of_the_others_is_gone() {
    let fixture = Fixture::new();
    let [stopped, killed] = [(); 2].map(|()| start(&fixture, "old:", quick()));
    sleep(A_WHILE).await;

    let new = start(&fixture, "new:", quick());
    send(&fixture, 0).await;
    assert_eq!((published(&stopped) + published(&killed), published(&new)), (100, 0));
    assert!(new.readiness.is_ready() && new.has_report("StandingBy"));

    stopped.stop().await;
    send(&fixture, 100).await;
    assert_eq!(published(&new), 0);

    killed.kill().await;
    send(&fixture, 200).await;
    assert_eq!(published(&new), 100);
}

#[tokio::test(start_paused = true)]
async fn of_two_relays_with_different_targets_that_start_together_only_one_publishes() {
    let fixture = Fixture::new();
    let relays = ["one:", "other:"].map(|address| start(&fixture, address, quick()));
    send(&fixture, 0).await;

    let mut counts = relays.each_ref().map(published);
    counts.sort_unstable();
    assert_eq!(counts, [0, 100]);
}

#[tokio::test(start_paused = true)]
async fn replicas_with_files_of_their_own_share_the_outbox() {
    let fixture = Fixture::new();
    let relays = ["file:a", "file:b"].map(|address| start(&fixture, address, quick()));
    send(&fixture, 0).await;

    assert!(relays.iter().all(|relay| published(relay) > 0));
}

#[tokio::test(start_paused = true)]
async fn no_relay_takes_over_from_a_script_host_that_restarts() {
    for hold in [Hold::Key, Hold::All] {
        let fixture = Fixture::new();
        let host = start(&fixture, "scripts:tenants", quick());
        sleep(A_WHILE).await;

        let relay = start(&fixture, "broker:", RelaySettings { hold, ..quick() });
        sleep(A_WHILE).await;
        host.stop().await;
        send(&fixture, 0).await;

        let host = start(&fixture, "scripts:tenants", quick());
        sleep(A_WHILE).await;
        assert_eq!((published(&host), published(&relay)), (100, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_relay_that_cannot_stand_by_is_refused_beside_a_running_one_but_not_a_killed_one() {
    for (running, own) in
        [("broker:", "stdout:"), ("broker:", "scripts:tenants"), ("scripts:tenants", "broker:")]
    {
        let fixture = Fixture::new();
        let other = start(&fixture, running, quick());
        sleep(A_WHILE).await;

        let target = Arc::new(Addressed(own, MemoryPublisher::new()));
        let relay = Relay::builder(Arc::new(fixture.store.another()), target).build().unwrap();
        assert!(relay.check_other_relays(false).await.is_err(), "{own} beside {running}");

        other.kill().await;
        relay.check_other_relays(false).await.unwrap();
    }
}
