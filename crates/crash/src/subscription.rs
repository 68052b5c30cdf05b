//! Subscribes a child process to the run's broker.

use std::sync::Arc;
use std::time::Duration;

use sendoff::backend::Options;
use sendoff::consumer::Subscription;
use sendoff::inbox::ConsumerName;
use sendoff::nats::SubscriptionOptions;
use sendoff::{Error, Result, target_drivers};

const ACK_WAIT: Duration = Duration::from_millis(1_200);

pub(crate) async fn subscribe(url: &str, name: &ConsumerName) -> Result<Arc<dyn Subscription>> {
    let nats = SubscriptionOptions { ack_wait: ACK_WAIT, ..SubscriptionOptions::default() };
    let driver = target_drivers().driver(url)?;
    let subscriber =
        driver.subscriber().ok_or_else(|| Error::invalid("subscribing", "not a broker"))?;
    subscriber.subscribe(url, name, &Options::default().with_extension(nats)).await
}
