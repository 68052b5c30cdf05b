//! A broker in memory, for tests of what consumers write to a real database.

#![cfg(all(feature = "mysql", feature = "postgres", feature = "sqlite"))]
#![expect(clippy::unwrap_used, reason = "an unexpected error fails the test")]

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::backend::Store;
use sendoff_core::consumer::{
    ConsumerSettings, Delivery, DeliveryContent, Handled, HandlerError, Outstanding, Receipt, Step,
    StepError, Subscription,
};
use sendoff_core::inbox::{ConsumerName, DeliveryQuery, QuarantinedDelivery, WhichDelivery};
use sendoff_core::store::Which;
use sendoff_core::{Consumer, Message, Result};

#[derive(Debug)]
struct Record {
    message: Message,
    delivered: u64,
    is_held: bool,
}

/// The records that are not acknowledged, by position.
#[derive(Debug)]
pub(crate) struct FakeBroker(Mutex<BTreeMap<u64, Record>>);

impl FakeBroker {
    pub(crate) fn with<'a>(messages: impl IntoIterator<Item = &'a Message>) -> Arc<Self> {
        let records = messages.into_iter().map(|message| Record {
            message: message.clone(),
            delivered: 0,
            is_held: false,
        });
        Arc::new(Self(Mutex::new((0..).zip(records).collect())))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().unwrap().is_empty()
    }
}

#[async_trait]
impl Subscription for FakeBroker {
    fn address(&self) -> &str {
        "memory:"
    }

    fn ack_wait(&self) -> Duration {
        Duration::from_secs(300)
    }

    async fn next(&self, max: usize) -> Result<Vec<Delivery>> {
        tokio::time::sleep(Duration::from_millis(20)).await;

        let mut records = self.0.lock().unwrap();
        let waiting = records.iter_mut().filter(|(_, record)| !record.is_held);
        let deliveries = waiting.take(max).map(|(position, record)| {
            record.delivered += 1;
            record.is_held = true;
            Delivery {
                position: *position,
                delivered: record.delivered,
                receipt: Receipt(position.to_string()),
                content: DeliveryContent::Message(record.message.clone()),
            }
        });
        Ok(deliveries.collect())
    }

    async fn acknowledge(&self, receipt: &Receipt) -> Result<()> {
        self.0.lock().unwrap().remove(&receipt.0.parse().unwrap());
        Ok(())
    }

    async fn give_back(&self, receipt: &Receipt, _: Duration) -> Result<()> {
        self.0.lock().unwrap().get_mut(&receipt.0.parse().unwrap()).unwrap().is_held = false;
        Ok(())
    }

    async fn terminate(&self, receipt: &Receipt) -> Result<()> {
        self.acknowledge(receipt).await
    }

    async fn keep(&self, _: &Receipt) -> Result<()> {
        Ok(())
    }

    async fn outstanding(&self) -> Result<Outstanding> {
        let records = self.0.lock().unwrap();
        let messages = records.values().filter(|record| record.delivered > 0).count() as u64;
        Ok(Outstanding { messages, up_to: u64::MAX, more: false })
    }

    async fn is_there(&self, position: u64) -> Result<bool> {
        Ok(self.0.lock().unwrap().contains_key(&position))
    }

    async fn redelivers_for(&self) -> Result<Option<Duration>> {
        Ok(None)
    }
}

/// Rejects every message, with an error that has unusual characters.
#[derive(Debug)]
pub(crate) struct Rejecting;

#[async_trait]
impl Step for Rejecting {
    async fn handle(&self, _: &ConsumerName, _: &Message) -> Result<Handled, StepError> {
        Err(StepError::Handler(HandlerError::permanent("no\0 \u{1f4ec}")))
    }
}

pub(crate) fn billing() -> ConsumerName {
    ConsumerName::new("billing").unwrap()
}

pub(crate) async fn consume(
    store: &Store,
    broker: &Arc<FakeBroker>,
    step: Arc<dyn Step>,
    settings: ConsumerSettings,
    stop: impl Future<Output = ()> + Send,
) {
    let inbox = store.inbox().unwrap();
    let consumer = Consumer::new(&billing(), broker.clone(), inbox, step, settings).unwrap();
    Box::pin(consumer.continue_after_quarantine().run(stop)).await.unwrap();
}

pub(crate) async fn quarantined(store: &Store) -> Vec<QuarantinedDelivery> {
    let query = DeliveryQuery { rows_max: 100, ..DeliveryQuery::default() };
    store.inbox().unwrap().quarantined_deliveries(&query).await.unwrap()
}

pub(crate) async fn requeue_all(store: &Store) {
    let all = WhichDelivery { consumer: None, which: Which::All };
    store.inbox().unwrap().requeue_deliveries(&all).await.unwrap();
}
