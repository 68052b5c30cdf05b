//! A record that a database refuses is quarantined, and its key goes on.

#![cfg(all(feature = "mysql", feature = "postgres", feature = "sqlite"))]
#![expect(clippy::unwrap_used, reason = "an unexpected error fails the test")]

use std::any::type_name;
use std::sync::{Arc, Mutex};

use sendoff_conformance::delivery::Subject;
use sendoff_conformance::servers;
use sendoff_core::Message;
use sendoff_core::backend::Store;
use sendoff_core::consumer::{Consumer, ConsumerSettings};
use sendoff_core::message::{Limits, MessageBuilder};
use sendoff_core::store::delivery::SubscriberStatus;
use sendoff_core::worker::Subscriber;

use crate::deliveries::{MySql, Postgres, Sqlite};
use crate::environment::Direct;
use crate::fake_broker::{FakeBroker, Rejecting, billing, consume, quarantined, requeue_all};
use crate::replacements::on_each_database;
use crate::schedules::{Database, migrated, until, worker};

const PACKET_BYTES: usize = 2 << 20;

fn draft(id: &str) -> MessageBuilder {
    Message::builder("shop", "orders").id(id).key("ada").limits(Limits::UNBOUNDED)
}

/// The body cannot be compressed, and is not UTF-8.
fn sized(id: &str, body_bytes: usize) -> Message {
    let mut body = vec![0; body_bytes];
    fastrand::Rng::with_seed(7).fill(&mut body);
    draft(id).body(body).build().unwrap()
}

async fn mysql_with_packets_of(bytes: usize) -> (servers::MySql, MySql, Store) {
    let server = servers::MySql::start_with(&[&format!("--max-allowed-packet={bytes}")]).unwrap();
    let database = MySql(server.create_database("shop").unwrap());
    let store = database.open().unwrap();
    store.admin().migrate().await.unwrap();
    (server, database, store)
}

/// Runs a worker on these records and a last one of their key. Returns what its handler got before that.
async fn handled_by_worker(store: &Store, records: &[Message]) -> Vec<Message> {
    let last = draft(&format!("last-{}", fastrand::u64(..))).build().unwrap();
    let broker = FakeBroker::with(records.iter().chain([&last]));

    let handled = Arc::new(Mutex::new(Vec::new()));
    let recorded = Arc::clone(&handled);
    let subscriber = Subscriber::without_transaction("billing", [">"], move |delivery, _| {
        recorded.lock().unwrap().push(Message::clone(&delivery.message));
        async { Ok(()) }
    });

    let is_done = || async {
        let has_requeued = quarantined(store).await.iter().any(|entry| entry.requeued_at.is_some());
        let (pending, _) =
            store.deliveries().unwrap().intake().unwrap().pending("billing", 1).await.unwrap();
        !has_requeued && pending == 0 && handled.lock().unwrap().contains(&last)
    };
    let run = async {
        until(is_done).await;

        // What was stored before a write failed must not pass for a duplicate when its batch is tried again.
        let intake = || async {
            let all = SubscriberStatus::read(&*store.deliveries().unwrap(), 10).await.unwrap();
            all.into_iter().next()?.intake
        };
        until(|| async { intake().await.is_some() }).await;
        assert_eq!(intake().await.unwrap().duplicates, 0);
    };
    Box::pin(worker(store, &[subscriber.unwrap().broker(broker)]).run(run)).await;

    let mut handled = handled.lock().unwrap().clone();
    handled.retain(|message| *message != last);
    handled
}

#[tokio::test]
async fn mysql_stores_a_record_up_to_its_packet_size_and_quarantines_a_larger_one() {
    let (_server, database, store) = mysql_with_packets_of(PACKET_BYTES).await;
    let with_header = |id, bytes| draft(id).header("note", "\u{1f4ec}".repeat(bytes / 4));
    let fitting = [
        sized("literal", 64 << 10),
        sized("two pieces", (64 << 10) + 1),
        sized("at the limit", PACKET_BYTES),
        with_header("long header", PACKET_BYTES - 100).body(vec![7; PACKET_BYTES]).build().unwrap(),
    ];
    let too_large = [
        sized("body", PACKET_BYTES + 1),
        sized("body", PACKET_BYTES + 1),
        sized("body", PACKET_BYTES + 2),
        with_header("header", PACKET_BYTES).header("kept", "yes").build().unwrap(),
    ];

    let records = Vec::from_iter(fitting.iter().zip(&too_large).flat_map(|(a, b)| [a, b]).cloned());
    assert_eq!(handled_by_worker(&store, &records).await, fitting);

    // A repeated record has one entry. Another record with its id and its start has its own.
    let entries = quarantined(&store).await;
    assert_eq!(entries.len(), 3, "{entries:?}");
    assert_eq!(entries[0].body_bytes, PACKET_BYTES as u64 / 2);
    assert!(entries[1].id.starts_with("body~"));
    assert_eq!(entries[2].headers.get("kept"), Some("yes"));
    for entry in &entries {
        let error = entry.error.as_deref().unwrap();
        assert!(error.contains("truncated") && error.contains("max_allowed_packet"), "{error}");
    }

    // Even an entry that is requeued by hand reaches no handler.
    database.run("UPDATE sendoff_inbox_quarantine SET requeued_at = 1").await;
    assert_eq!(handled_by_worker(&store, &[]).await, []);
    assert_eq!(quarantined(&store).await.len(), 3);
}

#[tokio::test]
async fn mysql_leaves_a_held_message_that_does_not_fit_at_the_broker() {
    let (_server, _database, store) = mysql_with_packets_of(PACKET_BYTES).await;
    let keyed = |id, bytes| draft(id).key("ada").body(vec![7; bytes]).build().unwrap();
    let broker = FakeBroker::with(&[keyed("rejected", 1), keyed("large", PACKET_BYTES + 1)]);

    let (inbox, settings) = (store.inbox().unwrap(), ConsumerSettings::default());
    let consumer =
        Consumer::new(&billing(), broker.clone(), inbox, Arc::new(Rejecting), settings).unwrap();
    let progress = consumer.progress();
    let has_decided = || async { progress.status().postponed > 0 || broker.is_empty() };
    Box::pin(consumer.run(until(has_decided))).await.unwrap();

    assert_eq!(quarantined(&store).await.len(), 1);
    assert!(!broker.is_empty());
    assert_eq!(progress.status().outage, None, "only its key waits");
}

/// That is the size of a `MEDIUMBLOB`, which the server may choose for a temporary table.
#[tokio::test]
async fn mysql_stores_a_record_of_over_16_mib_intact() {
    let (_server, _database, store) = mysql_with_packets_of(20 << 20).await;
    let records = [sized("large", (16 << 20) + 1)];
    assert_eq!(handled_by_worker(&store, &records).await, records);
}

#[tokio::test]
async fn mysql_truncates_only_a_new_entry_that_does_not_fit() {
    let (server, database, store) = mysql_with_packets_of(PACKET_BYTES).await;
    let records = [sized("whole", PACKET_BYTES - 300), sized("truncated", PACKET_BYTES)];
    let body_sizes = async |store: &Store| {
        Vec::from_iter(
            quarantined(store).await.iter().map(|entry| usize::try_from(entry.body_bytes).unwrap()),
        )
    };

    let broker = FakeBroker::with(&records);
    let is_done = || async { broker.is_empty() };
    let settings = ConsumerSettings::default();
    consume(&store, &broker, Arc::new(Rejecting), settings.clone(), until(is_done)).await;
    assert_eq!(body_sizes(&store).await, [PACKET_BYTES - 300, PACKET_BYTES / 2]);

    server.execute("shop", "SET GLOBAL max_allowed_packet = 1048576").unwrap();
    let store = database.open().unwrap();
    requeue_all(&store).await;

    let has_returned = || async {
        store.inbox().unwrap().requeued_deliveries(&billing(), 0, 10).await.unwrap().is_empty()
    };
    assert!(!has_returned().await);
    consume(&store, &broker, Arc::new(Rejecting), settings, until(has_returned)).await;
    assert_eq!(body_sizes(&store).await, [PACKET_BYTES - 300, PACKET_BYTES / 2]);
}

/// The server answers the statement by closing the connection.
#[cfg(feature = "sqlx-0_9-mysql")]
#[tokio::test]
async fn a_handlers_oversized_statement_uses_attempts() {
    let (_server, database, store) = mysql_with_packets_of(PACKET_BYTES).await;
    let pool = sqlx::MySqlPool::connect(&database.0).await.unwrap();
    let step = sendoff_stores::mysql::steps_by_sqlx(pool, |transaction, message| {
        Box::pin(async move {
            let body = message.body().repeat(1 << 20);
            sqlx::query("DO length(?)").bind(body).execute(&mut **transaction).await?;
            Ok(())
        })
    });

    let broker = FakeBroker::with(&[sized("large", 15), sized("small", 1)]);
    let settings = ConsumerSettings { attempts_max: Some(1), ..ConsumerSettings::default() };
    consume(&store, &broker, step, settings, until(|| async { broker.is_empty() })).await;

    let entries = quarantined(&store).await;
    assert!(entries.iter().map(|entry| (&*entry.id, &*entry.reason)).eq([("large", "attempts")]));
}

#[tokio::test]
async fn postgres_quarantines_a_record_that_is_too_large_for_an_index() {
    let (database, store) = migrated::<Postgres<Direct>>().await;
    database.run("CREATE INDEX by_body ON sendoff_outbox_delivery (body)").await;

    // The limits are a third of a page and a whole page, and each has its own check.
    let records = [sized("fits", 2_600), sized("third", 2_800), sized("page", 9_000)];
    assert_eq!(handled_by_worker(&store, &records).await, records[..1]);
    assert!(quarantined(&store).await.iter().map(|entry| entry.body_bytes).eq([2_800, 9_000]));
}

async fn a_constraint_stops_only_its_record<S: Database>() {
    let (database, store) = migrated::<S>().await;
    for table in ["sendoff_outbox_delivery", "sendoff_inbox_quarantine"] {
        // SQLite can add a constraint only with a column, and MySQL limits such a one to that column.
        let column = "body_bytes INTEGER GENERATED ALWAYS AS (length(body))";
        let storage = if type_name::<S>() == type_name::<Sqlite>() { "VIRTUAL" } else { "STORED" };
        let check = "CHECK (body_bytes <= 1000)";
        database.run(&format!("ALTER TABLE {table} ADD COLUMN {column} {storage} {check}")).await;
    }

    let records = [sized("over", 1_001), sized("at", 1_000)];
    assert_eq!(handled_by_worker(&store, &records).await, records[1..]);
    assert!(quarantined(&store).await.iter().map(|entry| entry.body_bytes).eq([500]));

    // The entry's reason is `undecodable`, which does not keep it from being requeued.
    requeue_all(&store).await;
    assert!(quarantined(&store).await[0].requeued_at.is_some());
    assert_eq!(handled_by_worker(&store, &[]).await, []);
}

async fn the_longest_names_and_unusual_characters_are_stored<S: Database>() {
    let (_database, store) = migrated::<S>().await;
    let text = |bytes: usize| {
        let mut text =
            String::from_iter((0..bytes / 4).map(|_| fastrand::char('\u{20000}'..'\u{2a6df}')));
        text.extend(std::iter::repeat_n('\\', bytes % 4));
        text
    };
    let record = Message::builder(text(255), text(255))
        .id(text(255))
        .key(format!("\u{1}\n'\"{}", text(1_020)))
        .header(text(8), "\u{1}\u{7f}\u{ffff}\\u0000\"")
        .body(vec![0, 0xff, 0xed, 0xa0, 0x80]);
    let records = [record.build().unwrap()];
    assert_eq!(handled_by_worker(&store, &records).await, records);

    let broker = FakeBroker::with(&records);
    let is_done = || async { broker.is_empty() };
    let settings = ConsumerSettings::default();
    consume(&store, &broker, Arc::new(Rejecting), settings, until(is_done)).await;

    requeue_all(&store).await;
    let requeued = store.inbox().unwrap().requeued_deliveries(&billing(), 0, 10).await.unwrap();
    assert!(requeued.iter().map(|entry| &entry.message).eq(&records));
}

async fn an_unreadable_requeued_entry_does_not_hide_the_others<S: Database>() {
    let (database, store) = migrated::<S>().await;
    let broker = FakeBroker::with(&[sized("topic", 1), sized("headers", 1), sized("intact", 1)]);
    let is_done = || async { broker.is_empty() };
    let settings = ConsumerSettings::default();
    consume(&store, &broker, Arc::new(Rejecting), settings, until(is_done)).await;

    database.run("UPDATE sendoff_inbox_quarantine SET topic = '' WHERE id = 'topic'").await;
    database.run("UPDATE sendoff_inbox_quarantine SET headers = '[]' WHERE id = 'headers'").await;
    requeue_all(&store).await;

    let requeued = store.inbox().unwrap().requeued_deliveries(&billing(), 0, 10).await.unwrap();
    assert!(requeued.iter().map(|entry| entry.message.id()).eq(["intact"]));
}

on_each_database!(
    a_constraint_stops_only_its_record,
    the_longest_names_and_unusual_characters_are_stored,
    an_unreadable_requeued_entry_does_not_hide_the_others
);
