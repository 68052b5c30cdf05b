//! Today's worker continues the schedule, the updates and the batches that a released worker
//! left. See `fill_schedules` in `fixtures/generate.py`.

use std::time::Duration;

use sendoff_conformance::servers::{fresh_database, fresh_mysql_database};
use sendoff_core::backend::{Options, Store};
use sendoff_core::barrier::{BarrierId, MemberName, Outcome};
use sendoff_core::schedule::{Schedule, Tick};
use sendoff_core::store::delivery::SubscriberStatus;
use sendoff_core::store::{SchemaState, Which};
use sendoff_core::worker::{Completion, Delivery, Subscriber};
use sendoff_core::{Message, Worker};
use tokio::sync::watch;

use super::restore;

/// Each release, and how the id of the quarantined tick begins in its fixtures.
const RELEASES: [(&str, &str); 3] = [
    ("0.1.5", "report@2027-01-01T08:35:"),
    ("0.1.6", "report@2027-01-04T20:47:"),
    ("0.1.7", "report@2027-01-09T18:25:"),
];
const OUTAGE: Duration = Duration::from_hours(1);
const INTERVAL: Duration = Duration::from_secs(5);

#[tokio::test]
async fn schedules_updates_and_batches_continue_on_sqlite() {
    for (release, quarantined_tick) in RELEASES {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("store.db");
        restore::load_sqlite(&path, release, "schedules-sqlite.sql", OUTAGE);
        check(&format!("sqlite:{}", path.display()), release, quarantined_tick).await;
    }
}

#[tokio::test]
async fn schedules_updates_and_batches_continue_on_postgres() {
    for (release, quarantined_tick) in RELEASES {
        let url = fresh_database().unwrap();
        restore::load_postgres(&url, release, "schedules-postgres.sql", OUTAGE).await;
        check(&url, release, quarantined_tick).await;
    }
}

#[tokio::test]
async fn schedules_updates_and_batches_continue_on_mysql() {
    for (release, quarantined_tick) in RELEASES {
        let url = fresh_mysql_database().unwrap();
        restore::load_mysql(&url, release, "schedules-mysql.sql", OUTAGE);
        check(&url, release, quarantined_tick).await;
    }
}

async fn check(url: &str, release: &str, quarantined_tick: &str) {
    let store = sendoff_stores::store_drivers().open(url, &Options::default()).unwrap();
    assert_eq!(store.admin().migrate().await.unwrap().state, SchemaState::Current);

    // Release 0.1.5 stored neither.
    let has_results_and_moves = release != "0.1.5";
    if has_results_and_moves {
        results_are_kept(&store).await;
    }

    let topics = [Tick::TOPIC, "changed", "rows.done"];
    let mails: &[&str] = if has_results_and_moves { &["ahead", "moved"] } else { &[] };
    let handled = handle(&store, |all| {
        topics.iter().all(|topic| !ids(all, topic).is_empty())
            && ids(all, "mail").len() >= mails.len()
    })
    .await;
    assert_eq!(ids(&handled, "mail"), mails);
    assert_eq!(ids(&handled, "changed"), ["newest"]);
    assert_eq!(ids(&handled, "rows.added"), ["repaired"]);
    assert_eq!(ids(&handled, "rows.done").len(), 1);

    let tick = handled.iter().find_map(|message| Tick::of(message).ok()).unwrap();
    assert!(
        (OUTAGE..2 * OUTAGE)
            .contains(&(tick.at.duration_since(tick.since).unsigned_abs() + INTERVAL)),
        "{tick:?}"
    );

    let id = BarrierId::new("retried").unwrap();
    let status = store.barriers().unwrap().barrier_status(&id).await.unwrap().unwrap();
    assert_eq!((status.pending, status.failed, status.complete), (0, 0, true));

    assert_eq!(store.admin().requeue(&Which::All).await.unwrap().messages, 1);
    let is_requeued = |message: &Message| message.id().starts_with(quarantined_tick);
    let handled = handle(&store, |all| all.iter().any(is_requeued)).await;
    let tick = Tick::of(&handled.into_iter().find(is_requeued).unwrap()).unwrap();
    assert_eq!(tick.since + INTERVAL, tick.at);
}

/// A schedule's last result, and the late outcome of a cancelled batch's member.
async fn results_are_kept(store: &Store) {
    let subscribers = SubscriberStatus::read(&*store.deliveries().unwrap(), 100).await.unwrap();
    let report = subscribers.into_iter().find_map(|subscriber| subscriber.schedule).unwrap();
    assert_eq!(report.results.last().unwrap().0, "quarantined");
    assert_eq!(report.results.error.as_deref(), Some("never"));

    let id = BarrierId::new("late").unwrap();
    let members = [MemberName::new("running").unwrap()];
    let late = store.barriers().unwrap().barrier_late_outcomes(&id, &members).await.unwrap();
    assert_eq!(late.get(&members[0]), Some(&Outcome::ok()));
}

/// Runs a worker until it has handled enough.
async fn handle(store: &Store, is_enough: impl Fn(&[Message]) -> bool + Sync) -> Vec<Message> {
    let (record, mut handled) = watch::channel(Vec::new());
    let handler = move |delivery: Delivery, _: Completion| {
        record.send_modify(|all| all.push(delivery.message));
        async { Ok(()) }
    };
    let schedule = Schedule::every(INTERVAL).unwrap();
    let report = Subscriber::scheduled_without_transaction("report", schedule, handler.clone());
    let search = Subscriber::without_transaction("search", ["changed"], handler.clone());
    let mail = Subscriber::without_transaction("mail", ["mail"], handler.clone());
    let import = Subscriber::without_transaction("import", ["rows.*"], handler);
    let worker = Worker::builder(store)
        .unwrap()
        .subscribe(report.unwrap())
        .subscribe(search.unwrap().latest())
        .subscribe(mail.unwrap().continue_after_give_up())
        .subscribe(import.unwrap())
        .build()
        .unwrap();

    let enough = async { drop(handled.wait_for(|all| is_enough(all)).await) };
    let ended = tokio::time::timeout(Duration::from_secs(120), Box::pin(worker.run(enough))).await;

    let handled = handled.borrow().clone();
    assert!(ended.is_ok(), "only these were handled: {handled:?}");
    handled
}

fn ids<'a>(messages: &'a [Message], topic: &str) -> Vec<&'a str> {
    messages.iter().filter(|message| message.topic() == topic).map(Message::id).collect()
}
