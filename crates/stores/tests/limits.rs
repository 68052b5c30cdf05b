//! Limits and groups on each database. Core tests their rules in virtual time.

#![cfg(all(feature = "mysql", feature = "postgres", feature = "sqlite"))]
#![expect(clippy::unwrap_used, reason = "an unexpected error fails the test")]

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use sendoff_core::Message;
use sendoff_core::backend::Store;
use sendoff_core::store::delivery::{
    DeliveryFilter, Exchange, GroupWant, LimitChange, Original, QueueScan, StoredLimit, Subscribers,
};
use sendoff_core::time::Timestamp;
use sendoff_core::worker::{Limit, Subscriber};
use tokio::time::{Instant, sleep};

use crate::deliveries::{MySql, Postgres, Sqlite};
use crate::environment::Direct;
use crate::replacements::on_each_database;
use crate::schedules::{Database, migrated, until, worker};

/// What the handlers of all workers have done. The empty tenant stands for all of them.
#[derive(Default)]
struct Calls {
    running: BTreeMap<String, usize>,
    most_at_once: BTreeMap<String, usize>,
    ended: usize,
}

fn subscriber(calls: &Arc<Mutex<Calls>>) -> Subscriber {
    let calls = Arc::clone(calls);
    let subscriber = Subscriber::without_transaction("sync", ["work"], move |delivery, _| {
        let calls = Arc::clone(&calls);
        let tenants = [delivery.message.headers().get("tenant").unwrap().to_owned(), String::new()];

        async move {
            for tenant in &tenants {
                let Calls { running, most_at_once, .. } = &mut *calls.lock().unwrap();
                let now =
                    running.entry(tenant.clone()).and_modify(|count| *count += 1).or_insert(1);
                let most = most_at_once.entry(tenant.clone()).or_default();
                *most = (*most).max(*now);
            }
            sleep(Duration::from_millis(30)).await;

            let mut calls = calls.lock().unwrap();
            for tenant in tenants {
                calls.running.entry(tenant).and_modify(|count| *count -= 1);
            }
            calls.ended += 1;
            Ok(())
        }
    });
    subscriber.unwrap()
}

/// Makes a delivery for each pair of a tenant and a key.
async fn deliver(store: &Store, messages: impl IntoIterator<Item = (String, String)>) {
    let messages = Vec::from_iter(messages.into_iter().map(|(tenant, key)| {
        Message::builder("shop", "work").header("tenant", tenant).key(key).build().unwrap()
    }));
    store.admin().send_all(&messages).await.unwrap();

    let sync = Subscribers::one("sync", vec!["work".parse().unwrap()]);
    let originals = Vec::from_iter((1..).take(messages.len()).map(|seq| Original::new(seq, None)));
    store.deliveries().unwrap().fan_out(&sync, &originals).await.unwrap();
}

fn in_turn(tenants: usize, keys: usize, count: usize) -> impl Iterator<Item = (String, String)> {
    (0..count).map(move |n| (format!("tenant-{}", n % tenants), format!("key-{}", n % keys)))
}

async fn run_replicas(
    subject: &impl Database,
    sync: &Subscriber,
    calls: &Mutex<Calls>,
    count: usize,
) {
    let is_done = || until(|| async { calls.lock().unwrap().ended >= count });
    let replica = |_| worker(&subject.open().unwrap(), std::slice::from_ref(sync)).run(is_done());
    join_all((0..3).map(replica)).await;
}

async fn replicas_exceed_no_number_of_handlers<S: Database>() {
    let (subject, store) = migrated::<S>().await;
    deliver(&store, in_turn(3, 60, 60)).await;

    let calls = Arc::default();
    let sync = subscriber(&calls).limit(Limit::new("all").running(2));
    let sync = sync.group_by("tenant").group_limit(Limit::new("each").running(1));
    run_replicas(&subject, &sync, &calls, 60).await;

    let most_at_once = calls.lock().unwrap().most_at_once.clone();
    assert_eq!(Vec::from_iter(most_at_once.into_values()), [2, 1, 1, 1]);
}

async fn replicas_exceed_no_rate<S: Database>() {
    let (subject, store) = migrated::<S>().await;
    deliver(&store, in_turn(1, 41, 41)).await;

    let calls = Arc::default();
    let sync = subscriber(&calls).limit(Limit::new("all").rate(20, Duration::from_secs(1)));
    let began_at = Instant::now();
    run_replicas(&subject, &sync, &calls, 41).await;
    assert!(began_at.elapsed() >= Duration::from_secs(2));
}

async fn a_newer_update_keeps_its_place<S: Database>() {
    let (subject, store) = migrated::<S>().await;
    deliver(&store, in_turn(1, 10, 30)).await;

    let calls = Arc::default();
    let sync = subscriber(&calls).latest().limit(Limit::new("all").running(1));
    run_replicas(&subject, &sync, &calls, 10).await;

    let calls = calls.lock().unwrap();
    assert_eq!((calls.ended, calls.most_at_once[""]), (10, 1));
}

async fn a_busy_subscriber_leaves_room_for_a_limited_one<S: Database>() {
    let (_subject, store) = migrated::<S>().await;
    let busy_calls = Arc::new(Mutex::new(0));
    let calls = Arc::default();

    // With one message for each exchange, the worker always has an exchange to make.
    let counted = Arc::clone(&busy_calls);
    let busy = Subscriber::without_transaction("busy", ["busy"], move |_, _| {
        *counted.lock().unwrap() += 1;
        std::future::ready(Ok(()))
    });
    let limited = subscriber(&calls).limit(Limit::new("all").running(1));
    let worker = worker(&store, &[busy.unwrap(), limited]);
    worker.register().await.unwrap();

    let backlog = (0..2_000).map(|_| Message::builder("shop", "busy").key("one").build().unwrap());
    store.admin().send_all(&Vec::from_iter(backlog)).await.unwrap();

    let check = async {
        until(|| async { *busy_calls.lock().unwrap() > 0 }).await;
        let message = Message::builder("shop", "work").header("tenant", "a").build().unwrap();
        store.admin().send_all(&[message]).await.unwrap();

        until(|| async { calls.lock().unwrap().ended == 1 }).await;
        assert!(*busy_calls.lock().unwrap() < 2_000);
    };
    worker.run(check).await;
}

fn want(group: Option<&str>, rows_max: usize) -> GroupWant {
    let mut want = GroupWant::default();
    want.queue = "sync".to_owned();
    want.group = group.map(str::to_owned);
    want.rows_max = rows_max;
    want
}

/// An exchange that gives these limits these versions, and claims one delivery.
fn grant(claim: i64, versions: &[(&str, i64)]) -> Exchange {
    let mut exchange = Exchange::default();
    exchange.claim = claim;
    exchange.bytes_max = 1 << 20;
    exchange.grant.wants.push(want(None, 1));

    for (name, version) in versions {
        let mut change = LimitChange::default();
        change.name = (*name).to_owned();
        change.next.version = *version;
        change.next_in_us = Some(60_000_000);
        change.takers.push("sync".to_owned());
        exchange.grant.limits.push(change);
    }
    exchange
}

async fn an_outdated_grant_changes_no_limit_and_claims_nothing<S: Database>() {
    let (_subject, store) = migrated::<S>().await;
    deliver(&store, in_turn(1, 5, 5)).await;
    let deliveries = store.deliveries().unwrap();
    let grants = deliveries.grants().unwrap();

    for (claim, versions, is_stored) in [
        (1, [("a", 1), ("b", 1)], true),
        (2, [("c", 1), ("b", 1)], false),
        (3, [("a", 2), ("b", 3)], false),
        (4, [("a", 2), ("c", 1)], true),
    ] {
        let claims = deliveries.exchange(&grant(claim, &versions)).await.unwrap();
        assert_eq!((claims.is_grant_outdated, claims.rows.len()), (!is_stored, is_stored.into()));
    }

    let (now, limits) = grants.limits(&["c", "d", "a", "b"].map(String::from)).await.unwrap();
    assert_eq!(Vec::from_iter(limits.iter().map(|limit| limit.version)), [1, 0, 2, 1]);
    assert_eq!(limits[2].tickets, StoredLimit::ticket("sync", 4));
    assert!(limits[2].next_at > now);

    let holders = grants.holders(&[1, 2, 3]).await.unwrap();
    assert_eq!(Vec::from_iter(holders.iter().map(|holder| holder.claim)), [1]);
}

async fn only_a_limit_that_was_unused_for_days_is_deleted<S: Database>() {
    let (subject, store) = migrated::<S>().await;
    let deliveries = store.deliveries().unwrap();
    let sync = Subscribers::one("sync", vec!["work".parse().unwrap()]);
    deliveries.register(&sync, Duration::MAX).await.unwrap();
    deliveries.subscribers().await.unwrap();

    for version in [1, 2] {
        deliveries
            .exchange(&grant(version, &[("old", version), ("recent", version)]))
            .await
            .unwrap();
    }
    for (name, hours) in [("old", 49_i64), ("recent", 47)] {
        let age = hours * 3_600_000_000;
        let update = "UPDATE sendoff_outbox_limit SET changed_at = changed_at";
        subject.run(&format!("{update} - {age} WHERE name = '{name}' AND version = 2")).await;
    }
    store.outbox().sweep(100).await.unwrap();

    // A replaced version that was left behind would show as 1.
    let names = ["old", "recent"].map(String::from);
    let (_, limits) = deliveries.grants().unwrap().limits(&names).await.unwrap();
    assert_eq!(Vec::from_iter(limits.iter().map(|limit| limit.version)), [0, 2]);
}

async fn groups_are_assigned_listed_and_claimed_in_pages<S: Database>() {
    let (_subject, store) = migrated::<S>().await;
    let odd = ["", "a'b\\\"", "ü", &"long".repeat(100)]
        .map(|tenant| (tenant.to_owned(), tenant.len().to_string()));
    deliver(&store, in_turn(300, 601, 601).chain(odd)).await;
    let deliveries = store.deliveries().unwrap();
    let grants = deliveries.grants().unwrap();

    let mut scan = QueueScan::default();
    scan.queue = "sync".to_owned();
    scan.groups_max = 250;
    let front =
        async |scan: &QueueScan| grants.fronts(std::slice::from_ref(scan)).await.unwrap().remove(0);
    assert_eq!(
        (front(&scan).await.ungrouped_seq, front(&scan).await.groups),
        (Some(1), Vec::new())
    );

    let first = grants.assign_groups("sync", "tenant", 0).await.unwrap();
    let second = grants.assign_groups("sync", "tenant", first.last_seq.unwrap()).await.unwrap();
    assert!(first.has_more && !second.has_more && !first.is_incomplete);
    assert_eq!(
        grants.largest_groups("sync", 1_000, 1).await.unwrap(),
        [("tenant-0".to_owned(), 3)]
    );

    let mut groups = front(&scan).await.groups;
    scan.after_group = groups.last().map(|(group, _)| group.clone());
    assert_eq!(groups.len(), 250);
    groups.extend(front(&scan).await.groups);
    assert_eq!(groups.len(), 304);

    scan.due_by = front(&scan).await.read_at;
    assert_eq!(front(&scan).await.groups.len(), 54);
    scan.due_by = Some(Timestamp::UNIX_EPOCH);
    assert_eq!(front(&scan).await.groups, []);

    let mut exchange = grant(1, &[]);
    exchange.grant.wants = groups.iter().map(|(group, _)| want(Some(group), 2)).collect();
    assert_eq!(deliveries.exchange(&exchange).await.unwrap().rows.len(), 604);

    let rows = deliveries.list(&DeliveryFilter::first(1_000)).await.unwrap();
    let left = rows.iter().filter(|row| row.claim.is_none());
    assert_eq!(Vec::from_iter(left.map(|row| row.names.key.as_deref())), [Some("key-600")]);
}

async fn a_fan_out_stores_the_groups_that_it_is_given<S: Database>() {
    let (_subject, store) = migrated::<S>().await;
    let longest = "a".repeat(64);
    let groups = [None, Some(""), Some("007"), Some("a'b\\\""), Some("ü"), Some(&longest)];
    let messages = groups.map(|_| Message::builder("shop", "work").build().unwrap());
    store.admin().send_all(&messages).await.unwrap();

    let originals = Vec::from_iter((1..).zip(groups).map(|(seq, group)| {
        let mut original = Original::new(seq, None);
        original.groups.extend(group.map(|group| ("sync".to_owned(), group.to_owned())));
        original
    }));
    let mut subscribers = Subscribers::default();
    subscribers.add("plain", "work");
    subscribers.add("sync", "work");

    let deliveries = store.deliveries().unwrap();
    deliveries.fan_out(&subscribers, &originals).await.unwrap();

    let rows = deliveries.list(&DeliveryFilter::first(100)).await.unwrap();
    let groups_of = |subscriber: &str| {
        let own_rows = rows.iter().filter(|row| row.subscriber == subscriber);
        Vec::from_iter(own_rows.map(|row| row.group.as_deref()))
    };
    assert_eq!(groups_of("sync"), groups);
    assert_eq!(groups_of("plain"), [None; 6]);
}

async fn a_grant_is_bounded_in_bytes<S: Database>() {
    let (_subject, store) = migrated::<S>().await;
    deliver(&store, in_turn(1, 9, 9)).await;
    let size = r#"{"tenant":"tenant-0"}"#.len();

    for (claim, bytes_max, claimed) in [(1, 1, 1), (2, size * 5 / 2, 3)] {
        let mut exchange = grant(claim, &[]);
        exchange.bytes_max = bytes_max;
        exchange.grant.wants = vec![want(None, 9)];
        assert_eq!(
            store.deliveries().unwrap().exchange(&exchange).await.unwrap().rows.len(),
            claimed
        );
    }
}

on_each_database!(
    replicas_exceed_no_number_of_handlers,
    replicas_exceed_no_rate,
    a_newer_update_keeps_its_place,
    a_busy_subscriber_leaves_room_for_a_limited_one,
    an_outdated_grant_changes_no_limit_and_claims_nothing,
    only_a_limit_that_was_unused_for_days_is_deleted,
    groups_are_assigned_listed_and_claimed_in_pages,
    a_fan_out_stores_the_groups_that_it_is_given,
    a_grant_is_bounded_in_bytes
);
