//! Opens `kafka:` and `kafkas:` URLs.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::backend::{Driver, Options};
use sendoff_core::consumer::Subscription;
use sendoff_core::inbox::ConsumerName;
use sendoff_core::store::Finding;
use sendoff_core::{Publisher, Result};

use super::address::{Address, EXAMPLE};
use super::consume::subscribe;
use super::doctor::examine;
use super::publisher::KafkaPublisher;
use crate::driver::{Subscriber, TargetDriver};

#[derive(Debug)]
pub(crate) struct KafkaDriver;

impl Driver for KafkaDriver {
    type Output = Arc<dyn Publisher>;

    fn example(&self) -> &'static str {
        EXAMPLE
    }

    fn open(&self, url: &str, _: &Options) -> Result<Self::Output> {
        Ok(Arc::new(KafkaPublisher::new(url)?))
    }
}

#[async_trait]
impl TargetDriver for KafkaDriver {
    fn address(&self, url: &str) -> Result<String> {
        Ok(Address::parse(url)?.shown)
    }

    async fn examine(&self, url: &str, _: &Options, _: Duration) -> Result<Vec<Finding>> {
        Ok(examine(&Address::parse(url)?).await)
    }

    fn subscriber(&self) -> Option<&dyn Subscriber> {
        Some(self)
    }
}

#[async_trait]
impl Subscriber for KafkaDriver {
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
}
