//! Subscribes a child process to the run's broker.

use std::sync::Arc;
use std::time::Duration;

use sendoff_brokers::nats::SubscriptionOptions;
use sendoff_brokers::target_drivers;
use sendoff_core::backend::Options;
use sendoff_core::consumer::Subscription;
use sendoff_core::inbox::ConsumerName;
use sendoff_core::{Error, Result};

const ACK_WAIT: Duration = Duration::from_millis(1_200);

pub(crate) async fn subscribe(url: &str, name: &ConsumerName) -> Result<Arc<dyn Subscription>> {
    let nats = SubscriptionOptions { ack_wait: ACK_WAIT, ..SubscriptionOptions::default() };
    let driver = target_drivers().driver(url)?;
    let subscriber =
        driver.subscriber().ok_or_else(|| Error::invalid("subscribing", "not a broker"))?;
    subscriber.subscribe(url, name, &Options::default().with_extension(nats)).await
}
