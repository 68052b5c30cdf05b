//! Migrates and drains stores written by released binaries. See `fixtures/generate.py` for their
//! content.

mod broker;
mod fence;
mod limits;
mod restore;
mod schedules;
mod wal;
mod worker;

use std::sync::Arc;
use std::time::Duration;

use sendoff_conformance::cases::scaled;
use sendoff_conformance::servers::Calls;
use sendoff_core::barrier::{Ack, AckBatch, BarrierAdmin, BarrierId, MemberName, Outcome, Page};
use sendoff_core::memory::MemoryPublisher;
use sendoff_core::step::{Assumed, Handled, ItemQuery, ItemWrite, Step, StepEnd, StepStore};
use sendoff_core::store::{
    OutboxAdmin, OutboxStore, PauseAdmin, Place, RetainedQuery, Retention, RetentionAdmin,
    SchemaState, Which,
};
use sendoff_core::{ErrorKind, Message, Relay};

use crate::migrations::RELEASES;

/// The fixtures' delayed message is due after one day.
const BEFORE_DUE: Duration = Duration::from_hours(1);
const AFTER_DUE: Duration = Duration::from_hours(48);

fn releases_and_ages() -> impl Iterator<Item = (&'static str, Duration)> {
    RELEASES.into_iter().flat_map(|release| [(release, BEFORE_DUE), (release, AFTER_DUE)])
}

#[tokio::test]
async fn sqlite_data_is_migrated_and_drained() {
    for (release, age) in releases_and_ages() {
        let folder = tempfile::tempdir().unwrap();
        let store = Arc::new(restore::sqlite(release, folder.path(), age));
        upgrade(&store, age).await;
        paused(&store).await;
        retained(&store).await;
    }
}

#[tokio::test]
async fn postgres_data_is_migrated_and_drained() {
    for (release, age) in releases_and_ages() {
        let store = Arc::new(restore::postgres(release, age).await);
        upgrade(&store, age).await;
        paused(&store).await;
        retained(&store).await;
    }
}

/// All releases wrote the same row format, and moto is slow. So the default run restores only the
/// oldest and the newest.
#[tokio::test]
async fn dynamodb_data_is_migrated_and_drained() {
    let [oldest, .., newest] = RELEASES;
    let releases = scaled(vec![oldest, newest], RELEASES.to_vec());

    for (release, age) in releases_and_ages().filter(|(release, _)| releases.contains(release)) {
        let moto = Calls::start().unwrap();
        upgrade(&Arc::new(Box::pin(restore::dynamodb(release, &moto, age)).await), age).await;
    }
}

/// MySQL has no script data and no retention.
#[tokio::test]
async fn mysql_data_is_migrated_and_drained() {
    for (release, age) in releases_and_ages().filter(|(release, _)| *release != "0.1.0") {
        let store = Arc::new(restore::mysql(release, age));
        upgrade_outbox(&store, age).await;
        paused(&store).await;
    }
}

async fn upgrade(
    store: &Arc<impl OutboxStore + OutboxAdmin + BarrierAdmin + StepStore>,
    age: Duration,
) {
    upgrade_outbox(store, age).await;
    inbox_and_script_data(&**store).await;
}

async fn upgrade_outbox(store: &Arc<impl OutboxStore + OutboxAdmin + BarrierAdmin>, age: Duration) {
    assert_eq!(store.migrate().await.unwrap().state, SchemaState::Current);
    pending_and_delayed(store, age).await;
    quarantined_and_held(store).await;
    open_barrier(store).await;
    assert_eq!(counts(&**store).await, [u64::from(age == BEFORE_DUE), 0, 0]);
}

async fn pending_and_delayed(store: &Arc<impl OutboxStore + OutboxAdmin>, age: Duration) {
    assert_eq!(counts(&**store).await, [3, 1, 1]);
    let message = |id| Message::builder("shop", "orders.placed").id(id).key("customer-2");
    let expected = [
        message("pending-1").header("region", "z\u{fc}rich").body(&b"\0\xff\n"[..]),
        message("pending-2").body("pending-2"),
    ]
    .map(|message| message.build().unwrap());
    assert_eq!(store.send_all(&expected[..1]).await.unwrap_err().kind(), ErrorKind::Duplicate);

    let (pending, delayed): (Vec<_>, Vec<_>) =
        drain(store).await.into_iter().partition(|message| message.key().is_some());
    assert_eq!(pending, expected);
    if age == BEFORE_DUE {
        assert_eq!(delayed, []);
        assert_eq!(store.find("delayed", Some("shop")).await.unwrap()[0].place, Place::DueLater);
    } else {
        assert_eq!(ids(&delayed), ["delayed"]);
    }
}

async fn quarantined_and_held(store: &Arc<impl OutboxStore + OutboxAdmin>) {
    let listed = store.quarantined(0, 10).await.unwrap();
    let listed: Vec<_> = listed.iter().map(|row| (&*row.id, &*row.reason, row.holds)).collect();
    assert_eq!(listed, [("quarantined", "permanent", 1)]);

    // A message sent after the upgrade queues behind the old ones of its key.
    let new = Message::builder("shop", "orders.placed").id("new").key("customer-1").body("new");
    store.send_all(&[new.build().unwrap()]).await.unwrap();
    assert_eq!(drain(store).await, []);
    assert_eq!(store.requeue(&Which::All).await.unwrap().messages, 1);
    assert_eq!(ids(&drain(store).await), ["quarantined", "held", "new"]);
}

async fn open_barrier(store: &Arc<impl OutboxStore + OutboxAdmin + BarrierAdmin>) {
    let id = BarrierId::new("batch").unwrap();
    let status = store.barrier_status(&id).await.unwrap().unwrap();
    assert_eq!((status.total, status.pending, status.failed, status.complete), (2, 1, 1, false));
    assert_eq!(serde_json::to_string(&status.state_value).unwrap(), r#"{"ref":7}"#);

    let [a, b] = ["a", "b"].map(|name| MemberName::new(name).unwrap());
    let acks = [a.clone(), b].map(|member| Ack { member, outcome: Outcome::ok() });
    store.ack_members(&AckBatch::new(id.clone(), acks.into())).await.unwrap().unwrap();
    assert_eq!(drain(store).await.iter().map(Message::topic).collect::<Vec<_>>(), ["batch.done"]);
    // The acknowledgement from before the upgrade wins over its duplicate.
    let outcomes = store.barrier_outcomes(&Page::only(id, a)).await.unwrap().unwrap();
    assert_eq!(outcomes.members[0].outcome, Some(Outcome::failed().with_error("rejected")));
}

async fn inbox_and_script_data(store: &impl StepStore) {
    let query = ItemQuery { prefix: b"order/".into(), after: None, limit: 10 };
    let items = store.snapshot().await.unwrap().items("acme", &query).await.unwrap();
    let found: Vec<_> = items.iter().map(|item| (&*item.key, &*item.value)).collect();
    assert_eq!(found, [(&b"order/expiring"[..], r#"{"item":"tent"}"#), (b"order/permanent", "42")]);

    let (key, version) = (&items[0].key, &items[0].version);
    let step = |id: &str| Step {
        tenant: "acme".into(),
        assumed: vec![Assumed::Item { key: key.clone(), version: Some(version.clone()) }],
        acts: Vec::new(),
        items: vec![ItemWrite::Delete { key: key.clone() }],
        messages: Vec::new(),
        handled: Some(Handled {
            consumer: "host.acme".into(),
            source: "shop".into(),
            id: id.into(),
        }),
    };
    assert!(matches!(store.commit(&step("handled")).await.unwrap(), StepEnd::Repeated));
    assert!(matches!(store.commit(&step("unseen")).await.unwrap(), StepEnd::Committed));
}

async fn paused(store: &Arc<impl OutboxStore + OutboxAdmin + PauseAdmin>) {
    let pauses = store.pauses().await.unwrap();
    let pauses: Vec<_> = pauses.iter().map(|p| (p.kind, &*p.name, &*p.reason, p.parked)).collect();
    assert_eq!(pauses, [("topic", "mail.>", "maintenance", 1)]);
    assert_eq!(store.resume(None).await.unwrap(), 1);
    assert_eq!(ids(&drain(store).await), ["paused"]);
}

async fn retained(store: &Arc<impl OutboxStore + OutboxAdmin + RetentionAdmin>) {
    assert_eq!(store.retention().await.unwrap(), Retention::KeepFor(Duration::from_hours(30 * 24)));
    let oldest = RetainedQuery { from: None, until: None, id: None, after: None, rows_max: 1 };
    let mark = store.kept(&oldest).await.unwrap()[0].mark;
    assert_eq!(store.resend(&[mark]).await.unwrap().sent, 1);
    assert_eq!(ids(&drain(store).await), ["retained"]);
}

/// Pending, held and quarantined messages.
async fn counts(store: &(impl OutboxAdmin + ?Sized)) -> [u64; 3] {
    let stats = store.stats().await.unwrap();
    [stats.pending, stats.held, stats.quarantined]
}

/// Relays everything that is due and returns it in delivery order.
async fn drain(store: &Arc<impl OutboxStore + OutboxAdmin>) -> Vec<Message> {
    let publisher = Arc::new(MemoryPublisher::new());
    let relay = Relay::builder(store.clone(), publisher.clone()).build().unwrap();
    let timeout = async {
        tokio::time::sleep(Duration::from_secs(60)).await;
        panic!("the relay did not drain the store");
    };
    Box::pin(relay.run_once(store.clone(), timeout)).await.unwrap();
    publisher.deliveries().into_iter().map(|delivery| delivery.message).collect()
}

/// The ids of messages that were sent with their id as the body.
fn ids(messages: &[Message]) -> Vec<&str> {
    for message in messages {
        assert_eq!(message.body(), message.id());
    }
    messages.iter().map(Message::id).collect()
}
