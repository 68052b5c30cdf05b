//! G3: messages with the same key are first delivered in send order.

use std::time::Duration;

use sendoff_core::lane::{LANES_DEFAULT, Lane};
use sendoff_core::memory::{Act, On};
use sendoff_core::relay::RelaySettings;
use sendoff_core::store::{OutboxAdmin, Which};
use sendoff_core::{Message, Outbox, PublishError};

use crate::relay::fixture::{Fixture, assert_key_order, message, quick, until};

#[tokio::test(start_paused = true)]
async fn every_key_keeps_its_order_with_many_in_flight() {
    let fixture = Fixture::new();
    fixture.target.always(On::Key("k3".into()), Act::Delay(Duration::from_millis(2)));
    fixture.target.always(On::Any, Act::Delay(Duration::from_micros(300)));
    let messages: Vec<Message> =
        (0..3_000).map(|n| message(n, Some(&format!("k{}", n % 37)))).collect();
    for batch in messages.chunks(100) {
        fixture.send(batch).await;
    }
    let relay = fixture.relay(quick());
    fixture.delivered(3_000).await;
    fixture.settled().await;
    assert_key_order(&fixture.target.deliveries());
    let counters = fixture.target.tally();
    assert_eq!((counters.key_overlaps, counters.repeated), (0, 0));
    assert!(counters.in_flight_peak > 10, "publishes overlap: {}", counters.in_flight_peak);
    assert_eq!(relay.stop().await.settled, 3_000);
}

#[tokio::test(start_paused = true)]
async fn a_message_that_fails_holds_its_own_key_only() {
    let fixture = Fixture::new();
    fixture.target.next(3, On::Id("1".into()), Act::Refuse(PublishError::failed("not yet")));
    fixture.send(&(1..=20).map(|n| message(n, Some(["a", "b"][n % 2]))).collect::<Vec<_>>()).await;
    let relay = fixture.relay(quick());
    fixture.delivered(20).await;
    fixture.settled().await;
    let deliveries = fixture.target.deliveries();
    assert_key_order(&deliveries);
    let at = |id: &str| deliveries.iter().position(|d| d.message.id() == id).expect("arrived");
    assert!(at("20") < at("1"), "the other key did not wait");
    assert!(relay.has_report("failed 1"));
    assert_eq!(relay.stop().await.failed, 3);
}

#[tokio::test(start_paused = true)]
async fn followers_sent_after_their_relay_died_are_held_by_the_next_one() {
    let fixture = Fixture::new();
    fixture.target.always(On::Id("1".into()), Act::Refuse(PublishError::failed("not yet")));
    let settings = RelaySettings {
        backoff: sendoff_core::relay::Backoff {
            first: Duration::from_secs(2),
            max: Duration::from_secs(2),
        },
        ..quick()
    };
    fixture.send(&[message(1, Some("k")), message(2, Some("k"))]).await;
    let first = fixture.relay(settings.clone());
    until("the failure is settled", async || {
        fixture.store.stats().await.expect("stats").retrying == 1
    })
    .await;
    first.kill().await;
    fixture.send(&[message(3, Some("k")), message(4, Some("other"))]).await;
    let second = fixture.relay(settings);
    until("the other key went", async || !fixture.target.deliveries().is_empty()).await;
    until("the follower is held", async || fixture.store.stats().await.expect("stats").held == 2)
        .await;
    fixture.target.clear();
    fixture.delivered(4).await;
    assert_key_order(&fixture.target.deliveries());
    second.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_requeued_message_goes_before_what_it_held() {
    let fixture = Fixture::new();
    fixture.target.next(1, On::Id("1".into()), Act::Refuse(PublishError::permanent("never")));
    fixture.send(&(1..=5).map(|n| message(n, Some("k"))).collect::<Vec<_>>()).await;
    let relay = fixture.relay(quick());
    until("it is quarantined", async || {
        let stats = fixture.store.stats().await.expect("stats");
        stats.quarantined == 1 && stats.held == 4
    })
    .await;
    assert!(relay.has_report("quarantined"));
    // Messages sent while the key is being released must not overtake the held ones.
    fixture.store.requeue(&Which::All).await.expect("requeued");
    for n in 6..30 {
        fixture.send(&[message(n, Some("k"))]).await;
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    fixture.delivered(29).await;
    assert_key_order(&fixture.target.deliveries());
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_discarded_message_lets_its_followers_go_in_order() {
    let fixture = Fixture::new();
    fixture.target.next(1, On::Id("1".into()), Act::Refuse(PublishError::permanent("never")));
    fixture.send(&(1..=50).map(|n| message(n, Some("k"))).collect::<Vec<_>>()).await;
    let relay = fixture.relay(quick());
    until("it is quarantined", async || fixture.store.stats().await.expect("stats").held == 49)
        .await;
    fixture.store.discard(&Which::All).await.expect("discarded");
    for n in 51..80 {
        fixture.send(&[message(n, Some("k"))]).await;
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    fixture.delivered(78).await;
    assert_key_order(&fixture.target.deliveries());
    fixture.settled().await;
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_late_commit_is_delivered_at_the_next_fetch() {
    let fixture = Fixture::new();
    let settings = RelaySettings { poll: Duration::from_millis(100), ..quick() };
    let relay = fixture.relay(settings);
    let outbox = Outbox::new("test");
    let mut late = fixture.store.begin();
    outbox.send(&mut late, &message(1, None)).await.expect("sent");
    // About 2,000 later messages overtake it.
    let many: Vec<Message> = (2..2_000).map(|n| message(n, None)).collect();
    fixture.send(&many).await;
    fixture.delivered(1_998).await;
    tokio::time::sleep(Duration::from_millis(1_500)).await;
    let begun = tokio::time::Instant::now();
    fixture.wake.commit(late).await.expect("committed");
    fixture.delivered(1_999).await;
    assert!(
        begun.elapsed() < Duration::from_millis(1_000),
        "not left to the fetch from 0, which comes every 3 s: {:?}",
        begun.elapsed()
    );
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_due_message_waits_for_its_time_and_holds_nobody_before() {
    let fixture = Fixture::new();
    let due_at = fixture.clock.now() + Duration::from_millis(700);
    let later = Message::builder("test", "topic").id("9").key("k").due_at(due_at);
    fixture.send(&[later.build().expect("valid"), message(1, Some("k"))]).await;
    let relay = fixture.relay(quick());
    fixture.delivered(1).await;
    assert_eq!(fixture.target.ids(), ["1"]);
    fixture.delivered(2).await;
    assert!(fixture.clock.now() >= due_at);
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_message_that_falls_due_in_a_backlog_joins_behind_what_was_sent_before() {
    let fixture = Fixture::new();
    fixture.target.always(On::Any, Act::Delay(Duration::from_micros(200)));
    let due_at = fixture.clock.now();
    let due = Message::builder("test", "topic").id("5000").key("k").due_at(due_at);
    let mut messages = vec![due.build().expect("valid")];
    messages.extend((1..400).map(|n| message(n, Some("k"))));
    fixture.send(&messages).await;
    let settings = RelaySettings { window_rows: 50, in_flight_max: 10, ..quick() };
    let relay = fixture.relay(settings);
    fixture.delivered(400).await;
    assert_key_order(&fixture.target.deliveries());
    relay.stop().await;
}

/// A fetch that ends before a due message's lane cannot tell whether the message is next in its key.
#[tokio::test(start_paused = true)]
async fn a_due_message_leaves_once_its_lane_is_read_and_needs_no_further_poll() {
    const BACKLOG: usize = 3_000;

    // One fetch covers only a few lanes, so it misses most of these keys.
    let keys = ["a", "b", "c", "d", "e", "f"];
    let due_lanes = keys.map(|key| Lane::of(key, LANES_DEFAULT));
    let other_ids = (0_usize..)
        .map(|n| n.to_string())
        .filter(|id| !due_lanes.contains(&Lane::of(id, LANES_DEFAULT)));
    let backlog: Vec<Message> = other_ids.take(BACKLOG).map(|id| message(id, None)).collect();

    let fixture = Fixture::new();
    let due = keys.map(|key| {
        let builder = Message::builder("test", "topic").id(key).key(key);
        builder.due_at(fixture.clock.now()).build().expect("valid")
    });
    fixture.send(&due).await;
    fixture.send(&backlog).await;

    let poll = Duration::from_secs(10);
    let settings = RelaySettings { window_rows: 200, in_flight_max: 20, poll, ..quick() };
    let relay = fixture.relay(settings);
    fixture.delivered(BACKLOG + keys.len()).await;
    relay.stop().await;

    let delivered = fixture.target.ids();
    for key in keys {
        let position = delivered.iter().position(|id| id == key).expect("it was delivered");
        assert!(position < BACKLOG / 2, "{position} messages left before {key}");
    }
}

#[tokio::test(start_paused = true)]
async fn what_commits_late_beside_a_backlog_goes_before_its_keys_next_message() {
    let fixture = Fixture::new();
    let relay = fixture.relay(quick());
    let outbox = Outbox::new("test");
    // This open transaction pins the low watermarks, so fetches continue from their cursors.
    let mut old = fixture.store.begin();
    outbox.send(&mut old, &message(0, None)).await.expect("sent");
    let backlog: Vec<Message> = (1..=9_000).map(|n| message(n, None)).collect();
    fixture.send(&backlog).await;
    fixture.delivered(9_000).await;
    for round in 1..=10 {
        let first = 10_000 * round;
        let mut late = fixture.store.begin();
        outbox.send(&mut late, &message(first, Some("k"))).await.expect("sent");
        // Into every lane.
        let others: Vec<Message> = (1..500).map(|n| message(first + n, None)).collect();
        fixture.send(&others).await;
        fixture.delivered(9_000 + 501 * round - 2).await;
        late.commit().await.expect("committed");
        fixture.send(&[message(first + 500, Some("k"))]).await;
        fixture.delivered(9_000 + 501 * round).await;
    }
    assert_key_order(&fixture.target.deliveries());
    drop(old);
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_long_transaction_beside_a_backlog_goes_before_its_keys_next_message() {
    let fixture = Fixture::new();
    let relay = fixture.relay(quick());
    let outbox = Outbox::new("test");
    // This open transaction pins the low watermarks.
    let mut old = fixture.store.begin();
    outbox.send(&mut old, &message(0, None)).await.expect("sent");
    fixture.send(&(1..=9_000).map(|n| message(n, None)).collect::<Vec<_>>()).await;
    for round in 1..=10 {
        let first = 10_000 * round;
        let mut long = fixture.store.begin();
        outbox.send(&mut long, &message(first, Some("k"))).await.expect("sent");
        // Into every lane.
        fixture.send(&(1..500).map(|n| message(first + n, None)).collect::<Vec<_>>()).await;
        fixture.delivered(9_000 + 501 * round - 2).await;
        tokio::time::sleep(Duration::from_millis(2_000 + 17 * round as u64)).await;
        long.commit().await.expect("committed");
        fixture.send(&[message(first + 500, Some("k"))]).await;
        fixture.wake.wake();
        fixture.delivered(9_000 + 501 * round).await;
    }
    assert_key_order(&fixture.target.deliveries());
    drop(old);
    relay.stop().await;
}
