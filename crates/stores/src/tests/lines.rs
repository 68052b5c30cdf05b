//! Takes a relay's and a worker's steps one at a time.

use std::sync::Arc;
use std::time::Duration;

use sendoff_core::Message;
use sendoff_core::backend::Store;
use sendoff_core::store::delivery::{
    Change, DeliveryRow, DeliveryStore, Exchange, Original, Subscribers, Update, Want,
};
use sendoff_core::time::Timestamp;

use super::database::{Database, Session};

const SUBSCRIBER: &str = "billing";

pub(super) struct Lines {
    pub(super) store: Store,
    pub(super) deliveries: Arc<dyn DeliveryStore>,
    pub(super) session: Session,
    subscribers: Subscribers,
}

impl Lines {
    pub(super) async fn new(database: &Database) -> Self {
        let store = database.store();
        let deliveries = store.deliveries().unwrap();

        let mut subscribers = Subscribers::default();
        subscribers.add(SUBSCRIBER, "t");
        deliveries.register(&subscribers, Duration::MAX).await.unwrap();
        let subscribers = deliveries.subscribers().await.unwrap();

        Self { store, deliveries, session: database.session().await, subscribers }
    }

    /// Makes a delivery for each key, and returns the messages' ids.
    pub(super) async fn append(&mut self, keys: impl IntoIterator<Item = usize>) -> Vec<String> {
        let message =
            |key: usize| Message::builder("shop", "t").key(key.to_string()).build().unwrap();
        let messages = Vec::from_iter(keys.into_iter().map(message));
        self.store.admin().send_all(&messages).await.unwrap();

        let seqs = self.session.run("SELECT seq FROM sendoff_outbox ORDER BY seq").await;
        let originals =
            Vec::from_iter(seqs.iter().map(|row| Original::new(row[0].parse().unwrap(), None)));
        self.deliveries.fan_out(&self.subscribers, &originals).await.unwrap();
        self.session.run("DELETE FROM sendoff_outbox").await;

        messages.iter().map(|message| message.id().to_owned()).collect()
    }

    /// Claims all ready deliveries.
    pub(super) async fn claim(&self) -> Vec<DeliveryRow> {
        let mut exchange = Exchange::default();
        exchange.claim = fastrand::i64(1..);
        exchange.bytes_max = 1 << 20;
        exchange.wants.push(Want::Ready {
            queue: SUBSCRIBER.to_owned(),
            from: Timestamp::default(),
            rows_max: 1_000,
        });
        self.deliveries.exchange(&exchange).await.unwrap().rows
    }

    pub(super) async fn complete(&self, rows: &[DeliveryRow]) {
        let mut exchange = Exchange::default();
        exchange.updates.extend(rows.iter().map(|row| Update::new(row, Change::Complete)));
        self.deliveries.exchange(&exchange).await.unwrap();
    }

    /// Completes these messages, each of which must be the only ready one in its turn.
    pub(super) async fn assert_run_in_turn(&self, ids: &[String]) {
        for id in ids {
            let rows = self.claim().await;
            assert_eq!(Vec::from_iter(rows.iter().map(|row| &row.names.id)), [id]);
            self.complete(&rows).await;
        }
    }
}
