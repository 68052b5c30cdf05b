//! Aborts, results and the expiry of quarantined messages, with a real worker on each database.

#![cfg(all(feature = "mysql", feature = "postgres", feature = "sqlite"))]
#![expect(clippy::unwrap_used, reason = "an unexpected error fails the test")]

use std::sync::{Arc, Mutex};
use std::time::Duration;

use sendoff_core::backend::Store;
use sendoff_core::barrier::Json;
use sendoff_core::consumer::HandlerError;
use sendoff_core::schedule::{Schedule, Tick};
use sendoff_core::store::delivery::{
    Change, DeliveryFilter, DeliveryState, GiveUp, Original, Release, Subscribers, Update,
};
use sendoff_core::time::Clock;
use sendoff_core::worker::{DeliveryDetails, HandlingState, Subscriber, message_details, run_now};
use sendoff_core::{ErrorKind, Message, Outbox};

use crate::deliveries::{MySql, Postgres, Sqlite};
use crate::environment::Direct;
use crate::replacements::on_each_database;
use crate::schedules::{Database, ended, migrated, until, worker};

const HOUR: Duration = Duration::from_secs(3_600);

trait Aborting: Database {
    /// Aborts a message in a transaction of its own, which commits or rolls back.
    fn abort_from(
        &self,
        source: &str,
        id: &str,
        commits: bool,
    ) -> impl Future<Output = bool> + Send;

    fn abort_and(&self, id: &str, commits: bool) -> impl Future<Output = bool> + Send {
        self.abort_from("shop", id, commits)
    }

    fn abort(&self, id: &str) -> impl Future<Output = bool> + Send {
        self.abort_and(id, true)
    }
}

impl Aborting for Sqlite {
    async fn abort_from(&self, source: &str, id: &str, commits: bool) -> bool {
        let mut connection = rusqlite::Connection::open(self.0.path().join("shop.db")).unwrap();
        let transaction = connection.transaction().unwrap();

        let is_found = Outbox::new(source).abort_blocking(&transaction, id).unwrap();
        if commits {
            transaction.commit().unwrap();
        }
        is_found
    }
}

impl Aborting for MySql {
    async fn abort_from(&self, source: &str, id: &str, commits: bool) -> bool {
        let mut connection = mysql_async::Conn::from_url(&self.0).await.unwrap();
        let mut transaction = connection.start_transaction(Default::default()).await.unwrap();

        let is_found = Outbox::new(source).abort(&mut transaction, id).await.unwrap();
        if commits { transaction.commit().await } else { transaction.rollback().await }.unwrap();
        is_found
    }
}

impl Aborting for Postgres<Direct> {
    async fn abort_from(&self, source: &str, id: &str, commits: bool) -> bool {
        let mut client = self.connect().await;
        let mut transaction = client.transaction().await.unwrap();

        let is_found = Outbox::new(source).abort(&mut transaction, id).await.unwrap();
        if commits { transaction.commit().await } else { transaction.rollback().await }.unwrap();
        is_found
    }
}

type Calls = Arc<Mutex<Vec<String>>>;

/// The start of a message's id says what its handler does.
fn subscriber(calls: &Calls) -> Subscriber {
    let calls = Arc::clone(calls);
    let subscriber = Subscriber::without_transaction("export", ["files"], move |delivery, _| {
        calls.lock().unwrap().push(delivery.message.id().to_owned());
        async move {
            let id = delivery.message.id();
            if id.starts_with("waits") {
                delivery.aborted().await;
            }
            delivery.set_result(Json::parse(delivery.sent_at.as_microsecond().to_string())?)?;
            if id == "large" {
                delivery.set_result(Json::parse(format!("{:?}", "x".repeat(8192)))?)?;
            }

            match id {
                "fails" | "waits-and-fails" => Err(HandlerError::retry("stopped")),
                "pauses" => Err(HandlerError::unavailable("too many calls", HOUR)),
                "rejects" => Err(HandlerError::permanent("never")),
                _ => Ok(()),
            }
        }
    });
    subscriber.unwrap().backoff_first(HOUR).backoff_max(HOUR)
}

async fn send(store: &Store, id: &str, key: &str) {
    let message = Message::builder("shop", "files").id(id).key(key).build().unwrap();
    store.admin().send_all(&[message]).await.unwrap();
}

async fn details(store: &Store, id: &str) -> Option<DeliveryDetails> {
    message_details(store, "shop", id, false).await.unwrap()?.subscribers.pop()
}

async fn reaches(store: &Store, id: &str, state: HandlingState) -> DeliveryDetails {
    until(|| async { details(store, id).await.is_some_and(|found| found.state == state) }).await;
    details(store, id).await.unwrap()
}

async fn fan_out(store: &Store, id: &str) {
    let deliveries = store.deliveries().unwrap();
    let seq = store.admin().find(id, None).await.unwrap()[0].seq.unwrap();
    let originals = [Original::new(seq, None)];
    deliveries.fan_out(&deliveries.subscribers().await.unwrap(), &originals).await.unwrap();
}

async fn an_unfinished_message_is_skipped_and_frees_its_key<S: Aborting>() {
    let (database, store) = migrated::<S>().await;
    let calls = Calls::default();

    send(&store, "first", "first").await;
    assert!(database.abort("first").await, "no worker has registered yet");
    let worker = worker(&store, &[subscriber(&calls)]);
    worker.register().await.unwrap();

    for (id, key) in [
        ("new", "a"),
        ("rolled-back", "a"),
        ("fails", "b"),
        ("behind", "b"),
        ("last", "b"),
        ("rejects", "c"),
        ("freed", "c"),
    ] {
        send(&store, id, key).await;
    }
    let delayed =
        Message::builder("shop", "files").id("delayed").due_at(Clock::system().now() + HOUR);
    let for_a_relay = Message::builder("shop", "orders").id("for-a-relay");
    store
        .admin()
        .send_all(&[delayed.build().unwrap(), for_a_relay.build().unwrap()])
        .await
        .unwrap();

    for (id, expected) in [
        ("new", true),
        ("new", true),
        ("delayed", true),
        ("for-a-relay", false),
        ("unknown", false),
    ] {
        assert_eq!(database.abort(id).await, expected, "{id}");
    }
    assert!(database.abort_and("rolled-back", false).await);
    let deleted = message_details(&store, "shop", "delayed", false).await.unwrap().unwrap();
    assert_eq!(deleted.message.state, HandlingState::Skipped);

    let check = async {
        reaches(&store, "fails", HandlingState::Retrying).await;
        reaches(&store, "rejects", HandlingState::Quarantined).await;
        for id in ["behind", "fails", "rejects"] {
            assert!(database.abort(id).await);
            reaches(&store, id, HandlingState::Skipped).await;
        }

        for id in ["first", "new", "delayed", "behind", "fails", "rejects"] {
            let skipped = reaches(&store, id, HandlingState::Skipped).await;
            assert_eq!(skipped.started_at.is_some(), ["fails", "rejects"].contains(&id), "{id}");
            assert_eq!(skipped.due_at.is_some(), id == "delayed");
            assert!(skipped.cancelled_at.is_some() && skipped.result.is_none(), "{id}");
            assert!(!database.abort(id).await, "{id} has ended");
        }
        for id in ["rolled-back", "last", "freed"] {
            assert!(reaches(&store, id, HandlingState::Handled).await.cancelled_at.is_none());
        }

        let deliveries = store.deliveries().unwrap();
        until(|| async { !deliveries.peers().await.unwrap().has_aborts }).await;
    };
    worker.run(check).await;

    calls.lock().unwrap().sort();
    assert_eq!(*calls.lock().unwrap(), ["fails", "freed", "last", "rejects", "rolled-back"]);
}

async fn a_result_that_is_too_large_does_not_fail_its_handler<S: Aborting>() {
    let (_database, store) = migrated::<S>().await;
    let calls = Calls::default();
    send(&store, "large", "large").await;

    let check = async {
        assert!(reaches(&store, "large", HandlingState::Handled).await.result.is_none());
    };
    worker(&store, &[subscriber(&calls)]).run(check).await;

    assert_eq!(*calls.lock().unwrap(), ["large"]);
}

async fn a_running_handler_gets_its_signal<S: Aborting>() {
    let (database, store) = migrated::<S>().await;
    let calls = Calls::default();
    for id in ["waits-and-fails", "waits-and-succeeds", "waits-for-ever"] {
        send(&store, id, id).await;
    }

    let check = async {
        until(|| async { calls.lock().unwrap().len() == 3 }).await;
        assert!(database.abort("waits-and-fails").await);
        assert!(database.abort("waits-and-succeeds").await);

        let failed = reaches(&store, "waits-and-fails", HandlingState::Skipped).await;
        assert_eq!((failed.attempts, failed.error.as_deref()), (1, Some("stopped")));
        assert!(failed.started_at.is_some() && failed.result.is_none());

        let succeeded = reaches(&store, "waits-and-succeeds", HandlingState::Handled).await;
        let times = [
            Some(succeeded.sent_at),
            succeeded.started_at,
            succeeded.cancelled_at,
            succeeded.ended_at,
        ];
        assert!(times.is_sorted(), "{times:?}");
        assert_eq!(succeeded.result.unwrap().get(), succeeded.sent_at.as_microsecond().to_string());

        assert_eq!(details(&store, "waits-for-ever").await.unwrap().state, HandlingState::Running);
        database.abort("waits-for-ever").await;
    };
    // The last attempt must not quarantine an aborted message.
    worker(&store, &[subscriber(&calls).attempts_max(1)]).run(check).await;
    assert_eq!(calls.lock().unwrap().len(), 3);
}

async fn an_abort_does_not_end_its_subscribers_pause<S: Aborting>() {
    let (database, store) = migrated::<S>().await;
    let calls = Calls::default();
    let worker = worker(&store, &[subscriber(&calls)]);
    send(&store, "pauses", "a").await;

    let check = async {
        reaches(&store, "pauses", HandlingState::Retrying).await;
        assert!(database.abort("pauses").await);

        // The sweep reads aborts in the order of their ids, so it has seen the first once it has skipped this one.
        send(&store, "witness", "b").await;
        assert!(database.abort("witness").await);
        reaches(&store, "witness", HandlingState::Skipped).await;
        assert_eq!(details(&store, "pauses").await.unwrap().state, HandlingState::Retrying);

        database.run("UPDATE sendoff_outbox_delivery SET run_at = 1").await;
        reaches(&store, "pauses", HandlingState::Skipped).await;
    };
    worker.run(check).await;
    assert_eq!(*calls.lock().unwrap(), ["pauses"]);
}

async fn an_id_that_is_used_again_is_another_message<S: Aborting>() {
    let (database, store) = migrated::<S>().await;
    let calls = Calls::default();
    let worker = worker(&store, &[subscriber(&calls)]);
    worker.register().await.unwrap();

    send(&store, "reused", "old").await;
    fan_out(&store, "reused").await;
    assert!(database.abort("reused").await);

    database.run("DELETE FROM sendoff_outbox; DELETE FROM sendoff_message_key").await;
    // SQLite's clock counts milliseconds.
    tokio::time::sleep(Duration::from_millis(2)).await;
    send(&store, "reused", "new").await;

    let deliveries = store.deliveries().unwrap();
    let is_done = || async {
        !calls.lock().unwrap().is_empty()
            && deliveries.list(&DeliveryFilter::first(1)).await.unwrap().is_empty()
    };
    worker.run(until(is_done)).await;

    let page = sendoff_core::worker::list_messages(&store, &Default::default()).await.unwrap();
    let mut ended = Vec::from_iter(page.messages.iter().map(|one| {
        (one.key.as_deref().unwrap(), one.state, one.cancelled_at.is_some(), one.result.is_some())
    }));
    ended.sort();
    assert_eq!(
        ended,
        [
            ("new", HandlingState::Handled, false, true),
            ("old", HandlingState::Skipped, true, false)
        ]
    );
}

async fn a_deleted_message_does_not_affect_the_next_one_with_its_id<S: Aborting>() {
    let (database, store) = migrated::<S>().await;
    let worker = worker(&store, &[subscriber(&Calls::default())]);
    worker.register().await.unwrap();

    let due_at = Clock::system().now() + HOUR;
    let message = |id| Message::builder("shop", "files").id(id);
    let delayed = ["same-time", "sooner"].map(|id| message(id).due_at(due_at).build().unwrap());
    store.admin().send_all(&delayed).await.unwrap();
    assert!(database.abort("same-time").await && database.abort("sooner").await);

    database.run("DELETE FROM sendoff_message_key").await;
    // SQLite's clock counts milliseconds.
    tokio::time::sleep(Duration::from_millis(2)).await;
    store
        .admin()
        .send_all(&[delayed[0].clone(), message("sooner").build().unwrap()])
        .await
        .unwrap();

    // The new message ends before a worker has recorded the old one.
    fan_out(&store, "sooner").await;
    let deliveries = store.deliveries().unwrap();
    let row = deliveries.list(&DeliveryFilter::first(1)).await.unwrap().remove(0);
    deliveries.update(&[Update::new(&row, Change::Complete)]).await.unwrap();

    let check = async || {
        for (id, state) in
            [("same-time", HandlingState::Delayed), ("sooner", HandlingState::Handled)]
        {
            let new = message_details(&store, "shop", id, false).await.unwrap().unwrap().message;
            assert_eq!((new.state, new.cancelled_at), (state, None), "{id}");
        }
    };
    check().await;
    worker.run(until(|| async { !deliveries.peers().await.unwrap().has_aborts })).await;
    check().await;
}

async fn an_aborted_message_is_not_given_up<S: Aborting>() {
    let (database, store) = migrated::<S>().await;
    let deliveries = store.deliveries().unwrap();
    let topics = ["files", GiveUp::TOPIC].map(|topic| topic.parse().unwrap());
    deliveries.register(&Subscribers::one("export", topics.into()), HOUR).await.unwrap();

    for id in ["aborted", "kept"] {
        send(&store, id, id).await;
        fan_out(&store, id).await;
    }
    assert!(database.abort("aborted").await);

    let mut quarantine = Release::default();
    quarantine.state = Some(DeliveryState::Quarantined);
    quarantine.give_up = Some(GiveUp::default());
    for row in deliveries.list(&DeliveryFilter::first(2)).await.unwrap() {
        deliveries.update(&[Update::new(&row, quarantine.clone().into())]).await.unwrap();
    }

    let mut rows = deliveries.list(&DeliveryFilter::first(9)).await.unwrap();
    rows.retain(|row| row.give_up.is_some());
    assert_eq!(Vec::from_iter(rows.iter().map(|row| &row.names.id)), ["kept"]);
}

#[tokio::test]
async fn a_repeated_abort_that_stays_open_holds_up_no_other_on_mysql() {
    let (database, store) = migrated::<MySql>().await;
    let worker = worker(&store, &[subscriber(&Calls::default())]);
    worker.register().await.unwrap();

    send(&store, "twice", "a").await;
    assert!(database.abort("twice").await);
    let mut connection = mysql_async::Conn::from_url(&database.0).await.unwrap();
    let mut open = connection.start_transaction(Default::default()).await.unwrap();
    assert!(Outbox::new("shop").abort(&mut open, "twice").await.unwrap());

    let delayed =
        Message::builder("shop", "files").id("other").due_at(Clock::system().now() + HOUR);
    store.admin().send_all(&[delayed.build().unwrap()]).await.unwrap();
    let check = async {
        reaches(&store, "twice", HandlingState::Skipped).await;
        assert!(database.abort("other").await);
        reaches(&store, "other", HandlingState::Skipped).await;
    };
    assert_eq!(worker.run(check).await.store_failures, 0);
}

async fn an_applied_message_is_never_called_skipped<S: Aborting>() {
    let (database, store) = migrated::<S>().await;
    let calls = Calls::default();
    let worker = worker(&store, &[subscriber(&calls)]);
    send(&store, "fails", "a").await;

    let check = async {
        reaches(&store, "fails", HandlingState::Retrying).await;
        // As after a commit whose reply was lost.
        database.run("INSERT INTO sendoff_inbox (consumer, source, id) VALUES ('export', 'shop', 'fails')").await;

        assert!(database.abort("fails").await);
        reaches(&store, "fails", HandlingState::Handled).await;
    };
    worker.run(check).await;
}

async fn an_aborted_update_supersedes_nothing<S: Aborting>() {
    let (database, store) = migrated::<S>().await;
    let deliveries = store.deliveries().unwrap();
    deliveries
        .register(&Subscribers::one("export", vec!["files".parse().unwrap()]), HOUR)
        .await
        .unwrap();

    for id in ["older", "newer"] {
        send(&store, id, "a").await;
        fan_out(&store, id).await;
    }
    let first = deliveries.list(&DeliveryFilter::first(1)).await.unwrap().remove(0);
    let line = [(first.line.unwrap(), first.seq)];
    let is_fresh = async || deliveries.followers(&line, 1).await.unwrap()[0].rows[0].is_fresh;

    assert!(is_fresh().await);
    assert!(database.abort("newer").await);
    assert!(!is_fresh().await);
}

async fn no_tick_takes_over_the_period_of_an_aborted_one<S: Aborting>() {
    let (database, store) = migrated::<S>().await;
    let yearly = Schedule::every(HOUR * 24 * 365).unwrap();
    let report =
        Subscriber::scheduled_without_transaction("report", yearly, |_, _| async { Ok(()) });
    let report = [report.unwrap()];
    worker(&store, &report).register().await.unwrap();

    let aborted = run_now(&store, "report").await.unwrap();
    assert!(database.abort_from(Tick::SOURCE, &aborted.id("report"), true).await);
    assert_eq!(run_now(&store, "report").await.unwrap_err().kind(), ErrorKind::Conflict);

    let is_skipped = until(|| async { !ended(&store, "report", "skipped").await.is_empty() });
    worker(&store, &report).run(is_skipped).await;
    assert_eq!(run_now(&store, "report").await.unwrap().since, aborted.at);
}

async fn results_and_aborts_expire_with_their_outcomes<S: Aborting>() {
    let (database, store) = migrated::<S>().await;
    let calls = Calls::default();
    send(&store, "waits", "a").await;

    let check = async {
        until(|| async { calls.lock().unwrap().len() == 1 }).await;
        database.abort("waits").await;
        reaches(&store, "waits", HandlingState::Handled).await;
        until(|| async { !store.deliveries().unwrap().peers().await.unwrap().has_aborts }).await;
    };
    worker(&store, &[subscriber(&calls)]).run(check).await;

    store.outbox().sweep(100).await.unwrap();
    let kept = details(&store, "waits").await.unwrap();
    assert!(kept.result.is_some() && kept.cancelled_at.is_some());

    store.deliveries().unwrap().history_retention(Some(Duration::ZERO)).await.unwrap();
    assert_eq!(
        store.outbox().sweep(100).await.unwrap(),
        3,
        "the outcome, the result and the abort"
    );
    assert!(details(&store, "waits").await.is_none());
}

async fn a_quarantined_message_expires_and_frees_its_key<S: Aborting>() {
    let (_database, store) = migrated::<S>().await;
    let kept_for = Duration::from_secs(2);
    send(&store, "rejects", "a").await;
    send(&store, "behind", "a").await;

    let check = async {
        let quarantined_at = reaches(&store, "rejects", HandlingState::Quarantined).await.ended_at;
        let discarded = reaches(&store, "rejects", HandlingState::Discarded).await;
        assert!(discarded.ended_at.unwrap() >= quarantined_at.unwrap() + kept_for);
        assert!(discarded.error.unwrap().contains("never"));

        reaches(&store, "behind", HandlingState::Handled).await;
    };
    worker(&store, &[subscriber(&Calls::default()).discard_after(kept_for)]).run(check).await;
}

on_each_database!(
    an_unfinished_message_is_skipped_and_frees_its_key,
    a_result_that_is_too_large_does_not_fail_its_handler,
    a_running_handler_gets_its_signal,
    an_abort_does_not_end_its_subscribers_pause,
    an_id_that_is_used_again_is_another_message,
    a_deleted_message_does_not_affect_the_next_one_with_its_id,
    an_aborted_message_is_not_given_up,
    an_applied_message_is_never_called_skipped,
    an_aborted_update_supersedes_nothing,
    no_tick_takes_over_the_period_of_an_aborted_one,
    results_and_aborts_expire_with_their_outcomes,
    a_quarantined_message_expires_and_frees_its_key
);
