//! What each stage promises to the others.

use std::time::Duration;

use tokio::time::{Instant, advance};

use super::retry;
use super::rig::Rig;
use super::window::offer;
use crate::publisher::{PublishClass, PublishError};
use crate::relay::lanes::classify::Classifier;
use crate::relay::lanes::control::shutdown::Phase;
use crate::relay::lanes::fetch::Found;
use crate::relay::lanes::order::{Offer, Offered, Source};
use crate::relay::lanes::publish::{Finished, Published, Publishing};
use crate::relay::lanes::tables::Tables;
use crate::relay::{Hold, RelaySettings};
use crate::store::Outcome;

const SECOND: Duration = Duration::from_secs(1);

async fn rig(keys: &[&str]) -> Rig {
    Rig::with(keys, RelaySettings::default()).await
}

#[tokio::test(start_paused = true)]
async fn lease_shares_lanes_and_keeps_one_until_it_is_settled() {
    let mut first = rig(&["k"]).await;
    let mut second = Rig::new(&first.store, RelaySettings::default());
    second.renew().await;
    assert!(second.leases.is_standing_by() && !second.leases.may_fetch());
    assert_eq!(first.next(), Some(1));
    first.tables.lanes.vacate(first.tables.window.get(1).unwrap().lane);
    first.renew().await;
    first.tables.window.confirm(1);
    first.renew().await;
    assert_eq!(first.tables.lanes.len(), 33);
    first.settle().await;
    first.renew().await;
    second.renew().await;
    assert_eq!((first.tables.lanes.len(), second.tables.lanes.len()), (32, 32));
}

#[tokio::test(start_paused = true)]
async fn fetch_refuses_a_row_that_it_read_before_its_keys_failure_was_settled() {
    let mut rig = rig(&["k"]).await;
    assert_eq!(rig.next(), Some(1));
    rig.send(&["k", "other"]).await;
    let reads = rig.read(Phase::Running).await;
    assert!(rig.read(Phase::Running).await.is_empty(), "one read at a time");
    retry(&mut rig.tables.window, 1, true);
    rig.settle().await;
    rig.buffer(reads);
    assert_eq!((rig.next(), rig.next()), (Some(3), None));
}

#[tokio::test(start_paused = true)]
async fn fetch_discards_a_lane_that_was_evicted_during_the_read() {
    let mut rig = rig(&["k"]).await;
    rig.send(&["k"]).await;
    let reads = rig.read(Phase::Running).await;
    rig.tables.window.evict(1);
    rig.buffer(reads);
    assert_eq!(rig.next(), None);
    rig.fetch().await;
    assert_eq!(rig.next(), Some(1));
}

#[tokio::test(start_paused = true)]
async fn fetch_discards_every_lane_after_an_eviction_in_strict_order() {
    let mut rig = Rig::with(&["k"], RelaySettings { hold: Hold::All, ..Default::default() }).await;
    rig.send(&["other"]).await;
    let reads = rig.read(Phase::Running).await;
    rig.tables.window.evict(1);
    rig.buffer(reads);
    assert_eq!(rig.next(), None);
}

#[tokio::test(start_paused = true)]
async fn fetch_defers_a_blocker_again_if_the_rows_before_it_are_evicted() {
    // A lane is read 16 rows at a time.
    let settings = RelaySettings { window_rows: 128, in_flight_max: 8, ..Default::default() };
    let mut rig = Rig::with(&["k"; 30], settings).await;
    let lane = rig.tables.window.get(1).unwrap().lane;
    rig.tables.window.offer(Offer {
        lane,
        source: Source::Request,
        message: None,
        ..offer(30, Some("k"))
    });
    retry(&mut rig.tables.window, 30, true);
    rig.settle().await;
    advance(SECOND).await;
    rig.fetch().await;
    assert_eq!(rig.next(), Some(1));
    rig.fetch().await;
    assert_eq!(rig.tables.window.rows(), 29);
    rig.tables.window.evict_queued(|_| true);
    advance(SECOND).await;
    rig.fetch().await;
    assert!(rig.tables.window.get(29).is_none() && rig.tables.window.get(30).is_none());
}

#[tokio::test(start_paused = true)]
async fn fetch_returns_to_a_row_that_a_scan_found_below_the_floor() {
    let mut rig = rig(&[]).await;
    rig.store.set_last_seq(100);
    rig.send(&["k"]).await;
    for _ in 0..2 {
        advance(SECOND).await;
        rig.fetch().await;
    }
    rig.store.set_last_seq(6);
    rig.send(&["stalled"]).await;
    rig.store.set_last_seq(101);
    advance(SECOND).await;
    rig.fetch().await;
    assert!(rig.tables.window.get(7).is_none(), "the scan buffers nothing");
    rig.fetch().await;
    assert!(rig.tables.window.get(7).is_some());
}

#[tokio::test(start_paused = true)]
async fn fetch_ends_a_drain_only_if_it_began_with_an_empty_window() {
    let mut rig = rig(&["k"]).await;
    let reads = rig.read(Phase::Draining).await;
    assert_eq!(rig.next(), Some(1));
    rig.tables.window.confirm(1);
    rig.settle().await;
    assert_eq!(rig.buffer(reads), [Found::Other]);
    let reads = rig.read(Phase::Draining).await;
    assert_eq!(rig.buffer(reads), [Found::Drained]);
}

#[tokio::test(start_paused = true)]
async fn publish_keeps_to_its_limit_and_sends_nothing_after_the_lease() {
    let settings = RelaySettings { in_flight_max: 2, ..RelaySettings::default() };
    let Rig { parts, mut tables, leases, .. } = Rig::with(&["a", "b", "c"], settings).await;
    let mut publishing = Publishing::new(&parts, Instant::now());
    publishing.begin(&mut tables, leases.term().unwrap(), Instant::now());
    assert_eq!(tables.window.in_flight(), 2);
    advance(parts.settings.lease).await;
    publishing.progressed().await;
    let finished = publishing.next_finished(&tables, Instant::now()).unwrap();
    assert!(matches!(finished.published, Published::One { result: None, .. }));
}

#[tokio::test(start_paused = true)]
async fn classify_charges_a_failure_to_the_message_or_the_target() {
    use PublishClass::{Failed, Lost, Permanent, Postponed, Throttled, TimedOut, Unreachable};
    let mut charges = Vec::new();
    let wait = SECOND;
    for class in
        [Permanent, Failed, Postponed { wait }, Unreachable, Throttled { wait }, Lost, TimedOut]
    {
        let Rig { parts, mut tables, .. } = rig(&["k"]).await;
        let (seq, now) = (tables.window.next(0).unwrap().0, Instant::now());
        let published = Published::One { seq, result: Some(Err(PublishError::new(class, "no"))) };
        let finished = Finished { sink: 0, started_at: now, is_cut_short: false, published };
        Classifier::new(&parts).classify(&finished, &mut tables, Phase::Running, now);
        let outcome =
            tables.window.take_decided(false).next().map(|decided| decided.result.outcome);
        charges.push(match (outcome, tables.sinks[0].breaker().is_open()) {
            (Some(Outcome::Quarantined { holds: true, .. }), false) => "quarantine",
            (Some(Outcome::Retry { attempts: 1, holds: true, .. }), false) => "attempt",
            (Some(Outcome::Retry { attempts: 0, after: SECOND, .. }), false) => "wait",
            (None, true) => "outage",
            other => panic!("{class:?}: {other:?}"),
        });
    }
    assert_eq!(charges, ["quarantine", "attempt", "wait", "outage", "outage", "outage", "outage"]);
}

#[tokio::test(start_paused = true)]
async fn settle_lingers_until_a_batch_is_full() {
    let settings = RelaySettings { settle_rows_max: 2, ..RelaySettings::default() };
    let mut rig = Rig::with(&["k", "k"], settings).await;
    for is_full in [false, true] {
        let seq = rig.next().unwrap();
        rig.tables.window.confirm(seq);
        rig.settler.add(rig.tables.window.take_decided(false), Instant::now());
        let call = rig.settler.begin(&rig.tables.window, Some(SECOND), false, Instant::now());
        assert_eq!(call.is_some(), is_full);
    }
}

#[tokio::test(start_paused = true)]
async fn settle_lowers_the_floor_for_released_rows_but_not_during_a_renewal() {
    let mut rig = rig(&["k", "k"]).await;
    let lane = rig.tables.window.get(1).unwrap().lane;
    assert_eq!(rig.next(), Some(1));
    retry(&mut rig.tables.window, 1, true);
    assert_eq!(rig.settle().await.due_at, Some(Instant::now()));
    advance(SECOND).await;
    rig.fetch().await;
    assert_eq!((rig.next(), rig.tables.lanes.get(lane).unwrap().floor), (Some(1), 2));
    rig.tables.window.confirm(1);
    rig.settler.add(rig.tables.window.take_decided(false), Instant::now());
    assert!(rig.settler.begin(&rig.tables.window, None, true, Instant::now()).is_none());
    advance(SECOND).await;
    assert!(rig.settle().await.released.contains("k"));
    assert_eq!(rig.tables.lanes.get(lane).unwrap().floor, 1);
}

/// Row 1 is its key's blocker and in flight, and row 2 is about to be held behind it.
async fn blocker_and_hold() -> Rig {
    let mut rig = rig(&["k"]).await;
    assert_eq!(rig.next(), Some(1));
    retry(&mut rig.tables.window, 1, true);
    rig.settle().await;
    rig.send(&["k"]).await;
    advance(SECOND).await;
    rig.fetch().await;
    assert_eq!(rig.next(), Some(1));
    rig
}

#[tokio::test(start_paused = true)]
async fn settle_writes_a_hold_apart_from_its_blockers_publish_and_rewinds_the_lane() {
    let mut rig = blocker_and_hold().await;
    let lane = rig.tables.window.get(2).unwrap().lane;
    rig.tables.window.confirm(1);
    assert_eq!(rig.settle().await.rows, 1);
    assert!(rig.tables.lanes.get(lane).unwrap().position < 2, "the row may have stayed ready");
}

#[tokio::test(start_paused = true)]
async fn order_blocks_a_key_whose_hold_the_store_has_rejected() {
    let mut window = blocker_and_hold().await.tables.window;
    let hold = window.take_decided(false).next().unwrap().result;
    window.rejected(&hold);
    let blocked = || Offer { message: None, ..offer(3, Some("k")) };
    assert_eq!(window.offer(blocked()), Offered::Skipped);
    window.settled(hold.seq);
    window.drop_settled();
    assert_eq!(window.offer(blocked()), Offered::Taken);
}

#[tokio::test(start_paused = true)]
async fn order_starts_no_stream_if_fetches_go_by_root() {
    for root_rows_max in [None, Some(4)] {
        let rig = Rig::with(&[], RelaySettings { root_rows_max, ..Default::default() }).await;
        let mut window = Tables::new(&rig.parts, rig.tables.sinks).window;
        window.offer(Offer { blocker: true, ..offer(1, Some("k")) });
        window.next(0).unwrap();
        window.confirm(1);
        let outcome = window.take_decided(false).next().unwrap().result.outcome;
        assert_eq!(outcome, Outcome::Published { releases: root_rows_max.is_some() });
    }
}

#[tokio::test(start_paused = true)]
async fn classify_counts_no_attempt_for_a_publish_that_the_lease_cut_short() {
    for is_cut_short in [false, true] {
        let mut rig = rig(&["a", "b"]).await;
        let (mut classifier, started_at) = (Classifier::new(&rig.parts), Instant::now());
        for result in [Ok(()), Err(PublishError::new(PublishClass::TimedOut, "no response"))] {
            let published = Published::One { seq: rig.next().unwrap(), result: Some(result) };
            let finished = Finished { sink: 0, started_at, is_cut_short, published };
            classifier.classify(&finished, &mut rig.tables, Phase::Running, started_at + SECOND);
        }
        let last = rig.tables.window.take_decided(false).last().unwrap().result.outcome;
        assert_eq!(matches!(last, Outcome::Retry { attempts: 1, .. }), !is_cut_short, "{last:?}");
    }
}
