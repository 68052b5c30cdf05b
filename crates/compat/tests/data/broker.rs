//! Today's worker continues what a released worker took from Redis. See `fill_broker` in
//! `fixtures/generate.py`.

use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use sendoff_brokers::redis::RedisSubscription;
use sendoff_conformance::servers::{Redis, fresh_database, fresh_mysql_database};
use sendoff_core::Worker;
use sendoff_core::backend::{Options, Store};
use sendoff_core::inbox::{ConsumerName, DeliveryQuery, WhichDelivery};
use sendoff_core::store::delivery::SubscriberStatus;
use sendoff_core::store::{SchemaState, Which};
use sendoff_core::worker::{Delivery, HandlingState, Subscriber, message_status};
use tokio::sync::watch;

use super::worker::attempts;
use super::{counts, restore};
use crate::migrations::fixture;

const RELEASES: [&str; 2] = ["0.1.6", "0.1.7"];
/// The retry is due by then.
const AGE: Duration = Duration::from_hours(1);
const ADD_NEW_RECORD: &str = "XADD orders 3-1 body new Sendoff-Id new Sendoff-Source shop \
    Sendoff-Topic orders.placed Sendoff-Key d region oslo";

#[tokio::test]
async fn a_brokers_deliveries_and_receipts_continue_on_sqlite() {
    for release in RELEASES {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("store.db");
        restore::load_sqlite(&path, release, "broker-sqlite.sql", AGE);
        check(&format!("sqlite:{}", path.display()), release).await;
    }
}

#[tokio::test]
async fn a_brokers_deliveries_and_receipts_continue_on_postgres() {
    for release in RELEASES {
        let url = fresh_database().unwrap();
        restore::load_postgres(&url, release, "broker-postgres.sql", AGE).await;
        check(&url, release).await;
    }
}

#[tokio::test]
async fn a_brokers_deliveries_and_receipts_continue_on_mysql() {
    for release in RELEASES {
        let url = fresh_mysql_database().unwrap();
        restore::load_mysql(&url, release, "broker-mysql.sql", AGE);
        check(&url, release).await;
    }
}

async fn check(url: &str, release: &str) {
    let store = sendoff_stores::store_drivers().open(url, &Options::default()).unwrap();
    assert_eq!(store.admin().migrate().await.unwrap().state, SchemaState::Current);

    registration_and_outcomes(&store).await;
    quarantined_record(&store).await;
    deliveries_and_receipts(&store, release).await;
}

async fn registration_and_outcomes(store: &Store) {
    let subscribers = SubscriberStatus::read(&*store.deliveries().unwrap(), 100).await.unwrap();
    let [billing] = &subscribers[..] else { panic!("{subscribers:?}") };

    let mut topics: Vec<_> = billing.topics.iter().map(ToString::to_string).collect();
    topics.sort();
    assert_eq!(billing.name, "billing");
    assert_eq!(topics, ["orders", "orders.>"]);
    assert_eq!((billing.waiting, billing.retrying, billing.quarantined), (3, 1, 1));

    for (source, id) in [("shop", "handled"), ("redis:orders", "1-2")] {
        let status = message_status(store, source, id).await.unwrap();
        assert_eq!(status.state, HandlingState::Handled, "{id}");
    }
}

async fn quarantined_record(store: &Store) {
    let inbox = store.inbox().unwrap();
    let query = DeliveryQuery { rows_max: 10, ..DeliveryQuery::default() };
    let records = inbox.quarantined_deliveries(&query).await.unwrap();
    let records: Vec<_> = records.iter().map(|row| (&*row.consumer, &*row.reason)).collect();
    assert_eq!(records, [("billing", "undecodable")]);

    let all = WhichDelivery { consumer: None, which: Which::All };
    assert_eq!(inbox.discard_deliveries(&all).await.unwrap(), 1);
}

/// Redis delivers every record again. The handlers left no inbox rows, so only the receipts
/// can show that those records are duplicates.
async fn deliveries_and_receipts(store: &Store, release: &str) {
    let redis = Redis::start().unwrap();
    for command in fixture(release, "broker-redis.txt").lines().chain([ADD_NEW_RECORD]) {
        let mut client = Command::new("redis-cli");
        let output = client.args(["-e", "-u", &redis.url()]).args(command.split(' ')).output();
        assert!(output.unwrap().status.success(), "{command}");
    }

    let due = handle(store, &redis, &["behind-retry", "new"]).await;
    assert_eq!(attempts(&due, "c"), [("retrying", 2), ("behind-retry", 1)]);
    assert_eq!(attempts(&due, "d"), [("waiting", 1), ("new", 1)]);

    assert_eq!(store.admin().requeue(&Which::All).await.unwrap().messages, 1);
    let requeued = handle(store, &redis, &["held"]).await;
    assert_eq!(attempts(&requeued, "b"), [("quarantined", 1), ("held", 1)]);
    assert_eq!((due.len(), requeued.len()), (4, 2));
    assert_eq!(counts(&*store.admin()).await, [0, 0, 0]);

    for Delivery { message, .. } in due.iter().chain(&requeued) {
        assert_eq!((message.source(), message.topic()), ("shop", "orders.placed"));
        assert_eq!(message.headers().get("region"), Some("oslo"));
        assert_eq!(message.body(), message.id());
    }
}

/// Runs the subscriber until it has handled the messages with these ids.
async fn handle(store: &Store, redis: &Redis, ids: &[&str]) -> Vec<Delivery> {
    let url = format!("{}?stream=orders", redis.url());
    let subscription = RedisSubscription::new(&url, &ConsumerName::new("billing").unwrap());

    let (record, mut handled) = watch::channel(Vec::<Delivery>::new());
    let topics = ["orders", "orders.>"];
    let billing = Subscriber::without_transaction("billing", topics, move |delivery, _| {
        record.send_modify(|all| all.push(delivery));
        async { Ok(()) }
    });
    let billing = billing.unwrap().broker(Arc::new(subscription.unwrap()));
    let worker = Worker::builder(store).unwrap().subscribe(billing).build().unwrap();

    let has_all = |all: &Vec<Delivery>| {
        ids.iter().all(|id| all.iter().any(|delivery| delivery.message.id() == *id))
    };
    let enough = async { drop(handled.wait_for(has_all).await) };
    let ended = tokio::time::timeout(Duration::from_secs(120), Box::pin(worker.run(enough))).await;

    let handled = handled.borrow().clone();
    assert!(ended.is_ok(), "only these were handled: {handled:?}");
    handled
}
