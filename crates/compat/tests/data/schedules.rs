//! Today's worker continues the schedule, the updates and the batches that a released worker
//! left. See `fill_schedules` in `fixtures/generate.py`.

use std::time::Duration;

use sendoff::backend::{Options, Store};
use sendoff::barrier::BarrierId;
use sendoff::schedule::{Schedule, Tick};
use sendoff::store::{SchemaState, Which};
use sendoff::worker::{Completion, Delivery, Subscriber};
use sendoff::{Message, Worker};
use sendoff_conformance::servers::{fresh_database, fresh_mysql_database};
use tokio::sync::watch;

use super::restore;

const RELEASE: &str = "0.1.5";
const OUTAGE: Duration = Duration::from_hours(1);
const INTERVAL: Duration = Duration::from_secs(5);

#[tokio::test]
async fn schedules_updates_and_batches_continue_on_sqlite() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("store.db");
    restore::load_sqlite(&path, RELEASE, "schedules-sqlite.sql", OUTAGE);
    check(&format!("sqlite:{}", path.display())).await;
}

#[tokio::test]
async fn schedules_updates_and_batches_continue_on_postgres() {
    let url = fresh_database().unwrap();
    restore::load_postgres(&url, RELEASE, "schedules-postgres.sql", OUTAGE).await;
    check(&url).await;
}

#[tokio::test]
async fn schedules_updates_and_batches_continue_on_mysql() {
    let url = fresh_mysql_database().unwrap();
    restore::load_mysql(&url, RELEASE, "schedules-mysql.sql", OUTAGE);
    check(&url).await;
}

async fn check(url: &str) {
    let store = sendoff::store_drivers().open(url, &Options::default()).unwrap();
    assert_eq!(store.admin().migrate().await.unwrap().state, SchemaState::Current);
    // The quarantined tick.
    assert_eq!(store.admin().requeue(&Which::All).await.unwrap().messages, 1);

    let handled = handle(&store).await;
    assert_eq!(ids(&handled, "changed"), ["newest"]);
    assert_eq!(ids(&handled, "rows.added"), ["repaired"]);
    assert_eq!(ids(&handled, "rows.done").len(), 1);

    let ticks = handled.iter().filter_map(|message| Tick::of(message).ok());
    let periods: Vec<_> =
        ticks.map(|tick| tick.at.duration_since(tick.since).unsigned_abs()).collect();
    assert_eq!(periods[0], INTERVAL);
    assert!((OUTAGE..2 * OUTAGE).contains(&(periods[1] + INTERVAL)), "{periods:?}");

    let id = BarrierId::new("retried").unwrap();
    let status = store.barriers().unwrap().barrier_status(&id).await.unwrap().unwrap();
    assert_eq!((status.pending, status.failed, status.complete), (0, 0, true));
}

/// Runs a worker until it has handled two ticks, an update and a continuation.
async fn handle(store: &Store) -> Vec<Message> {
    let (record, mut handled) = watch::channel(Vec::new());
    let handler = move |delivery: Delivery, _: Completion| {
        record.send_modify(|all| all.push(delivery.message));
        async { Ok(()) }
    };
    let schedule = Schedule::every(INTERVAL).unwrap();
    let report = Subscriber::scheduled_without_transaction("report", schedule, handler.clone());
    let search = Subscriber::without_transaction("search", ["changed"], handler.clone());
    let import = Subscriber::without_transaction("import", ["rows.*"], handler);
    let worker = Worker::builder(store)
        .unwrap()
        .subscribe(report.unwrap())
        .subscribe(search.unwrap().latest())
        .subscribe(import.unwrap())
        .build()
        .unwrap();

    let wanted = [(Tick::TOPIC, 2), ("changed", 1), ("rows.done", 1)];
    let is_enough =
        |all: &Vec<Message>| wanted.iter().all(|(topic, count)| ids(all, topic).len() >= *count);
    let enough = async { drop(handled.wait_for(is_enough).await) };
    let ended = tokio::time::timeout(Duration::from_secs(120), Box::pin(worker.run(enough))).await;

    let handled = handled.borrow().clone();
    assert!(ended.is_ok(), "only these were handled: {handled:?}");
    handled
}

fn ids<'a>(messages: &'a [Message], topic: &str) -> Vec<&'a str> {
    messages.iter().filter(|message| message.topic() == topic).map(Message::id).collect()
}
