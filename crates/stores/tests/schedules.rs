//! Schedules and coalescing on each database. Core tests their rules in virtual time.

#![cfg(all(feature = "mysql", feature = "postgres", feature = "sqlite"))]
#![expect(clippy::unwrap_used, reason = "an unexpected error fails the test")]

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use sendoff_conformance::delivery::Subject;
use sendoff_conformance::servers::mysql_execute;
use sendoff_core::backend::Store;
use sendoff_core::barrier::members::Removal;
use sendoff_core::consumer::HandlerError;
use sendoff_core::schedule::{Schedule, Tick};
use sendoff_core::store::Which;
use sendoff_core::store::delivery::{HistoryOf, Original, SubscriberStatus};
use sendoff_core::worker::{Subscriber, has_work, remove_subscriber, run_now};
use sendoff_core::{ErrorKind, Outbox, Worker};
use tokio::time::{sleep, timeout};

use crate::deliveries::{MySql, Postgres, Sqlite};
use crate::environment::{Direct, Environment, Pooled};

pub(crate) trait Database: Subject {
    fn run(&self, sql: &str) -> impl Future<Output = ()> + Send;
}

impl Database for Sqlite {
    async fn run(&self, sql: &str) {
        rusqlite::Connection::open(self.0.path().join("shop.db"))
            .unwrap()
            .execute_batch(sql)
            .unwrap();
    }
}

impl Database for MySql {
    async fn run(&self, sql: &str) {
        mysql_execute(&self.0, sql).unwrap();
    }
}

impl<E: Environment> Database for Postgres<E> {
    async fn run(&self, sql: &str) {
        // An environment renames the schema wherever it appears, which would also change a tick's source.
        self.execute(&sql.replace("'sendoff.", "'sendoff' || '.").replace("sendoff_", "sendoff."))
            .await;
    }
}

pub(crate) async fn migrated<S: Database>() -> (S, Store) {
    let subject = S::empty().await.unwrap();
    let store = subject.open().unwrap();
    store.admin().migrate().await.unwrap();
    (subject, store)
}

pub(crate) fn worker(store: &Store, subscribers: &[Subscriber]) -> Worker {
    subscribers
        .iter()
        .fold(Worker::builder(store).unwrap(), |all, one| all.subscribe(one.clone()))
        .build()
        .unwrap()
}

pub(crate) async fn until<F: Future<Output = bool>>(condition: impl Fn() -> F) {
    let wait = async {
        while !condition().await {
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(Duration::from_secs(60), wait).await.unwrap();
}

/// Records a message in the inbox, as a handler does whose worker then dies.
async fn mark_applied(database: &impl Database, subscriber: &str, source: &str, id: &str) {
    database.run(&format!("INSERT INTO sendoff_inbox (consumer, source, id) VALUES ('{subscriber}', '{source}', '{id}')")).await;
}

pub(crate) async fn ended(store: &Store, subscriber: &str, outcome: &str) -> Vec<String> {
    let all = store
        .deliveries()
        .unwrap()
        .history(HistoryOf::Subscriber(subscriber), i64::MAX, 100)
        .await
        .unwrap();
    let mut ids = Vec::from_iter(
        all.into_iter().filter(|one| one.outcome == outcome).map(|one| one.names.id),
    );
    ids.sort();
    ids
}

async fn replicas_share_ticks<S: Database>() {
    let ((subject, store), calls) = (migrated::<S>().await, Arc::new(Mutex::new(Vec::new())));
    let (recorded, schedule) = (calls.clone(), Schedule::every(Duration::from_secs(1)).unwrap());
    let report =
        Subscriber::scheduled_without_transaction("report", schedule, move |delivery, _| {
            let mut calls = recorded.lock().unwrap();
            calls.push(Tick::of(&delivery.message).unwrap());
            std::future::ready(if calls.len() == 1 {
                Err(HandlerError::retry("down"))
            } else {
                Ok(())
            })
        });
    let report = [report.unwrap().backoff_first(Duration::from_secs(600))];
    let enough = || until(|| async { calls.lock().unwrap().len() >= 3 });
    join_all((0..3).map(|_| worker(&subject.open().unwrap(), &report).run(enough()))).await;
    let ticks = calls.lock().unwrap().clone();
    assert_eq!((ticks[1].since, ticks[2].since), (ticks[0].since, ticks[1].at));
    assert!(ended(&store, "report", "superseded").await.contains(&ticks[0].id("report")));

    let tick = run_now(&store, "report").await.unwrap();
    let status = SubscriberStatus::read(&*store.deliveries().unwrap(), 10).await.unwrap().remove(0);
    assert_eq!((status.waiting, status.schedule.unwrap().last_at), (1, Some(tick.at)));
    mark_applied(&subject, "report", Tick::SOURCE, &tick.id("report")).await;
    let refusal = async || run_now(&store, "report").await.unwrap_err().kind();
    assert_eq!(refusal().await, ErrorKind::Conflict, "an applied tick must not be replaced");
    remove_subscriber(&store, "report", Removal::Fail).await.unwrap();
    assert_eq!(refusal().await, ErrorKind::NotFound);
}

async fn only_plain_repeats_are_superseded<S: Database>() {
    let (subject, store) = migrated::<S>().await;
    let subscriber = |name, bad: &'static str| {
        let handler = move |delivery: sendoff_core::worker::Delivery, _| {
            std::future::ready(if delivery.message.id() == bad {
                Err(HandlerError::permanent("bad"))
            } else {
                Ok(())
            })
        };
        Subscriber::without_transaction(name, [">"], handler).unwrap()
    };
    let first = worker(&store, &[subscriber("search", "a4").latest(), subscriber("audit", "")]);
    first.register().await.unwrap();
    let (outbox, deliveries) = (Outbox::new("shop"), store.deliveries().unwrap());
    let ids = ["a1", "a2", "a3", "a4", "a5", "a6", "b1", "b2", "c1", "c2", "n1", "n2"];
    for id in ids {
        let message = outbox.message(if id == "a4" { "deleted" } else { "changed" }).id(id);
        let message = match id {
            "n1" | "n2" => message,
            "c2" => message.key("c").header("sendoff-batch", "import"),
            _ => message.key(&id[..1]),
        };
        outbox.send_in_own_transaction(&*store.admin(), &message.build().unwrap()).await.unwrap();
        let seq = store.admin().find(id, None).await.unwrap()[0].seq.unwrap();
        deliveries
            .fan_out(&deliveries.subscribers().await.unwrap(), &[Original::new(seq, None)])
            .await
            .unwrap();
    }
    mark_applied(&subject, "search", "shop", "b2").await;
    let names = ["search", "audit"].map(String::from);
    let has_handled = async |name, count| ended(&store, name, "handled").await.len() >= count;
    first
        .run(until(|| async {
            has_handled("search", 7).await
                && has_handled("audit", 12).await
                && !has_work(&store, &names).await.unwrap()
        }))
        .await;
    assert_eq!(ended(&store, "search", "superseded").await, ["a1", "a2", "a5", "c1"]);
    assert_eq!(ended(&store, "audit", "handled").await, ids);

    assert_eq!(store.admin().requeue(&Which::All).await.unwrap().messages, 1);
    worker(&store, &[subscriber("search", "").latest()])
        .run(until(|| has_handled("search", 8)))
        .await;
    assert_eq!(
        ended(&store, "search", "handled").await,
        ["a3", "a4", "a6", "b1", "b2", "c2", "n1", "n2"]
    );
}

macro_rules! on {
    ($($name:ident: $subject:ty),*) => {$(
        mod $name {
            use super::*;

            #[tokio::test]
            async fn ticks() {
                Box::pin(replicas_share_ticks::<$subject>()).await;
            }

            #[tokio::test]
            async fn coalescing() {
                Box::pin(only_plain_repeats_are_superseded::<$subject>()).await;
            }
        }
    )*};
}

on!(sqlite: Sqlite, mysql: MySql, postgres: Postgres<Direct>, through_a_pooler: Postgres<Pooled>);
