//! Skewed traffic and tight limits, under which delivery must keep its pace.

use std::time::Duration;

use sendoff_core::lane::{LANES_DEFAULT, Lane};
use sendoff_core::relay::{Hold, RelaySettings, RowLockSettings};
use sendoff_core::store::{
    ActionRequest, MessageAction, OutboxAdmin, PauseAdmin, PauseScope, Which,
};
use tokio::time::sleep;

use crate::broker::{Bandwidth, BrokerFault, BrokerModel, QUEUE_FULL};
use crate::ledger::Draft;
use crate::link::{Call, LinkFault, LinkModel};
use crate::operator::{act, insist};
use crate::process::Process;
use crate::scripted::{
    LINK, PATIENCE, STREAM, WEBHOOK, arrival, assert_drains, break_broker, draft, lanes, row_locks,
    setup, spread, window, with_relay,
};
use crate::trace;
use crate::world::{Mode, Setup, World, millis, seconds, simulate};

#[test]
fn a_busy_key_does_not_delay_others() {
    let lane = |key: &str| Lane::of(key, LANES_DEFAULT);
    let [alone, short, long] = [0, 1_000, 5_000].map(|backlog| {
        with_relay(setup(window(200), WEBHOOK), async |world| {
            world.send(std::iter::repeat_n(draft("busy"), backlog)).await;
            sleep(seconds(10)).await;
            let keys = (0..).map(|number| format!("k{number}"));
            let neighbours = keys.filter(|key| lane(key) == lane("busy")).take(8).map(draft);
            arrival(world, world.send(neighbours.chain(spread("other", 24))).await).await
        })
    });
    assert!(
        short.max(long) <= alone * 3,
        "{alone:?} alone, {short:?} behind 1,000 messages and {long:?} behind 5,000"
    );
}

fn assert_passes_failing_keys(failing: usize, window_rows: usize, topic: &'static str) {
    let webhook = BrokerModel { latency: millis(10), ..WEBHOOK };
    with_relay(setup(window(window_rows), webhook), async |world| {
        break_broker(world, BrokerFault::NotFound("gone"));
        arrival(world, world.send(spread("first", 1)).await).await;
        world.send(spread("gone", failing)).await;
        sleep(seconds(3)).await;
        let healthy = world.send(spread("healthy", 1).map(|one| Draft { topic, ..one })).await;
        let took = arrival(world, healthy).await;
        assert!(took <= seconds(10), "{took:?}, after {} requests", world.brokers[0].requests());
    });
}

#[test]
fn failing_keys_within_the_window_do_not_delay_their_topic() {
    assert_passes_failing_keys(1_500, 2_000, "a");
}

#[test]
fn failing_keys_within_the_window_do_not_delay_another_topic() {
    assert_passes_failing_keys(1_500, 2_000, "b");
}

#[test]
fn failing_keys_beyond_the_window_do_not_delay_their_topic() {
    assert_passes_failing_keys(1_500, 300, "a");
}

#[test]
fn failing_keys_beyond_the_window_do_not_delay_another_topic() {
    assert_passes_failing_keys(1_500, 300, "b");
}

#[test]
fn a_target_that_is_down_gets_few_requests() {
    let faults = [BrokerFault::Down, BrokerFault::NotFound("")];
    for (fault, window_rows) in faults.into_iter().flat_map(|one| [(one, 300), (one, 2_000)]) {
        with_relay(setup(window(window_rows), WEBHOOK), async |world| {
            break_broker(world, fault);
            world.send(spread("k", 1_500)).await;
            sleep(seconds(60)).await;
            let requests = world.brokers[0].requests();
            assert!(requests <= 40 * 60, "{fault:?}, window {window_rows}: {requests} in a minute");
        });
    }
}

/// Compares a backlog that waited between `hold` and `release` with one that did not.
fn assert_recovers(hold: impl AsyncFnOnce(&World), release: impl AsyncFnOnce(&World)) {
    let backlog = || std::iter::repeat_n(draft("held"), 5_000);
    let usual = with_relay(setup(window(600), STREAM), async |world| {
        arrival(world, world.send(backlog()).await).await
    });
    with_relay(setup(window(600), STREAM), async |world| {
        hold(world).await;
        world.send(backlog()).await;
        sleep(seconds(10)).await;
        assert_eq!(world.store.stats().await.unwrap().published, 0);
        release(world).await;
        // The relay learns of the release at its next poll.
        assert_drains(world, usual * 2 + RelaySettings::default().poll).await;
    });
}

#[test]
fn a_paused_key_drains_at_full_speed() {
    let scope = PauseScope::key("held").unwrap();
    assert_recovers(
        async |world| assert!(world.store.pause(&scope, "").await.unwrap()),
        async |world| assert_eq!(world.store.resume(None).await.unwrap(), 1),
    );
}

#[test]
fn a_quarantined_key_drains_at_full_speed() {
    assert_recovers(
        async |world| break_broker(world, BrokerFault::RejectsForGood("held")),
        async |world| {
            world.brokers[0].faults.lock().unwrap().clear();
            world.store.requeue(&Which::All).await.unwrap();
        },
    );
}

/// 40 MB at this rate take 20 seconds.
const SLOW: usize = 2_000_000;

fn assert_large_messages_drain(setup: Setup) {
    with_relay(setup, async |world| {
        world.send(spread("k", 400).map(|one| Draft { bytes: 100_000, ..one })).await;
        assert_drains(world, seconds(45)).await;
    });
}

#[test]
fn fetches_shrink_to_fit_a_slow_link() {
    let link = LinkModel { bandwidth: Some(SLOW), ..LINK };
    assert_large_messages_drain(Setup { link, ..setup(lanes(), STREAM) });
}

#[test]
fn claims_shrink_to_fit_a_slow_link() {
    let link = LinkModel { bandwidth: Some(SLOW), ..LINK };
    assert_large_messages_drain(Setup { link, ..setup(row_locks(), STREAM) });
}

#[test]
fn publishes_shrink_to_fit_a_slow_link() {
    let broker = BrokerModel { bandwidth: Bandwidth::Shared(SLOW), ..STREAM };
    assert_large_messages_drain(setup(lanes(), broker));
}

fn assert_keeps_to_a_quota(mode: Mode) {
    let broker = BrokerModel { bandwidth: Bandwidth::Quota(100_000), ..STREAM };
    with_relay(setup(mode, broker), async |world| {
        let keys = (0..3).flat_map(|_| spread("k", 500));
        world.send(keys.map(|one| Draft { bytes: 2_000, ..one })).await;
        assert_drains(world, seconds(45)).await;
        assert_eq!(world.ledger().duplicates.len(), 0, "duplicates");
    });
}

#[test]
fn a_quota_causes_no_duplicates() {
    assert_keeps_to_a_quota(lanes());
}

#[test]
fn a_quota_causes_no_duplicates_with_row_locks() {
    assert_keeps_to_a_quota(row_locks());
}

#[test]
fn the_first_claim_fits_a_quota_of_ten_messages_a_second() {
    let broker = BrokerModel { bandwidth: Bandwidth::Quota(1_000), ..STREAM };
    with_relay(setup(row_locks(), broker), async |world| {
        world.send(spread("k", 200)).await;
        assert_drains(world, seconds(45)).await;
        assert_eq!(world.ledger().duplicates.len(), 0, "duplicates");
    });
}

#[test]
fn a_publish_that_is_queued_behind_rejected_ones_does_not_time_out() {
    let broker = BrokerModel { bandwidth: Bandwidth::Quota(1_000), ..STREAM };
    with_relay(setup(lanes(), broker), async |world| {
        break_broker(world, BrokerFault::RejectsForGood("bad"));
        world.send(spread("bad", 150)).await;
        sleep(seconds(1)).await;
        world.send(spread("k", 5)).await;
        sleep(seconds(60)).await;
        assert!(world.ledger().messages.iter().all(|sent| sent.publishes == 1));
    });
}

fn assert_backs_off_from_a_full_queue(mode: Mode) {
    simulate(1, setup(mode, STREAM), true, async |world| {
        Process::start(world, 0);
        break_broker(world, BrokerFault::QueueFull);
        world.send(spread("k", 100)).await;
        sleep(seconds(20)).await;
        let copies = world.brokers[0].requests();
        let says_why = |line: &String| {
            (line.contains("reports") || line.contains("logs WARN")) && line.contains(QUEUE_FULL)
        };
        let is_reported = trace::end().iter().any(says_why);
        assert!(copies <= 1_000 && is_reported, "{copies} copies of 100; reported: {is_reported}");
        world.brokers[0].faults.lock().unwrap().clear();
        assert_drains(world, seconds(60)).await;
    });
}

#[test]
fn retries_back_off_from_a_full_queue() {
    assert_backs_off_from_a_full_queue(lanes());
}

#[test]
fn retries_back_off_from_a_full_queue_with_row_locks() {
    assert_backs_off_from_a_full_queue(row_locks());
}

fn assert_gives_up_its_lanes(call: Call) {
    with_relay(setup(lanes(), STREAM), async |world| {
        Process::start(world, 1).faults.lock().unwrap().push(LinkFault::NoConnectionFor(call));
        sleep(seconds(12)).await;
        world.send(spread("k", 300)).await;
        assert_drains(world, seconds(30)).await;
    });
}

#[test]
fn a_relay_that_cannot_fetch_gives_up_its_lanes() {
    assert_gives_up_its_lanes(Call::Fetch);
}

#[test]
fn a_relay_that_cannot_settle_gives_up_its_lanes() {
    assert_gives_up_its_lanes(Call::Settle);
}

/// Both kinds of relay, with no delay between attempts to speak of.
fn restless() -> [Mode; 2] {
    let backoff = sendoff_core::relay::Backoff { first: millis(1), max: millis(1) };
    let row_locks = RowLockSettings { batch: 10, poll: millis(10), ..RowLockSettings::default() };
    [
        Mode::Lanes(RelaySettings { backoff, ..RelaySettings::default() }),
        Mode::RowLocks(row_locks, Hold::All),
    ]
}

#[test]
fn a_message_that_is_almost_always_in_flight_can_be_discarded() {
    for fault in [BrokerFault::Fails("k"), BrokerFault::NotFound("k"), BrokerFault::Silent] {
        for mode in restless() {
            with_relay(setup(mode, WEBHOOK), async |world| {
                world.brokers[0].faults.lock().unwrap().push(fault);
                world.send(std::iter::repeat_n(draft("k"), 3)).await;
                sleep(seconds(1)).await;
                // The request outlasts the call, so one repeat after the attempt is enough.
                let left = act(world, MessageAction::Discard, &[0]).await;
                sleep(seconds(20)).await;
                assert_eq!(act(world, MessageAction::Discard, &left).await, [0; 0], "{fault:?}");
                world.brokers[0].faults.lock().unwrap().clear();
                assert!(world.drained(PATIENCE).await.is_some(), "{fault:?}");
                assert_eq!(world.ledger().messages[0].delivered_at, None);
            });
        }
    }
}

#[test]
fn a_message_that_an_operator_gave_up_on_is_published_in_order() {
    with_relay(setup(lanes(), WEBHOOK), async |world| {
        world.send(std::iter::repeat_n(draft("k"), 20)).await;
        sleep(millis(500)).await;
        assert_eq!(insist(world, MessageAction::Discard, vec![15], Duration::ZERO).await, [15]);
        assert_eq!(world.drained(ActionRequest::HANDOVER_FOR / 2).await, None);
        assert!(world.drained(ActionRequest::HANDOVER_FOR).await.is_some());
    });
}

#[test]
fn retries_by_an_operator_do_not_lengthen_the_wait_for_a_throttled_target() {
    for hold in [Hold::Key, Hold::All] {
        with_relay(
            setup(Mode::RowLocks(RowLockSettings::default(), hold), WEBHOOK),
            async |world| {
                world.brokers[0].faults.lock().unwrap().push(BrokerFault::Throttles);
                world.send(spread("k", 1)).await;
                for _ in 0..10 {
                    sleep(seconds(2)).await;
                    insist(world, MessageAction::Retry, vec![0], seconds(1)).await;
                }
                sleep(seconds(2)).await;
                world.brokers[0].faults.lock().unwrap().clear();
                assert_drains(world, seconds(10)).await;
            },
        );
    }
}

#[test]
fn one_slow_claim_does_not_delay_a_message_that_falls_due_later() {
    simulate(1, Setup { seq_gap: 10_000, ..setup(row_locks(), STREAM) }, false, async |world| {
        let delayed = Draft { delay: Some(seconds(30)), ..draft("delayed") };
        world.send(std::iter::once(delayed).chain(spread("k", 3))).await;
        let relay = Process::start(world, 0);
        sleep(millis(1)).await;
        relay.freeze();
        sleep(seconds(20)).await;
        relay.thaw();
        assert_drains(world, seconds(15)).await;
    });
}

#[test]
fn a_slow_link_with_two_connections_leaves_one_for_the_lease() {
    let (lease, publish_timeout) = (seconds(1), millis(250));
    let settings = RelaySettings { lease, publish_timeout, ..RelaySettings::default() };
    let link = LinkModel { bandwidth: Some(200_000), connections: Some(2), ..LINK };
    with_relay(Setup { link, ..setup(Mode::Lanes(settings), WEBHOOK) }, async |world| {
        Process::start(world, 1);
        world.send(spread("k", 120).map(|one| Draft { bytes: 2_000, ..one })).await;
        assert_drains(world, seconds(10)).await;
    });
}

#[test]
fn parked_rows_return_at_the_pace_of_their_target_and_not_of_the_polls() {
    let settings =
        RelaySettings { window_rows: 16, in_flight_max: 8, poll: seconds(2), ..Default::default() };
    let brokers = vec![WEBHOOK, STREAM];
    with_relay(Setup { brokers, ..setup(Mode::Lanes(settings), WEBHOOK) }, async |world| {
        break_broker(world, BrokerFault::Down);
        world.send(spread("k", 200)).await;
        sleep(seconds(5)).await;
        world.brokers[0].faults.lock().unwrap().clear();
        assert_drains(world, seconds(20)).await;
    });
}

#[test]
fn a_stream_speeds_up_on_a_link_with_high_latency() {
    let link = LinkModel { latency: millis(300), ..LINK };
    with_relay(Setup { link, ..setup(lanes(), STREAM) }, async |world| {
        world.store.pause(&PauseScope::key("k").unwrap(), "").await.unwrap();
        world.send(std::iter::repeat_n(draft("k"), 2_000)).await;
        sleep(seconds(10)).await;
        world.store.resume(None).await.unwrap();
        assert_drains(world, seconds(20)).await;
    });
}

#[test]
fn a_drain_fetches_at_once_although_a_publish_is_in_flight() {
    let settings = RelaySettings { poll: seconds(60), drain: millis(200), ..Default::default() };
    let slow = setup(Mode::Lanes(settings), BrokerModel { latency: seconds(4), ..WEBHOOK });
    simulate(
        1,
        Setup { link: LinkModel { notifies: false, ..LINK }, ..slow },
        false,
        async |world| {
            world.send(spread("first", 1)).await;
            let relay = Process::start(world, 0);
            sleep(seconds(1)).await;
            world.send(spread("second", 1)).await;
            let stopping = tokio::spawn(async move { relay.stop().await });
            sleep(millis(10)).await;
            assert_eq!(world.brokers[0].requests(), 2);
            stopping.await.unwrap();
        },
    );
}

#[test]
fn both_kinds_of_relay_blame_a_rejected_message_only_while_others_are_accepted() {
    let attempts_max = Some(2);
    let lanes = Mode::Lanes(RelaySettings { attempts_max, ..Default::default() });
    let row_locks = RowLockSettings { attempts_max, batch: 10, ..Default::default() };
    for mode in [lanes, Mode::RowLocks(row_locks, Hold::Key)] {
        for (rejected, quarantined) in [("gone", 2), ("", 0)] {
            with_relay(setup(mode.clone(), WEBHOOK), async |world| {
                break_broker(world, BrokerFault::NotFound(rejected));
                world.send(spread("gone", 2)).await;
                for _ in 0..40 {
                    world.send(spread("healthy", 1)).await;
                    sleep(seconds(1)).await;
                }
                assert_eq!(world.store.stats().await.unwrap().quarantined, quarantined, "{mode:?}");
            });
        }
    }
}

#[test]
fn in_total_order_a_silent_target_uses_up_attempts_slowly() {
    let settings = RelaySettings { hold: Hold::All, attempts_max: Some(3), ..Default::default() };
    with_relay(setup(Mode::Lanes(settings), WEBHOOK), async |world| {
        break_broker(world, BrokerFault::Silent);
        world.send(spread("k", 20)).await;
        sleep(seconds(900)).await;
        assert_eq!(world.store.stats().await.unwrap().quarantined, 2);
    });
}

#[test]
fn a_row_lock_relay_counts_no_attempt_of_a_key_that_it_cannot_remember() {
    let settings = RowLockSettings { attempts_max: Some(8), batch: 10, ..Default::default() };
    let setup = Setup { bounds: 2, ..setup(Mode::RowLocks(settings, Hold::Key), STREAM) };
    with_relay(setup, async |world| {
        break_broker(world, BrokerFault::Fails("k"));
        world.send(spread("k", 5)).await;
        for (wait, quarantined) in [(10, 0), (120, 5)] {
            sleep(seconds(wait)).await;
            assert_eq!(world.store.stats().await.unwrap().quarantined, quarantined);
        }
    });
}

#[test]
fn a_stop_settles_its_confirmations_although_many_holds_are_ahead_of_them() {
    let settings = RelaySettings { settle_rows_max: 1, ..Default::default() };
    let link = LinkModel { latency: millis(200), ..LINK };
    simulate(1, Setup { link, ..setup(Mode::Lanes(settings), WEBHOOK) }, false, async |world| {
        world.store.pause(&PauseScope::key("k").unwrap(), "").await.unwrap();
        world.send(std::iter::repeat_n(draft("k"), 500)).await;
        let relay = Process::start(world, 0);
        sleep(seconds(5)).await;
        arrival(world, world.send(spread("other", 1)).await).await;
        relay.stop().await;
        let stats = world.store.stats().await.unwrap();
        assert_eq!((stats.published, stats.lanes_leased), (1, 0));
    });
}
