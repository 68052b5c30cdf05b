//! Today's worker finishes the deliveries and the batch that a released worker left. See
//! `fill_worker` in `fixtures/generate.py`.

use std::time::Duration;

use sendoff_conformance::servers::{fresh_database, fresh_mysql_database};
use sendoff_core::Worker;
use sendoff_core::backend::{Options, Store};
use sendoff_core::barrier::BarrierId;
use sendoff_core::store::{SchemaState, Which};
use sendoff_core::worker::{Delivery, Subscriber};
use tokio::sync::watch;

use super::{counts, restore};

const RELEASES: [&str; 4] = ["0.1.4", "0.1.5", "0.1.6", "0.1.7"];
/// The retry is due by then.
const AGE: Duration = Duration::from_hours(1);

#[tokio::test]
async fn deliveries_on_sqlite_are_finished() {
    for release in RELEASES {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("store.db");
        restore::load_sqlite(&path, release, "worker-sqlite.sql", AGE);
        finish(&format!("sqlite:{}", path.display())).await;
    }
}

#[tokio::test]
async fn deliveries_on_postgres_are_finished() {
    for release in RELEASES {
        let url = fresh_database().unwrap();
        restore::load_postgres(&url, release, "worker-postgres.sql", AGE).await;
        finish(&url).await;
    }
}

#[tokio::test]
async fn deliveries_on_mysql_are_finished() {
    for release in RELEASES {
        let url = fresh_mysql_database().unwrap();
        restore::load_mysql(&url, release, "worker-mysql.sql", AGE);
        finish(&url).await;
    }
}

async fn finish(url: &str) {
    let store = sendoff_stores::store_drivers().open(url, &Options::default()).unwrap();
    assert_eq!(store.admin().migrate().await.unwrap().state, SchemaState::Current);
    assert_eq!(batch(&store).await, (1, 0, false));

    let (continuations, due): (Vec<_>, Vec<_>) =
        handle(&store, 7).await.into_iter().partition(|one| one.message.topic() == "orders.done");
    assert_eq!((continuations.len(), due.len()), (1, 6));
    assert_eq!(attempts(&due, "b"), [("retrying", 2), ("behind-retry", 1)]);
    assert_eq!(
        attempts(&due, &"c".repeat(1024)),
        [("waiting-1", 1), ("waiting-2", 1), ("uncopied", 1)]
    );
    assert_eq!(attempts(&due, "d"), [("member-waiting", 1)]);
    assert_eq!(batch(&store).await, (0, 0, true));

    assert_eq!(store.admin().requeue(&Which::All).await.unwrap().messages, 1);
    let requeued = handle(&store, 2).await;
    assert_eq!(attempts(&requeued, "a"), [("quarantined", 1), ("held", 1)]);
    assert_eq!(counts(&*store.admin()).await, [0, 0, 0]);

    for Delivery { message, .. } in due.iter().chain(&requeued) {
        assert_eq!((message.source(), message.topic()), ("shop", "orders.placed"));
        assert_eq!(message.headers().get("region"), Some("z\u{fc}rich"));
        assert_eq!(message.body()[..], *b"\0\xff\n");
    }
}

/// The batch's pending and failed members, and whether it is complete.
async fn batch(store: &Store) -> (u64, u64, bool) {
    let id = BarrierId::new("batch").unwrap();
    let status = store.barriers().unwrap().barrier_status(&id).await.unwrap().unwrap();
    (status.pending, status.failed, status.complete)
}

/// Runs the subscriber until it has handled `count` deliveries.
async fn handle(store: &Store, count: usize) -> Vec<Delivery> {
    let (record, mut handled) = watch::channel(Vec::new());
    let billing = Subscriber::without_transaction("billing", ["orders.>"], move |delivery, _| {
        record.send_modify(|all| all.push(delivery));
        async { Ok(()) }
    });
    let worker = Worker::builder(store).unwrap().subscribe(billing.unwrap()).build().unwrap();
    let enough = async { drop(handled.wait_for(|all| all.len() >= count).await) };
    let ended = tokio::time::timeout(Duration::from_secs(120), Box::pin(worker.run(enough))).await;
    let handled = handled.borrow().clone();
    assert!(ended.is_ok(), "only these were handled: {handled:?}");
    handled
}

/// The id and attempt of each delivery of a key, in order.
pub(super) fn attempts<'a>(deliveries: &'a [Delivery], key: &str) -> Vec<(&'a str, u32)> {
    let of_key = deliveries.iter().filter(|one| one.message.key() == Some(key));
    of_key.map(|one| (one.message.id(), one.attempt)).collect()
}
