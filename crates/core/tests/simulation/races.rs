//! Events that are harmful only between two store calls. Each is tried at every offset, on a slow link.

use std::iter::{once, repeat_n};
use std::time::Duration;

use sendoff_core::relay::RelaySettings;
use sendoff_core::store::{MessageAction, PauseAdmin, PauseScope};
use tokio::time::sleep;

use crate::broker::BrokerFault;
use crate::ledger::{Draft, Order};
use crate::link::LinkModel;
use crate::operator::{act, insist};
use crate::process::Process;
use crate::scripted::{LINK, STREAM, WEBHOOK, assert_drains, break_broker, draft, setup, window};
use crate::world::{Mode, Setup, World, millis, seconds, simulate};

fn at_every_offset(up_to_ms: u64, script: impl AsyncFn(&World, Duration) + Copy) {
    at_every_offset_in(&setup(window(48), WEBHOOK), up_to_ms, script);
}

fn at_every_offset_in(setup: &Setup, up_to_ms: u64, script: impl AsyncFn(&World, Duration) + Copy) {
    for step in 0..40 {
        let link = LinkModel { latency: millis(100), ..LINK };
        simulate(step, Setup { link, ..setup.clone() }, false, async |world| {
            Process::start(world, 0);
            script(world, millis(up_to_ms * step / 40)).await;
            assert_drains(world, seconds(20)).await;
            assert_eq!(world.ledger().violations.first(), None, "step {step}");
        });
    }
}

fn delayed(ms: u64) -> Draft {
    Draft { delay: Some(millis(ms)), ..draft("k") }
}

#[test]
fn a_blocker_is_removed_while_the_rows_behind_it_are_being_held() {
    at_every_offset(200, async |world, offset| {
        break_broker(world, BrokerFault::RejectsForGood("k"));
        world.send(once(draft("k"))).await;
        sleep(seconds(1)).await;
        world.brokers[0].faults.lock().unwrap().clear();
        world.send([draft("k"), draft("k"), delayed(100)].into_iter()).await;
        sleep(offset).await;
        assert_eq!(act(world, MessageAction::Discard, &[0]).await, [0; 0]);
        world.send(once(draft("k"))).await;
    });
}

#[test]
fn a_delayed_message_is_quarantined_and_requeued_while_it_waits_behind_a_backlog() {
    at_every_offset(2_000, async |world, offset| {
        world.send(repeat_n(draft("k"), 50).chain([delayed(300)])).await;
        sleep(offset).await;
        assert_eq!(insist(world, MessageAction::Quarantine, vec![50], seconds(2)).await, [0; 0]);
        world.requeue_all().await;
    });
}

#[test]
fn a_parked_message_is_resumed_while_earlier_ones_are_unread() {
    at_every_offset(2_000, async |world, offset| {
        world.send(repeat_n(draft("k"), 60)).await;
        sleep(millis(200)).await;
        assert_eq!(act(world, MessageAction::Discard, &[55]).await, [55]);
        sleep(offset).await;
        act(world, MessageAction::Retry, &[55]).await;
    });
}

#[test]
fn a_late_commit_arrives_while_its_key_is_streamed_or_released() {
    at_every_offset(1_600, async |world, offset| {
        world.store.pause(&PauseScope::key("k").unwrap(), "").await.unwrap();
        world.send(repeat_n(draft("k"), 6)).await;
        let (late, ids) = world.insert(vec![draft("k")]).await;
        world.send(repeat_n(draft("k"), 8)).await;
        sleep(seconds(2)).await;
        world.store.resume(None).await.unwrap();
        sleep(offset).await;
        world.commit(late, ids).await;
        world.send(repeat_n(draft("k"), 2)).await;
    });
}

/// Each topic root has room for one row.
fn by_root() -> Setup {
    let (window_rows, in_flight_max, root_rows_max) = (48, 16, Some(1));
    let settings =
        RelaySettings { window_rows, in_flight_max, root_rows_max, ..Default::default() };
    Setup { order: Order::KeyInRoot, ..setup(Mode::Lanes(settings), STREAM) }
}

#[test]
fn a_delayed_message_that_waited_for_a_held_backlog_does_not_fill_its_root() {
    at_every_offset_in(&by_root(), 800, async |world, offset| {
        world.store.pause(&PauseScope::key("k").unwrap(), "").await.unwrap();
        let other_root = Draft { topic: "b", ..draft("k") };
        let length = fastrand::usize(20..26);
        world.send(repeat_n(other_root, length).chain(repeat_n(draft("k"), 8))).await;
        sleep(seconds(10)).await;
        world.store.resume(None).await.unwrap();
        sleep(offset).await;
        world.send([delayed(1), delayed(400)].into_iter()).await;
    });
}
