//! Every store lists and counts an application's messages alike, at a bounded cost.

#![cfg(all(feature = "mysql", feature = "postgres", feature = "sqlite"))]
#![expect(clippy::unwrap_used, reason = "an unexpected error fails the test")]

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use sendoff_core::backend::Store;
use sendoff_core::memory::MemoryStore;
use sendoff_core::message::TopicPattern;
use sendoff_core::store::delivery::{
    Change, DeliveryFilter, DeliveryState, Exchange, Original, Release, Subscribers, Update, Want,
};
use sendoff_core::time::{Clock, Timestamp};
use sendoff_core::worker::{
    HandlingFilter, HandlingState, count_messages, list_messages, message_details, message_status,
};
use sendoff_core::{Limits, Message};

use crate::deliveries::{MySql, Postgres, Sqlite};
use crate::environment::Direct;
use crate::replacements::on_each_database;
use crate::schedules::{Database, migrated};

const HOUR: Duration = Duration::from_secs(3_600);

fn filter(change: impl FnOnce(&mut HandlingFilter)) -> HandlingFilter {
    let mut filter = HandlingFilter::default();
    change(&mut filter);
    filter
}

/// The ids on each page.
async fn pages(store: &Store, mut filter: HandlingFilter) -> Vec<Vec<String>> {
    let mut pages = Vec::new();
    loop {
        let page = list_messages(store, &filter).await.unwrap();
        pages.push(page.messages.into_iter().map(|message| message.id).collect());
        assert!(pages.len() < 100, "the list does not end");

        filter.after = page.next;
        if filter.after.is_none() {
            return pages;
        }
    }
}

async fn ids(store: &Store, change: impl FnOnce(&mut HandlingFilter)) -> String {
    pages(store, filter(change)).await.concat().join(" ")
}

async fn register(store: &Store, name: &str, patterns: &[&str]) {
    let patterns = patterns.iter().map(|pattern| TopicPattern::lenient(pattern).unwrap()).collect();
    store.deliveries().unwrap().register(&Subscribers::one(name, patterns), HOUR).await.unwrap();
}

/// Gives the subscriber `export` a message in each state. Each id names its state.
async fn send_one_in_each_state(store: &Store) {
    let deliveries = store.deliveries().unwrap();
    register(store, "export", &["files.*"]).await;
    let registry = deliveries.subscribers().await.unwrap();

    let moved_to = |state| {
        let mut release = Release::default();
        release.state = Some(state);
        release.wait = HOUR;
        Some(Change::from(release))
    };
    for (id, change) in [
        ("handled", Some(Change::Complete)),
        ("duplicate", Some(Change::Duplicate)),
        ("discarded", Some(Change::Discard)),
        ("skipped", Some(Change::Skip)),
        ("superseded", Some(Change::Supersede)),
        ("quarantined", moved_to(DeliveryState::Quarantined)),
        ("retrying", moved_to(DeliveryState::Retrying)),
        ("parked", moved_to(DeliveryState::Parked)),
        ("running", None),
        ("waiting", None),
    ] {
        let message = Message::builder("shop", format!("files.{id}")).id(id).key(id).body(id);
        store.admin().send_all(&[message.build().unwrap()]).await.unwrap();
        let seq = store.admin().find(id, None).await.unwrap()[0].seq.unwrap();
        deliveries.fan_out(&registry, &[Original::new(seq, None)]).await.unwrap();

        let row = deliveries.list(&DeliveryFilter::first(20)).await.unwrap().pop().unwrap();
        let updates = Vec::from_iter(change.map(|change| Update::new(&row, change)));
        deliveries.update(&updates).await.unwrap();
    }

    let mut claim = Exchange::default();
    claim.claim = 7;
    claim.bytes_max = 1_000;
    claim.wants =
        vec![Want::Ready { queue: "export".into(), from: Timestamp::UNIX_EPOCH, rows_max: 1 }];
    deliveries.exchange(&claim).await.unwrap();

    let message = |topic, id| Message::builder("shop", topic).id(id).key(id).body(id);
    let in_outbox = [
        message("files.new", "new"),
        message("files.delayed", "delayed").due_at(Clock::system().now() + HOUR),
        message("other", "other"),
    ];
    store.admin().send_all(&in_outbox.map(|message| message.build().unwrap())).await.unwrap();
}

async fn check_filters(store: &Store) {
    send_one_in_each_state(store).await;
    let export = || Some("export".to_owned());

    let all = "delayed new waiting running parked retrying quarantined superseded skipped discarded duplicate handled";
    for limit in [1, 2, 5, 12, 50] {
        let of_export = filter(|filter| (filter.subscriber, filter.limit) = (export(), limit));
        let pages = pages(store, of_export).await;
        assert_eq!(pages.concat().join(" "), all);
        assert_eq!(pages.len(), 12_usize.div_ceil(limit as usize));
    }
    assert_eq!(ids(store, |_| {}).await, format!("other {all}"));
    assert_eq!(ids(store, |filter| filter.subscriber = Some("Export".into())).await, "");

    let counts =
        count_messages(store, &filter(|filter| filter.subscriber = export())).await.unwrap();
    assert!(counts.capped.is_empty());
    for state in HandlingState::listed() {
        let (expected, of_others) = match state {
            HandlingState::Waiting => ("new waiting parked", "other "),
            HandlingState::Handled => ("duplicate handled", ""),
            state => (state.as_str(), ""),
        };
        let own = ids(store, |filter| (filter.state, filter.subscriber) = (Some(state), export()));
        assert_eq!(own.await, expected);
        assert_eq!(
            ids(store, |filter| filter.state = Some(state)).await,
            format!("{of_others}{expected}")
        );
        assert_eq!(counts.counts[&state], expected.split(' ').count() as u64, "{state}");

        for id in expected.split(' ') {
            let of_key = filter(|filter| filter.key = Some(id.into()));
            let of_topic = filter(|filter| filter.topic = Some(format!("files.{id}")));
            for mut narrow in [of_key, of_topic] {
                assert_eq!(pages(store, narrow.clone()).await, [[id]]);
                assert_eq!(
                    count_messages(store, &narrow).await.unwrap().counts.values().sum::<u64>(),
                    1
                );

                narrow.state = Some(state);
                assert_eq!(pages(store, narrow).await, [[id]]);
            }

            let details = message_details(store, "shop", id, false).await.unwrap().unwrap();
            assert_eq!(details.message.state, state);
            assert_eq!(message_status(store, "shop", id).await.unwrap().state, state);
            assert_eq!(details.message.due_at.is_some(), state == HandlingState::Delayed);
            assert_eq!(details.message.retry_at.is_some(), state == HandlingState::Retrying);
        }
    }
    assert!(message_details(store, "other", "new", false).await.unwrap().is_none());
    assert!(message_details(store, "shop", "new\0", false).await.unwrap().is_none());
}

async fn check_bodies(store: &Store) {
    let without = list_messages(store, &HandlingFilter::default()).await.unwrap();
    assert!(without.messages.iter().all(|one| one.body.is_none() && one.headers.is_none()));

    let with = list_messages(store, &filter(|filter| filter.with_bodies = true)).await.unwrap();
    for message in with.messages {
        let is_stored = message.state <= HandlingState::Delayed;
        assert_eq!(message.body, is_stored.then(|| message.id.clone().into()), "{message:?}");
        assert_eq!(message.headers.is_some(), is_stored);
    }

    let details = message_details(store, "shop", "waiting", true).await.unwrap().unwrap();
    assert_eq!(details.subscribers[0].body.as_deref(), Some(&b"waiting"[..]));
}

async fn check_patterns(store: &Store) {
    let patterns = [
        ">", "*", "a.*", "a.>", "*.b", "*.*.c", "*.*.*.>", "a.*.c.>", "a_.*", "a%.>", "a!.*",
        "a*.*", "a>", "\"é\\.*",
    ];
    let topics = [
        "a",
        "a.b",
        "A.b",
        "a.b.c",
        "a.b.c.d",
        "a.x.y.c.d",
        "x.y.b",
        ".b",
        "a.",
        "ab.b",
        "a_.b",
        "a%.b.c",
        "a!.b",
        "a*.b",
        "a>",
        "a>.b",
        "\"é\\.b",
    ];
    let messages = topics
        .map(|topic| Message::builder("patterns", topic).id(topic).key("pattern").build().unwrap());
    store.admin().send_all(&messages).await.unwrap();

    for (index, text) in patterns.into_iter().enumerate() {
        let name = format!("pattern-{index}");
        register(store, &name, &[text]).await;

        let pattern = TopicPattern::lenient(text).unwrap();
        let expected =
            Vec::from_iter(topics.into_iter().rev().filter(|topic| pattern.matches(topic)));
        let listed = ids(store, |filter| {
            (filter.subscriber, filter.key) = (Some(name), Some("pattern".into()))
        });
        assert_eq!(listed.await, expected.join(" "), "{text}");
    }
}

async fn check_that_moving_messages_are_not_missed(store: &Store) {
    let deliveries = store.deliveries().unwrap();
    let registry = Subscribers::one("mover", vec!["moves".parse().unwrap()]);
    let all = ["1", "2", "3", "4", "5", "6"];
    let messages = all.map(|id| Message::builder("shop", "moves").id(id).build().unwrap());
    store.admin().send_all(&messages).await.unwrap();

    let mut moving = filter(|filter| (filter.topic, filter.limit) = (Some("moves".into()), 2));
    let mut next_page = async || {
        let page = list_messages(store, &moving).await.unwrap();
        moving.after = page.next;
        Vec::from_iter(page.messages.into_iter().map(|message| message.id))
    };
    assert_eq!(next_page().await, ["6", "5"]);

    for id in &all[..4] {
        let seq = store.admin().find(id, None).await.unwrap()[0].seq.unwrap();
        deliveries.fan_out(&registry, &[Original::new(seq, None)]).await.unwrap();
    }
    assert_eq!(next_page().await, ["4", "3"]);

    let mut oldest = DeliveryFilter::first(2);
    oldest.subscriber = Some("mover".into());
    for row in deliveries.list(&oldest).await.unwrap() {
        deliveries.update(&[Update::new(&row, Change::Complete)]).await.unwrap();
    }
    assert_eq!(next_page().await, ["2", "1"]);
}

async fn check_all(store: &Store) {
    check_filters(store).await;
    check_bodies(store).await;
    check_patterns(store).await;
    check_that_moving_messages_are_not_missed(store).await;
}

async fn each_filter_finds_its_messages<S: Database>() {
    let (_database, store) = migrated::<S>().await;
    check_all(&store).await;
}

async fn a_page_of_bodies_is_bounded_in_bytes<S: Database>() {
    let (_database, store) = migrated::<S>().await;

    // Empty headers count for two bytes at most.
    for (topic, size) in [("below", (4 << 20) - 3), ("at", 4 << 20)] {
        for _ in 0..5 {
            let message =
                Message::builder("shop", topic).limits(Limits::UNBOUNDED).body(vec![b'x'; size]);
            store.admin().send_all(&[message.build().unwrap()]).await.unwrap();
        }
    }

    for (topic, with_bodies, expected) in
        [("below", true, &[5][..]), ("at", true, &[4, 1]), ("at", false, &[5])]
    {
        let of_topic =
            filter(|filter| (filter.topic, filter.with_bodies) = (Some(topic.into()), with_bodies));
        assert_eq!(Vec::from_iter(pages(&store, of_topic).await.iter().map(Vec::len)), expected);
    }
}

async fn a_long_search_goes_on_in_the_next_page<S: Database>() {
    let (_database, store) = migrated::<S>().await;
    register(&store, "export", &["files"]).await;
    let export = || Some("export".to_owned());

    let delayed = |topic| Message::builder("shop", topic).due_at(Clock::system().now() + HOUR);
    let oldest = [Message::builder("shop", "files").id("due"), delayed("files").id("later")];
    store.admin().send_all(&oldest.map(|message| message.build().unwrap())).await.unwrap();

    let searched_max = HandlingFilter::SEARCHED_MAX as usize;
    let others = Vec::from_iter((2..searched_max).map(|_| delayed("reminders").build().unwrap()));
    for part in others.chunks(1_000) {
        store.admin().send_all(part).await.unwrap();
    }

    let capped = async || {
        count_messages(&store, &filter(|filter| filter.subscriber = export())).await.unwrap()
    };
    assert_eq!(
        pages(&store, filter(|filter| filter.subscriber = export())).await,
        [["later", "due"]]
    );
    assert_eq!(capped().await.capped, BTreeSet::new());

    store.admin().send_all(&[delayed("reminders").build().unwrap()]).await.unwrap();
    assert_eq!(
        pages(&store, filter(|filter| filter.subscriber = export())).await,
        [["later"], ["due"]]
    );

    // Delayed messages, however many, do not hide the waiting ones.
    let waiting = filter(|filter| {
        (filter.subscriber, filter.state) = (export(), Some(HandlingState::Waiting))
    });
    assert_eq!(pages(&store, waiting).await, [["due"]]);
    assert_eq!(capped().await.capped, BTreeSet::from([HandlingState::Delayed]));
    assert_eq!(capped().await.counts[&HandlingState::Waiting], 1);
}

on_each_database!(
    each_filter_finds_its_messages,
    a_page_of_bodies_is_bounded_in_bytes,
    a_long_search_goes_on_in_the_next_page
);

#[tokio::test]
async fn the_negative_seqs_of_a_drain_are_listed_on_postgres() {
    let (database, store) = migrated::<Postgres<Direct>>().await;
    let insert = "INSERT INTO sendoff_outbox_outcome (seq, ended_at, sent_at, attempts, outcome, subscriber, id, source, topic)
        SELECT n, 1, 1, 0, 'handled', 'export', n, 'shop', 'files' FROM unnest('{-9007199254740992, -2, -1, 0, 1}'::bigint[]) n";
    database.run(insert).await;

    assert_eq!(ids(&store, |filter| filter.limit = 1).await, "1 0 -1 -2 -9007199254740992");
}

#[tokio::test]
async fn the_memory_store_agrees() {
    let memory = Arc::new(MemoryStore::new());
    let store = Store::new(memory.clone()).with_deliveries(memory.deliveries());
    store.admin().migrate().await.unwrap();
    Box::pin(check_all(&store)).await;
}
