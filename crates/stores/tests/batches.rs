//! A batch that grows and nests, through a worker and each driver's transactions.

#![cfg(all(
    feature = "sqlx-0_9-mysql",
    feature = "sqlx-0_9-postgres",
    feature = "sqlx-0_9-sqlite"
))]
#![expect(clippy::unwrap_used, reason = "an unexpected error fails the test")]

use std::sync::Arc;
use std::time::Duration;

use sendoff_conformance::servers::{fresh_database, fresh_mysql_database};
use sendoff_core::backend::Store;
use sendoff_core::barrier::{BarrierId, Barriers, Change, Json, Outcome, Page, Which};
use sendoff_core::consumer::{HandlerError, Step};
use sendoff_core::time::Clock;
use sendoff_core::worker::{Delivery, Subscriber, message_details};
use sendoff_core::{Message, Outbox, Worker};
use sendoff_stores::mysql::{self, MySqlOptions, MySqlStore};
use sendoff_stores::postgres::{self, PostgresOptions, PostgresStore, SchemaName};
use sendoff_stores::sqlite::{self, SqliteOptions, SqliteStore};

fn messages(ids: &str) -> Vec<Message> {
    let build = |id| {
        let one = Message::builder("shop", "rows").id(id);
        if id == "delayed" {
            one.due_at(Clock::system().now() + Duration::from_secs(3_600))
        } else {
            one
        }
        .build()
        .unwrap()
    };
    ids.split(' ').map(build).collect()
}

/// A handler's body, with the names of the driver's methods and what follows their calls.
macro_rules! handle {
    ($tx:ident, $fan_out:ident $add:ident $nest:ident $change:ident $ack:ident $cancel:ident $abort:ident $($wait:tt)*) => {{
        let (barriers, delivery) = (Barriers::new(), Delivery::current().unwrap());
        delivery.set_result(Json::parse(format!("{:?}", delivery.message.id()))?)?;
        match delivery.message.id() {
            "start" => {
                barriers.$fan_out($tx, barriers.plan("b")?, &messages("grows rejects delayed"))$($wait)*?;
                assert!(barriers.$fan_out($tx, barriers.plan("b")?, &messages("again"))$($wait)*.is_err());
                barriers.$fan_out($tx, barriers.plan("cancelled")?, &messages("skipped"))$($wait)*?;
                barriers.$change($tx, "cancelled", &Change::Cancel)$($wait)*?;

                barriers.$add($tx, "b", &messages("aborted"))$($wait)*?;
                assert!(Outbox::new("shop").$abort($tx, "aborted")$($wait)*?);
            }
            "grows" => barriers.$add($tx, delivery.batch().unwrap(), &messages("nests"))$($wait)*?,
            "nests" => {
                barriers.$fan_out($tx, barriers.plan("child")?, &messages("late"))$($wait)*?;
                barriers.$nest($tx, "b", "child")$($wait)*?;
            }
            "late" => {
                barriers.$ack($tx, "cancelled", "skipped", Outcome::ok())$($wait)*?;
                assert!(Outbox::new("shop").$cancel($tx, "delayed")$($wait)*?);
            }
            _ => return Err(HandlerError::permanent("never")),
        }
        Ok(())
    }};
    () => {
        |tx, _| Box::pin(async move { handle!(tx, fan_out add nest change ack cancel abort .await) })
    };
}

async fn run(store: Store, step: Arc<dyn Step>) {
    store.admin().migrate().await.unwrap();
    store.admin().send_all(&messages("start")).await.unwrap();
    let (barriers, id) = (store.barriers().unwrap(), BarrierId::new("b").unwrap());
    let finished = async {
        while !barriers.barrier_status(&id).await.unwrap().is_some_and(|status| status.complete) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let rows = Subscriber::new("rows", ["rows"], step).unwrap().attempts_max(1);
    let worker = Worker::builder(&store).unwrap().concurrency(1).subscribe(rows).build().unwrap();
    tokio::time::timeout(Duration::from_secs(60), worker.run(finished)).await.unwrap();
    let page = Page { id, which: Which::Resolved, after: None, limit: 9, only: None };
    let members = barriers.barrier_outcomes(&page).await.unwrap().unwrap().members;
    let outcomes = Vec::from_iter(members.into_iter().map(|one| (one.member, one.outcome)));
    assert_eq!(
        serde_json::json!(outcomes),
        serde_json::json!([
            ["aborted", { "ok": false, "error": "cancelled" }],
            ["child", { "ok": true, "result": { "reason": "all", "failed": 0, "missing": 0 } }],
            ["delayed", { "ok": false, "error": "cancelled" }],
            ["grows", { "ok": true, "result": "grows" }],
            ["nests", { "ok": true, "result": "nests" }],
            ["rejects", { "ok": false, "error": "permanent: never" }],
        ])
    );
    assert_eq!(store.admin().stats().await.unwrap().quarantined, 1);

    // Only the second is a member.
    for id in ["start", "grows"] {
        let details = message_details(&store, "shop", id, false).await.unwrap().unwrap();
        assert_eq!(details.message.result.unwrap().get(), format!("{id:?}"));
    }
}

#[tokio::test]
async fn on_postgres() {
    for is_sqlx in [false, true] {
        let url = fresh_database().unwrap();
        let store = Arc::new(PostgresStore::new(&url, PostgresOptions::default()).unwrap());
        let step = match is_sqlx {
            false => store.steps(1, handle!()),
            true => postgres::step::steps_by_sqlx(
                sqlx::PgPool::connect(&url).await.unwrap(),
                SchemaName::default(),
                handle!(),
            ),
        };
        run(store.into_store(), step).await;
    }
}

#[tokio::test]
async fn on_mysql() {
    for is_sqlx in [false, true] {
        let url = fresh_mysql_database().unwrap();
        let step = match is_sqlx {
            false => mysql::steps_by_mysql_async(mysql_async::Pool::new(url.as_str()), handle!()),
            true => mysql::steps_by_sqlx(sqlx::MySqlPool::connect(&url).await.unwrap(), handle!()),
        };
        run(Arc::new(MySqlStore::open(&url, &MySqlOptions::default()).unwrap()).into_store(), step)
            .await;
    }
}

#[tokio::test]
async fn on_sqlite() {
    for is_sqlx in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let (path, options) = (
            folder.path().join("shop.db"),
            SqliteOptions { create: true, ..SqliteOptions::default() },
        );
        let step = match is_sqlx {
            false => sqlite::steps_by_rusqlite(
                &path,
                |tx, _| handle!(tx, fan_out_blocking add_blocking nest_blocking change_blocking ack_blocking cancel_blocking abort_blocking),
            ),
            true => sqlite::steps_by_sqlx(
                sqlx::SqlitePool::connect_lazy(path.to_str().unwrap()).unwrap(),
                handle!(),
            ),
        };
        run(Arc::new(SqliteStore::open(&path, options).unwrap()).into_store(), step).await;
    }
}
