//! Opens `amqp:` and `amqps:` URLs.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::backend::{Driver, Options};
use sendoff_core::consumer::Subscription;
use sendoff_core::inbox::ConsumerName;
use sendoff_core::store::Finding;
use sendoff_core::{Publisher, Result};

use super::address::{Address, EXAMPLE};
use super::connection::Connector;
use super::{RabbitMqPublisher, doctor, subscribe};
use crate::driver::{Subscriber, TargetDriver};

#[derive(Debug)]
pub(crate) struct RabbitMqDriver;

impl Driver for RabbitMqDriver {
    type Output = Arc<dyn Publisher>;

    fn example(&self) -> &'static str {
        EXAMPLE
    }

    fn open(&self, url: &str, _: &Options) -> Result<Self::Output> {
        Ok(Arc::new(RabbitMqPublisher::new(url)?))
    }
}

#[async_trait]
impl TargetDriver for RabbitMqDriver {
    fn address(&self, url: &str) -> Result<String> {
        Ok(Address::parse(url)?.shown)
    }

    async fn examine(&self, url: &str, _: &Options, _: Duration) -> Result<Vec<Finding>> {
        Ok(doctor::examine(&Connector::new(Address::parse(url)?)?).await)
    }

    fn subscriber(&self) -> Option<&dyn Subscriber> {
        Some(self)
    }
}

#[async_trait]
impl Subscriber for RabbitMqDriver {
    fn is_ordered(&self) -> bool {
        true
    }

    async fn subscribe(
        &self,
        url: &str,
        consumer: &ConsumerName,
        _: &Options,
    ) -> Result<Arc<dyn Subscription>> {
        subscribe(url, consumer)
    }

    /// A queue keeps a message until it is acknowledged.
    async fn redelivery_horizon(
        &self,
        url: &str,
        _: &ConsumerName,
        _: &Options,
    ) -> Result<Option<Duration>> {
        Address::parse(url).map(|_| None)
    }
}
