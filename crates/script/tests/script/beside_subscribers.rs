//! A script host on an outbox that has subscribers.

use std::sync::Arc;
use std::time::Duration;

use sendoff_core::Message;
use sendoff_core::store::OutboxAdmin;
use sendoff_core::store::delivery::{DeliveryFilter, Subscribers};
use sendoff_script::host::HostSettings;
use sendoff_stores::sqlite::{SqliteOptions, SqliteStore};

use crate::script::harness::{Dirs, Running, until};

/// More than the host reads of one tenant at once.
const BACKLOG: usize = 300;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_subscriber_gets_a_keys_messages_in_order_across_tenants() {
    let dirs = Dirs::new();
    let options = SqliteOptions { create: true, ..SqliteOptions::default() };
    let store = Arc::new(SqliteStore::open(&dirs.path("host.db"), options).unwrap());
    store.migrate().await.unwrap();

    let deliveries = Arc::clone(&store).into_store().deliveries().unwrap();
    let audit = Subscribers::one("audit", vec!["*.step".parse().unwrap()]);
    deliveries.register(&audit, Duration::MAX).await.unwrap();

    let backlog = (0..BACKLOG).map(|_| Message::builder("test", "busy.backlog"));
    let steps = [("first", "busy.step"), ("second", "quiet.step")]
        .map(|(id, topic)| Message::builder("test", topic).id(id).key("ada"));
    let messages = Vec::from_iter(backlog.chain(steps).map(|message| message.build().unwrap()));
    store.send_all(&messages).await.unwrap();

    let script = "function on_queue(ctx) end";
    let residents = ["busy", "quiet"].map(|tenant| dirs.resident(tenant, script));
    let host = Running::begin(&store, residents.into(), &HostSettings::default());

    let line = async || deliveries.list(&DeliveryFilter::first(10)).await.unwrap();
    until("both are delivered", async || line().await.len() == 2).await;
    assert_eq!(
        Vec::from_iter(line().await.into_iter().map(|row| row.names.id)),
        ["first", "second"]
    );

    until("the scripts have run", async || store.stats().await.unwrap().pending == 0).await;
    host.end().await;
}
