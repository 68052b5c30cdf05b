//! Long transactions that commit between a fetch and its check of the open senders.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::memory::MemoryPublisher;
use sendoff_core::store::delivery::DeliveryStore;
use sendoff_core::store::{
    Backlog, FetchRequest, FetchResult, LaneCursor, LeaseGrant, LeaseRequest, OpenSender,
    OutboxStore, PublishResult, RelayId, Settled,
};
use sendoff_core::{Relay, Result};
use sendoff_stores::postgres::PostgresStore;
use tokio::sync::Mutex;
use tokio_postgres::Client;

use crate::postgres::fixture::{connect, eventually, migrated};

/// Once the relay watches all senders, each check is preceded by the last one's statements.
#[derive(Debug)]
struct Racing {
    store: PostgresStore,
    senders: Mutex<Vec<(Client, &'static str)>>,
}

#[async_trait]
impl OutboxStore for Racing {
    async fn still_open(&self, ids: &[u64]) -> Result<Vec<u64>> {
        let mut senders = self.senders.lock().await;
        if ids.len() == senders.len()
            && let Some((sender, statements)) = senders.pop()
        {
            sender.batch_execute(statements).await.unwrap();
            if !senders.is_empty() {
                // Until its next sample, the store would list this sender again.
                tokio::time::sleep(Duration::from_millis(600)).await;
            }
        }
        self.store.still_open(ids).await
    }

    fn subscribed(&self) -> Option<Arc<dyn DeliveryStore>> {
        None
    }

    async fn open_senders(&self, ranges: &[(LaneCursor, i64)]) -> Result<Option<Vec<OpenSender>>> {
        self.store.open_senders(ranges).await
    }

    fn address(&self) -> &str {
        "racing:"
    }

    async fn lease(&self, request: &LeaseRequest) -> Result<LeaseGrant> {
        self.store.lease(request).await
    }

    async fn look(&self, request: &FetchRequest) -> Result<FetchResult> {
        self.store.look(request).await
    }

    async fn settle(&self, relay: &RelayId, results: &[PublishResult]) -> Result<Settled> {
        self.store.settle(relay, results).await
    }

    async fn backlog(&self, count_max: u32) -> Result<Backlog> {
        self.store.backlog(count_max).await
    }

    async fn news(&self) -> Result<()> {
        std::future::pending().await
    }

    async fn sweep(&self, rows_max: u32) -> Result<u64> {
        self.store.sweep(rows_max).await
    }
}

#[tokio::test]
async fn a_late_commit_goes_first_even_during_the_fetch_that_an_earlier_one_caused() {
    let (store, url) = migrated().await;
    let (first, second, traffic) = (connect(&url).await, connect(&url).await, connect(&url).await);
    first.batch_execute("BEGIN; SELECT sendoff.send('t', 'other')").await.unwrap();
    second.batch_execute("BEGIN; SELECT sendoff.send('t', 'k', id => 'late')").await.unwrap();
    let next = "COMMIT; SELECT sendoff.send('t', 'k', id => 'next')";
    let store = Racing { store, senders: Mutex::new(vec![(second, next), (first, "COMMIT")]) };
    let target = MemoryPublisher::new();
    let named = || Vec::from_iter(target.ids().into_iter().filter(|id| id.len() == 4));
    // As if a backlog had passed.
    traffic.batch_execute("SELECT setval('sendoff.outbox_seq_seq', 10000)").await.unwrap();
    let both_arrive = eventually("both arrive", || async {
        traffic.batch_execute("SELECT sendoff.send('t', 'k')").await.unwrap();
        tokio::time::sleep(Duration::from_millis(20)).await;
        (named().len() >= 2).then_some(())
    });
    let relay = Relay::builder(Arc::new(store), Arc::new(target.clone())).build().unwrap();
    Box::pin(relay.run(both_arrive)).await;
    assert_eq!(named(), ["late", "next"]);
}
