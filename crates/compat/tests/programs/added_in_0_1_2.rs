//! Cancelling a delayed message, an operator's actions, and the names that replaced older ones.

use std::time::Duration;

use sendoff::backend::{StoreDriver, TargetDriver};
use sendoff::external::ExternalTable;
use sendoff::sqlite::{SqliteOptions, SqliteStore};
use sendoff::store::{ActionOutcome, MessageAction, MessageRef, OutboxAdmin};
use sendoff::time::Clock;
use sendoff::{Outbox, PublishError};
#[expect(unused_imports, reason = "the import alone shows that these names are exported")]
use sendoff::{
    backend::{Subscriber, Target, TargetOptions, publisher::PublishBatch, step::BarrierOperation},
    relay::RelayCounters,
    script::Signature,
    server::CallbackAuth,
    webhook::{HttpClient, HttpLimits, HttpResponse},
};

type _Moved<'a> = (&'a dyn StoreDriver, &'a dyn TargetDriver, &'a dyn ExternalTable);

#[tokio::test]
async fn delayed_messages_are_cancelled_by_the_sender_or_an_operator() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("shop.db");
    let options = SqliteOptions { create: true, ..SqliteOptions::default() };
    let store = SqliteStore::open(&path, options).unwrap();
    store.migrate().await.unwrap();
    let (outbox, due) = (Outbox::new("shop"), Clock::system().now() + Duration::from_hours(1));
    let delayed = |id| outbox.message("reminders").id(id).due_at(due).build().unwrap();
    store.send_all(&[delayed("a"), delayed("b")]).await.unwrap();

    let mut connection = rusqlite::Connection::open(&path).unwrap();
    let transaction = connection.transaction().unwrap();
    assert!(outbox.cancel_blocking(&transaction, "a").unwrap());
    transaction.commit().unwrap();

    let found = MessageRef::of(&store.find("b", Some("shop")).await.unwrap()[0]).unwrap();
    let result = store.act(MessageAction::Cancel, &[found], Duration::ZERO).await.unwrap();
    assert_eq!(result.count(ActionOutcome::Done), 1);
    assert_eq!(store.stats().await.unwrap().pending, 0);
}

#[test]
fn a_publisher_attaches_the_targets_response() {
    let error = PublishError::permanent("422").with_response(b"unknown currency");
    assert_eq!(error.response(), Some("unknown currency"));
}
