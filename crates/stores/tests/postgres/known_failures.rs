//! Failure modes reported for comparable systems, tested on a real server. The full list is in
//! `crates/conformance/failure-modes.md`; most are tested with their own feature.

use std::time::{Duration, Instant};

use sendoff_core::memory::{Act, MemoryPublisher, On};
use sendoff_core::store::{Ask, LeaseRequest, OutboxAdmin, OutboxStore, RelayId};
use sendoff_core::{Message, Outbox, PublishError};

use crate::postgres::fixture::{TIMEOUT, connect, eventually, message, migrated, open};
use crate::postgres::running::{drained, relay, relay_with_long_timeout};

/// Counts this database's sessions that are idle in a transaction.
const OPEN: &str = "SELECT count(*) FROM pg_stat_activity \
                     WHERE datname = current_database() AND pid <> pg_backend_pid() \
                       AND state LIKE 'idle in transaction%'";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_that_stays_open_elsewhere_holds_up_no_message() {
    let (store, url) = migrated().await;
    let elsewhere = connect(&url).await;
    // It has an xid and a snapshot, both older than every message.
    elsewhere.batch_execute("CREATE TABLE elsewhere (x integer)").await.unwrap();
    elsewhere.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ").await.unwrap();
    elsewhere
        .batch_execute("INSERT INTO elsewhere VALUES (1); SELECT count(*) FROM sendoff.outbox")
        .await
        .unwrap();
    let target = MemoryPublisher::new();
    let relays = [relay(open(&url), &target), relay(open(&url), &target)];
    for round in 0..20 {
        let messages: Vec<Message> =
            (0..50).map(|n| message(&format!("{round}-{n}"), &format!("k{}", n % 7))).collect();
        store.send_all(&messages).await.unwrap();
        let sent = Instant::now();
        eventually("the round arrives", || async {
            (target.deliveries().len() >= (round + 1) * 50).then_some(())
        })
        .await;
        assert!(sent.elapsed() < Duration::from_secs(10), "{:?} in round {round}", sent.elapsed());
    }
    drained(&store).await;
    elsewhere.batch_execute("COMMIT").await.unwrap();
    for relay in relays {
        relay.stop().await;
    }
    assert_eq!((target.deliveries().len(), target.tally().repeated), (1_000, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn publishing_holds_no_transaction_or_row_lock() {
    let (store, url) = migrated().await;
    let target = MemoryPublisher::new();
    target.always(On::Any, Act::Hang);
    let ids: Vec<String> = (0..20).map(|n| n.to_string()).collect();
    let messages: Vec<Message> = ids.iter().map(|id| message(id, id)).collect();
    store.send_all(&messages).await.unwrap();
    let relays = relay_with_long_timeout(open(&url), &target);
    eventually("all are asked for", || async { (target.tally().in_flight == 20).then_some(()) })
        .await;
    let mut client = connect(&url).await;
    // The relay keeps leasing and sweeping, in short transactions that are idle between statements.
    // A transaction that waited for the target would be idle until the publishes end.
    for _ in 0..20 {
        eventually("a moment without a transaction", || async {
            let open: i64 = client.query_one(OPEN, &[]).await.unwrap().get(0);
            (open == 0).then_some(())
        })
        .await;
        tokio::time::sleep(Duration::from_millis(25)).await;
    }
    let tally = target.tally();
    assert_eq!((tally.begun, tally.in_flight), (20, 20), "the first publishes still hang");
    let transaction = client.transaction().await.unwrap();
    let every = "SELECT seq FROM sendoff.outbox FOR UPDATE NOWAIT";
    assert_eq!(transaction.query(every, &[]).await.unwrap().len(), 20, "none is locked");
    transaction.rollback().await.unwrap();
    target.clear();
    target.let_go();
    drained(&store).await;
    relays.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_relays_retry_a_message_once_per_backoff() {
    let (store, url) = migrated().await;
    let target = MemoryPublisher::new();
    target.always(On::Id("bad".into()), Act::Refuse(PublishError::failed("not now")));
    store.send_all(&[message("bad", "k")]).await.unwrap();
    let mut relays: Vec<_> = (0..3).map(|_| relay(open(&url), &target)).collect();
    let attempts = async |least: u32| {
        eventually("so many attempts", || async {
            let found = store.find("bad", None).await.unwrap();
            (found[0].attempts >= least).then_some(found[0].attempts)
        })
        .await
    };
    attempts(5).await;
    // Replace each relay in turn, as in a rolling deployment.
    for _ in 0..3 {
        relays.remove(0).stop().await;
        relays.push(relay(open(&url), &target));
        let before = attempts(0).await;
        attempts(before + 2).await;
    }
    for relay in relays {
        relay.stop().await;
    }
    let attempts = attempts(11).await;
    let counters = target.tally();
    assert_eq!(u64::from(attempts), counters.begun, "every try is one attempt");
    assert_eq!(counters.in_flight_peak, 1, "no two relays tried it at once");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lanes_of_a_relay_whose_own_row_is_gone_are_taken_over_when_its_lease_lapses() {
    let (store, url) = migrated().await;
    let lease = |relay: &RelayId, ttl: Duration| LeaseRequest {
        relay: relay.clone(),
        target: None,
        ttl,
        keep: Vec::new(),
        release: Vec::new(),
        ask: Ask::Share,
    };
    let (vanished, ttl) = (RelayId::new(), Duration::from_secs(1));
    let begun = Instant::now();
    let held = store.lease(&lease(&vanished, ttl)).await.unwrap().lanes.len();
    connect(&url).await.batch_execute("DELETE FROM sendoff.relay").await.unwrap();
    let next = RelayId::new();
    let taken = eventually("a take-over", || async {
        let lanes = store.lease(&lease(&next, TIMEOUT * 2)).await.unwrap().lanes.len();
        (lanes > 0).then_some(lanes)
    })
    .await;
    assert!(begun.elapsed() >= ttl.mul_f64(0.9), "it was taken from a lease that lasted");
    assert!(begun.elapsed() < TIMEOUT, "{:?} for a lease of {ttl:?}", begun.elapsed());
    assert_eq!(taken, held, "all of them, at once");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_relay_uses_few_connections_under_load() {
    let (store, url) = migrated().await;
    let client = connect(&url).await;
    drop(store);
    let target = MemoryPublisher::new();
    let relays = relay(open(&url), &target);
    let mut peak = 0_i64;
    for round in 0..10 {
        let sql = format!(
            "INSERT INTO sendoff.outbox (id, source, topic, key, body) \
             SELECT {round} || '-' || n, 'test', 'test.topic', 'k' || n % 300, 'body' \
               FROM generate_series(1, 2000) n"
        );
        client.batch_execute(&sql).await.unwrap();
        for _ in 0..20 {
            let count = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() \
                          AND pid <> pg_backend_pid() AND backend_type = 'client backend'";
            let open: i64 = client.query_one(count, &[]).await.unwrap().get(0);
            peak = peak.max(open);
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
    eventually("all arrive", || async { (target.deliveries().len() == 20_000).then_some(()) })
        .await;
    relays.stop().await;
    assert!((1..=9).contains(&peak), "{peak} connections");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn writers_and_relays_at_once_see_no_deadlock_and_no_serialization_failure() {
    let (store, url) = migrated().await;
    let target = MemoryPublisher::new();
    let relays: Vec<_> = (0..4).map(|_| relay(open(&url), &target)).collect();
    let writers = (0..8).map(|writer| {
        let url = url.clone();
        tokio::spawn(async move {
            let mut client = connect(&url).await;
            let outbox = Outbox::new("test");
            for n in 0..150 {
                let mut transaction = client.transaction().await.unwrap();
                // Several keys in random order, which would expose conflicting locks.
                for place in 0..3 {
                    let key = format!("k{}", fastrand::u32(..12));
                    let message = outbox
                        .message("test.topic")
                        .id(format!("{writer}-{n}-{place}"))
                        .key(key)
                        .build()
                        .unwrap();
                    outbox.send(&mut transaction, &message).await.unwrap();
                }
                transaction.commit().await.unwrap();
            }
        })
    });
    for writer in futures_util::future::join_all(writers).await {
        writer.unwrap();
    }
    drained(&store).await;
    for relay in relays {
        assert!(relay.failures.lock().unwrap().is_empty(), "{:?}", relay.failures);
        relay.stop().await;
    }
    assert_eq!(target.deliveries().len() as u64 - target.tally().repeated, 8 * 150 * 3);
    let deadlocks: i64 = connect(&url)
        .await
        .query_one("SELECT deadlocks FROM pg_stat_database WHERE datname = current_database()", &[])
        .await
        .unwrap()
        .get(0);
    assert_eq!(deadlocks, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn overlapping_sends_of_one_key_leave_in_either_order_and_wedge_nothing() {
    let (store, url) = migrated().await;
    let outbox = Outbox::new("test");
    let target = MemoryPublisher::new();
    let relays = relay(open(&url), &target);
    let of = |id: &str| outbox.message("test.topic").id(id).key("k").build().unwrap();
    for round in 0..5 {
        let (mut one, mut other) = (connect(&url).await, connect(&url).await);
        let mut first = one.transaction().await.unwrap();
        outbox.send(&mut first, &of(&format!("{round}-first"))).await.unwrap();
        let mut second = other.transaction().await.unwrap();
        outbox.send(&mut second, &of(&format!("{round}-second"))).await.unwrap();
        second.commit().await.unwrap();
        eventually("the one that committed", || async {
            (target.deliveries().len() == 2 * round + 1).then_some(())
        })
        .await;
        first.commit().await.unwrap();
        eventually("the late one", || async {
            (target.deliveries().len() == 2 * round + 2).then_some(())
        })
        .await;
    }
    drained(&store).await;
    relays.stop().await;
    assert_eq!(target.tally().repeated, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_largest_names_headers_and_a_body_of_megabytes_are_sent_found_and_published() {
    let (store, url) = migrated().await;
    let large = |id: &str| {
        Message::builder("s".repeat(255), "t".repeat(255))
            .id(id.repeat(255))
            .key("\u{e9}".repeat(512))
            .header("h".repeat(200), "v".repeat(3_000))
            .body(vec![b'b'; 4 << 20])
            .build()
            .unwrap()
    };
    let messages = [large("1"), large("2")];
    store.send_all(&messages).await.unwrap();
    let target = MemoryPublisher::new();
    target.next(1, On::Any, Act::Refuse(PublishError::failed("e".repeat(5_000))));
    let relays = relay(open(&url), &target);
    drained(&store).await;
    relays.stop().await;
    let arrived: Vec<Message> =
        target.deliveries().into_iter().map(|delivery| delivery.message).collect();
    assert_eq!(arrived, messages);
}
