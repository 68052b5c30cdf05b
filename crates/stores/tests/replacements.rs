//! What each database keeps when a delivery is replaced, requeued or damaged.

#![cfg(all(feature = "mysql", feature = "postgres", feature = "sqlite"))]
#![expect(clippy::unwrap_used, reason = "an unexpected error fails the test")]

use std::future::ready;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use sendoff_core::Message;
use sendoff_core::backend::Store;
use sendoff_core::barrier::{BATCH_HEADER, BarrierId, Plan};
use sendoff_core::consumer::HandlerError;
use sendoff_core::schedule::Schedule;
use sendoff_core::store::delivery::{
    DeliveryFilter, DeliveryRow, DeliveryState, HistoryOf, Original, SubscriberStatus, Subscribers,
};
use sendoff_core::store::{
    MessageAction, MessageRef, PauseScope, Place, Resend, Retention, Wanted, Which,
};
use sendoff_core::worker::{Subscriber, run_now};

use crate::deliveries::{MySql, Postgres, Sqlite};
use crate::environment::Direct;
use crate::schedules::{Database, migrated, until, worker};

const HOUR: Duration = Duration::from_secs(3_600);

/// The subscriber `search`, and the ids that it has handled.
struct Search {
    store: Store,
    handled: Arc<Mutex<Vec<String>>>,
}

impl Search {
    /// Makes a delivery for each id, whose first letter is its key.
    async fn with(store: Store, ids: &str) -> Self {
        let search = Self { store, handled: Arc::default() };
        worker(&search.store, &[search.failing(|_| None)]).register().await.unwrap();
        search.send(ids).await;
        search
    }

    async fn send(&self, ids: &str) {
        let deliveries = self.store.deliveries().unwrap();
        let subscribers = deliveries.subscribers().await.unwrap();

        for id in ids.split(' ') {
            let message = Message::builder("shop", "changed").id(id).key(&id[..1]).build().unwrap();
            self.store.admin().send_all(&[message]).await.unwrap();
            let seq = self.store.admin().find(id, None).await.unwrap()[0].seq.unwrap();
            deliveries.fan_out(&subscribers, &[Original::new(seq, None)]).await.unwrap();
        }
    }

    fn failing(&self, error: fn(&str) -> Option<HandlerError>) -> Subscriber {
        let handled = Arc::clone(&self.handled);
        let subscriber = Subscriber::without_transaction("search", [">"], move |delivery, _| {
            let id = delivery.message.id();
            if let Some(error) = error(id) {
                return ready(Err(error));
            }
            handled.lock().unwrap().push(id.to_owned());
            ready(Ok(()))
        });
        subscriber.unwrap()
    }

    /// Runs a worker until this many deliveries are left, all of them quarantined.
    async fn leave(&self, quarantined: usize, subscriber: Subscriber) {
        run_until(&self.store, subscriber, |rows| are_quarantined(rows, quarantined)).await;
    }

    fn handled(&self) -> String {
        self.handled.lock().unwrap().join(" ")
    }
}

fn are_quarantined(rows: &[DeliveryRow], count: usize) -> bool {
    rows.len() == count && rows.iter().all(|row| row.state == DeliveryState::Quarantined)
}

async fn rows(store: &Store) -> Vec<DeliveryRow> {
    store.deliveries().unwrap().list(&DeliveryFilter::first(100)).await.unwrap()
}

async fn run_until(
    store: &Store,
    subscriber: Subscriber,
    is_done: impl Fn(&[DeliveryRow]) -> bool + Sync,
) {
    worker(store, &[subscriber]).run(until(|| async { is_done(&rows(store).await) })).await;
}

async fn requeued_deliveries_keep_their_send_order<S: Database>() {
    let (_database, store) = migrated::<S>().await;
    let search = Search::with(store, "a1 a2 a3").await;
    let rejecting =
        search.failing(|_| Some(HandlerError::permanent("bad"))).continue_after_give_up();
    search.leave(3, rejecting.clone()).await;

    let first = Which::Id { id: "a1".to_owned(), source: None };
    search.store.admin().requeue(&first).await.unwrap();
    search.leave(3, rejecting).await;

    search.send("a4").await;
    assert_eq!(search.store.admin().requeue(&Which::All).await.unwrap().messages, 3);
    search.leave(0, search.failing(|_| None)).await;
    assert_eq!(search.handled(), "a4 a1 a2 a3");
}

async fn a_deploy_requeues_no_overtaken_update<S: Database>() {
    let (_database, store) = migrated::<S>().await;
    store.deliveries().unwrap().history_retention(Some(Duration::ZERO)).await.unwrap();
    let search = Search::with(store, "a1 b1 c1").await;
    let old = search.failing(|id| id.ends_with('1').then(|| HandlerError::undecodable("new")));
    let overtake = async {
        until(|| async { are_quarantined(&rows(&search.store).await, 3) }).await;
        let newer = Message::builder("shop", "changed").id("a2").key("a").build().unwrap();
        search.store.admin().send_all(&[newer]).await.unwrap();
        until(|| ready(search.handled() == "a2")).await;
    };
    worker(&search.store, &[old.latest()]).run(overtake).await;

    // This update is still waiting when the deploy looks at its key.
    search.send("b2").await;
    let new = search.failing(|id| (id == "b2").then(|| HandlerError::retry_after(HOUR)));
    run_until(&search.store, new.latest(), |rows| rows.len() <= 3).await;

    assert_eq!(search.handled(), "a2 c1");
    let left = rows(&search.store).await;
    let quarantined = left.iter().filter(|row| row.state == DeliveryState::Quarantined);
    assert_eq!(Vec::from_iter(quarantined.map(|row| &row.names.id)), ["a1", "b1"]);
}

async fn a_first_subscriber_gets_no_overtaken_update<S: Database>() {
    let (_database, store) = migrated::<S>().await;
    let search = Search { store, handled: Arc::default() };
    let admin = search.store.admin();

    let messages = ["a1", "b1", "c1", "c2", "a2", "b2"].map(|id| {
        let topic = if ["a2", "b2"].contains(&id) { "deleted" } else { "changed" };
        Message::builder("shop", topic).id(id).key(&id[..1]).build().unwrap()
    });
    admin.send_all(&messages).await.unwrap();

    // The old version takes one topic. It handles `a2`, and leaves `b2` waiting.
    let old = Subscriber::without_transaction("search", ["deleted"], |delivery, _| {
        ready(if delivery.message.id() == "b2" {
            Err(HandlerError::retry_after(HOUR))
        } else {
            Ok(())
        })
    });
    let has_settled = || async {
        let states = Vec::from_iter(rows(&search.store).await.iter().map(|row| row.state));
        states == [DeliveryState::Retrying] && admin.quarantined(0, 10).await.unwrap().len() == 4
    };
    worker(&search.store, &[old.unwrap()]).run(until(has_settled)).await;

    let new = search.failing(|_| None).latest();
    let is_done = |rows: &[DeliveryRow]| rows.len() == 3 && are_quarantined(&rows[1..2], 1);
    run_until(&search.store, new.clone(), is_done).await;

    let left = rows(&search.store).await;
    let overtaken = left.iter().filter(|row| row.is_overtaken);
    assert_eq!(Vec::from_iter(overtaken.map(|row| &row.names.id)), ["a1", "b1"]);
    assert_eq!(search.handled(), "c2");

    admin.requeue(&Which::All).await.unwrap();
    run_until(&search.store, new, |rows| rows.len() == 2).await;
    assert_eq!(search.handled(), "c2 a1");
}

async fn an_update_that_was_paused_before_its_subscriber_runs_after_no_newer_one<S: Database>() {
    let (_database, store) = migrated::<S>().await;
    let search = Search { store, handled: Arc::default() };
    let admin = search.store.admin();
    let pauses = search.store.pauses().unwrap();
    let update =
        |id: &str| Message::builder("shop", "changed").id(id).key(&id[..1]).build().unwrap();

    // The first message is parked, and holds the others of its key.
    let scope = PauseScope::Topic("deleted".parse().unwrap());
    pauses.pause(&scope, "").await.unwrap();
    let paused = Message::builder("shop", "deleted").key("a").build().unwrap();
    admin.send_all(&[paused, update("a1")]).await.unwrap();

    let other = Subscriber::without_transaction("email", ["other"], async |_, _| Ok(())).unwrap();
    let is_held = || async { admin.find("a1", None).await.unwrap()[0].place == Place::Held };
    worker(&search.store, &[other]).run(until(is_held)).await;

    let latest = [search.failing(|_| None).latest()];
    admin.send_all(&[update("a2")]).await.unwrap();
    worker(&search.store, &latest).run(until(|| ready(search.handled() == "a2"))).await;

    pauses.resume(None).await.unwrap();
    let has_ended =
        || async { search.handled() != "a2" || are_quarantined(&rows(&search.store).await, 2) };
    worker(&search.store, &latest).run(until(has_ended)).await;
    assert_eq!(search.handled(), "a2");
}

async fn a_message_that_is_retried_in_the_outbox_supersedes_nothing<S: Database>() {
    let (_database, store) = migrated::<S>().await;
    let admin = store.admin();
    let subscriber = Subscribers::one("search", vec!["changed".parse().unwrap()]);
    store.deliveries().unwrap().register(&subscriber, HOUR).await.unwrap();

    let older = Message::builder("shop", "changed").id("a1").key("a").build().unwrap();
    admin.send_all(&[older]).await.unwrap();
    let older = MessageRef::of(&admin.find("a1", None).await.unwrap()[0]).unwrap();
    let original = Original::new(older.seq, None);
    admin.try_act(MessageAction::Quarantine, &[older]).await.unwrap();

    let search = Search::with(store, "a2 a3").await;
    assert_eq!(admin.requeue(&Which::All).await.unwrap().messages, 1);
    let deliveries = search.store.deliveries().unwrap();
    deliveries.fan_out(&deliveries.subscribers().await.unwrap(), &[original]).await.unwrap();

    search.leave(0, search.failing(|_| None).latest()).await;
    assert_eq!(search.handled(), "a3 a1");
}

async fn a_clock_that_was_set_back_makes_no_duplicate<S: Database>() {
    let (database, store) = migrated::<S>().await;
    let search = Search::with(store, "a1 b1 c1").await;
    let deliveries = search.store.deliveries().unwrap();

    // Each record seems older than its message. Two of the deliveries were interrupted, so they may have made theirs.
    for (id, queue, minutes) in
        [("a1", "search retry", 59_i64), ("b1", "search retry", 61), ("c1", "search", 1)]
    {
        let micros = minutes * 60_000_000;
        database
            .run(&format!(
                "INSERT INTO sendoff_inbox (consumer, source, id) VALUES ('search', 'shop', '{id}')"
            ))
            .await;
        database.run(&format!("UPDATE sendoff_outbox_delivery SET queue = '{queue}', sent_at = sent_at + {micros} WHERE id = '{id}'")).await;
    }
    search.leave(0, search.failing(|_| None)).await;

    for (id, outcome) in [("a1", "handled"), ("b1", "duplicate"), ("c1", "duplicate")] {
        assert_eq!(
            deliveries.history(HistoryOf::Id(id), i64::MAX, 1).await.unwrap()[0].outcome,
            outcome
        );
    }
}

async fn an_update_inherits_backoff_and_age<S: Database>() {
    let (database, store) = migrated::<S>().await;
    let search = Search::with(store, "a1 a2 a3").await;
    database.run("UPDATE sendoff_outbox_delivery SET attempts = 20, sent_at = sent_at - 7200000000 WHERE id = 'a1'").await;

    let failing = search.failing(|_| Some(HandlerError::retry("down"))).latest();
    run_until(&search.store, failing, |rows| rows.len() == 1 && rows[0].attempts == 1).await;

    let deliveries = search.store.deliveries().unwrap();
    let (.., due_in) = deliveries.queues().await.unwrap().ready[0];
    assert!(due_in > HOUR / 3, "{due_in:?}");
    assert!(deliveries.count(10).await.unwrap()[0].oldest > Some(HOUR));
    assert!(SubscriberStatus::read(&*deliveries, 10).await.unwrap()[0].oldest_wait > HOUR);
}

async fn a_schedule_keeps_its_crashes_and_results<S: Database>() {
    let (database, store) = migrated::<S>().await;
    let report = |result: fn() -> Result<(), HandlerError>| {
        let leap_days = Schedule::cron("0 0 29 2 *").unwrap();
        Subscriber::scheduled_without_transaction("report", leap_days, move |_, _| ready(result()))
            .unwrap()
    };
    let results = async || {
        let mut all = SubscriberStatus::read(&*store.deliveries().unwrap(), 10).await.unwrap();
        all.remove(0).schedule.unwrap().results
    };
    worker(&store, &[report(|| Ok(()))]).register().await.unwrap();
    assert_eq!(results().await.last(), None);

    run_now(&store, "report").await.unwrap();
    database.run("UPDATE sendoff_outbox_delivery SET suspicion = 5").await;
    let tick = run_now(&store, "report").await.unwrap();
    let heir = rows(&store).await.remove(0);
    assert_eq!((heir.names.id, heir.suspicion), (tick.id("report"), 5));

    let rejecting = report(|| Err(HandlerError::permanent("no bank")));
    run_until(&store, rejecting, |rows| rows[0].state == DeliveryState::Quarantined).await;
    let failed = results().await;
    assert_eq!((failed.last().unwrap().0, failed.succeeded_at), ("quarantined", None));
    assert!(failed.error.unwrap().contains("no bank"));

    store.admin().requeue(&Which::All).await.unwrap();
    run_until(&store, report(|| Ok(())), <[_]>::is_empty).await;
    let repaired = results().await;
    assert_eq!((repaired.last().unwrap().0, repaired.error), ("succeeded", None));
}

async fn an_invalid_row_stops_only_itself<S: Database>() {
    let (database, store) = migrated::<S>().await;
    let search = Search::with(store, "a1 b1 c1 d1").await;
    let damage = [("a1", "attempts", "-1"), ("b1", "state", "'wating'"), ("c1", "give_up", "'{'")];
    for (id, column, value) in damage {
        database
            .run(&format!(
                "UPDATE sendoff_outbox_delivery SET {column} = {value} WHERE id = '{id}'"
            ))
            .await;
    }

    search.leave(3, search.failing(|_| None)).await;

    assert_eq!(search.handled(), "d1");
    for (row, (_, column, _)) in rows(&search.store).await.iter().zip(damage) {
        assert_eq!(row.reason.as_deref(), Some("undecodable"));
        assert!(row.failures[0].error.contains(column), "{:?}", row.failures);
    }
}

async fn a_member_that_runs_again_still_waits_for_other_subscribers<S: Database>() {
    let (_database, store) = migrated::<S>().await;
    let retention = store.retention().unwrap();
    retention.set_retention(Retention::KeepFor(HOUR)).await.unwrap();
    let deliveries = store.deliveries().unwrap();
    let stopped = Subscribers::one("email", vec!["changed".parse().unwrap()]);
    deliveries.register(&stopped, HOUR).await.unwrap();

    let barriers = store.barriers().unwrap();
    let id = BarrierId::new("import").unwrap();
    let plan = Plan::builder(id.clone()).members(["a1"]).build().unwrap();
    barriers.create_barrier(&plan).await.unwrap().unwrap();
    let member = Message::builder("shop", "changed").id("a1").header(BATCH_HEADER, "import");
    store.admin().send_all(&[member.build().unwrap()]).await.unwrap();

    // Only the stopped subscriber's delivery is left, so the outbox has no report either.
    let search = Search { store: store.clone(), handled: Arc::default() };
    let has_settled = || async {
        rows(&store).await.len() == 1 && store.admin().stats().await.unwrap().pending == 1
    };
    worker(&store, &[search.failing(|_| None)]).run(until(has_settled)).await;

    let mut resend = Resend::new(Wanted { id: Some("a1".to_owned()), ..Wanted::default() });
    resend.step_for(&*retention, &*deliveries, "search").await.unwrap();
    worker(&store, &[search.failing(|_| None)]).run(until(has_settled)).await;

    assert_eq!(search.handled(), "a1 a1");
    assert_eq!(barriers.barrier_status(&id).await.unwrap().unwrap().resolved, 0);
}

/// MySQL retains no messages.
#[tokio::test]
async fn a_member_runs_again_on_sqlite_and_postgres() {
    Box::pin(a_member_that_runs_again_still_waits_for_other_subscribers::<Sqlite>()).await;
    Box::pin(a_member_that_runs_again_still_waits_for_other_subscribers::<Postgres<Direct>>())
        .await;
}

macro_rules! on_each_database {
    ($($case:ident),*) => {$(
        mod $case {
            use super::*;

            #[tokio::test]
            async fn sqlite() {
                Box::pin($case::<Sqlite>()).await;
            }

            #[tokio::test]
            async fn mysql() {
                Box::pin($case::<MySql>()).await;
            }

            #[tokio::test]
            async fn postgres() {
                Box::pin($case::<Postgres<Direct>>()).await;
            }
        }
    )*};
}
pub(crate) use on_each_database;

on_each_database!(
    requeued_deliveries_keep_their_send_order,
    a_deploy_requeues_no_overtaken_update,
    a_first_subscriber_gets_no_overtaken_update,
    a_message_that_is_retried_in_the_outbox_supersedes_nothing,
    an_update_that_was_paused_before_its_subscriber_runs_after_no_newer_one,
    a_clock_that_was_set_back_makes_no_duplicate,
    an_update_inherits_backoff_and_age,
    a_schedule_keeps_its_crashes_and_results,
    an_invalid_row_stops_only_itself
);
