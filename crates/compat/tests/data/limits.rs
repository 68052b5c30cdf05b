//! Today's worker continues the limit, the groups and the abort that a released worker left, and
//! its result and a barrier's headers are kept. See `fill_limits` in `fixtures/generate.py`.

use std::time::Duration;

use sendoff_conformance::servers::{fresh_database, fresh_mysql_database};
use sendoff_core::backend::{Options, Store};
use sendoff_core::barrier::{Ack, AckBatch, BarrierId, MemberName, Outcome};
use sendoff_core::store::SchemaState;
use sendoff_core::worker::{
    Delivery, DeliveryDetails, HandlingState, Limit, Subscriber, message_details,
};
use sendoff_core::{Message, Worker};
use tokio::sync::watch;

use super::restore;

const RELEASE: &str = "0.1.7";
/// The stored limit allows the next start by then.
const AGE: Duration = Duration::from_hours(1);

#[tokio::test]
async fn limits_results_and_aborts_continue_on_sqlite() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("store.db");
    restore::load_sqlite(&path, RELEASE, "limits-sqlite.sql", AGE);
    check(&format!("sqlite:{}", path.display())).await;
}

#[tokio::test]
async fn limits_results_and_aborts_continue_on_postgres() {
    let url = fresh_database().unwrap();
    restore::load_postgres(&url, RELEASE, "limits-postgres.sql", AGE).await;
    check(&url).await;
}

#[tokio::test]
async fn limits_results_and_aborts_continue_on_mysql() {
    let url = fresh_mysql_database().unwrap();
    restore::load_mysql(&url, RELEASE, "limits-mysql.sql", AGE);
    check(&url).await;
}

async fn check(url: &str) {
    let store = sendoff_stores::store_drivers().open(url, &Options::default()).unwrap();
    assert_eq!(store.admin().migrate().await.unwrap().state, SchemaState::Current);

    let result = details(&store, "handled").await.result.unwrap();
    assert_eq!(result.get().replace(' ', ""), r#"{"rows":3}"#);

    let last_member = Ack { member: MemberName::new("row").unwrap(), outcome: Outcome::ok() };
    let acks = AckBatch::new(BarrierId::new("import").unwrap(), vec![last_member]);
    store.barriers().unwrap().ack_members(&acks).await.unwrap().unwrap();

    let handled = handle(&store, 3).await;
    let mut tenants: Vec<_> = handled.iter().map(sent_id_and_tenant).collect();
    tenants.sort_unstable();
    assert_eq!(
        tenants,
        [(None, "acme"), (Some("waiting-acme"), "acme"), (Some("waiting-zenith"), "zenith")]
    );

    let aborted = details(&store, "aborted").await;
    assert_eq!(aborted.state, HandlingState::Skipped);
    assert!(aborted.cancelled_at.is_some());
}

/// The continuation has no id that a sender chose.
fn sent_id_and_tenant(message: &Message) -> (Option<&str>, &str) {
    let id = (message.source() == "shop").then(|| message.id());
    (id, message.headers().get("tenant").unwrap())
}

async fn details(store: &Store, id: &str) -> DeliveryDetails {
    message_details(store, "shop", id, false).await.unwrap().unwrap().message
}

/// Runs the subscriber until it has handled `count` messages.
async fn handle(store: &Store, count: usize) -> Vec<Message> {
    let (record, mut handled) = watch::channel(Vec::new());
    let sync = Subscriber::without_transaction("sync", ["sync"], move |delivery: Delivery, _| {
        record.send_modify(|all| all.push(delivery.message));
        async { Ok(()) }
    });
    let limit = Limit::new("crm").rate(20, Duration::from_secs(1));
    let sync = sync.unwrap().limit(limit).group_by("tenant");
    let worker = Worker::builder(store).unwrap().subscribe(sync).build().unwrap();

    let enough = async { drop(handled.wait_for(|all| all.len() >= count).await) };
    let ended = tokio::time::timeout(Duration::from_secs(120), Box::pin(worker.run(enough))).await;

    let handled = handled.borrow().clone();
    assert!(ended.is_ok(), "only these were handled: {handled:?}");
    handled
}
