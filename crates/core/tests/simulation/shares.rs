//! How targets, retries and new messages share a relay.

use sendoff_core::relay::RelaySettings;
use tokio::time::sleep;

use crate::broker::{BrokerFault, BrokerModel};
use crate::ledger::Draft;
use crate::link::LinkModel;
use crate::process::Process;
use crate::reach::{self, Mechanism};
use crate::scripted::{
    LINK, STREAM, WEBHOOK, arrival, assert_drains, break_broker, setup, spread, window, with_relay,
};
use crate::world::{Mode, Setup, millis, seconds, simulate};

fn two_targets(first: BrokerModel) -> Setup {
    Setup { brokers: vec![first, STREAM], ..setup(window(100), first) }
}

#[test]
fn a_target_that_is_slow_or_down_does_not_delay_another() {
    for fault in [None, Some(BrokerFault::Down), Some(BrokerFault::Throttles)] {
        with_relay(two_targets(BrokerModel { slots: 1, ..WEBHOOK }), async |world| {
            world.brokers[0].faults.lock().unwrap().extend(fault);
            world.send(spread("k", 1_000)).await;
            let other = spread("other", 100).map(|one| Draft { topic: "b", ..one });
            let took = arrival(world, world.send(other).await).await;
            assert!(took <= seconds(5), "{fault:?}: {took:?}");
        });
    }
}

#[test]
fn a_backlog_for_a_healthy_target_is_not_parked() {
    with_relay(two_targets(STREAM), async |world| {
        reach::take();
        world.send(spread("k", 1_000)).await;
        assert_drains(world, seconds(10)).await;
        assert_eq!(reach::take().get(&Mechanism::Parked), None);
    });
}

#[test]
fn a_retry_does_not_wait_for_the_backlog_behind_it() {
    with_relay(setup(window(200), BrokerModel { slots: 4, ..WEBHOOK }), async |world| {
        break_broker(world, BrokerFault::Fails("first"));
        let first = world.send(spread("first", 1)).await;
        sleep(millis(200)).await;
        world.send(spread("k", 4_000)).await;
        sleep(seconds(2)).await;
        world.brokers[0].faults.lock().unwrap().clear();
        let took = arrival(world, first).await;
        assert!(took <= seconds(15), "{took:?}");
    });
}

#[test]
fn lanes_that_are_taken_over_are_read_before_the_next_poll() {
    let mode = Mode::Lanes(RelaySettings { poll: seconds(60), ..Default::default() });
    let link = LinkModel { notifies: false, ..LINK };
    simulate(1, Setup { link, ..setup(mode, STREAM) }, false, async |world| {
        let (leaving, _) = (Process::start(world, 0), Process::start(world, 1));
        sleep(seconds(10)).await;
        leaving.kill().await;
        sleep(seconds(1)).await;
        world.send(spread("k", 100)).await;
        assert_drains(world, seconds(15)).await;
    });
}
