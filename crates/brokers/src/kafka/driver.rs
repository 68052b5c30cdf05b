//! Opens `kafka:` and `kafkas:` URLs.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::backend::{Driver, Options, Setting};
use sendoff_core::consumer::Subscription;
use sendoff_core::inbox::ConsumerName;
use sendoff_core::store::Finding;
use sendoff_core::{Publisher, Result};

use super::address::{Address, EXAMPLE};
use super::consume;
use super::creation_rule::CREATE_TOPICS;
use super::doctor::examine;
use super::login::CLIENT_SECRET;
use super::publisher::KafkaPublisher;
use crate::driver::{Subscriber, TargetDriver};

#[derive(Debug)]
pub(crate) struct KafkaDriver;

impl Driver for KafkaDriver {
    type Output = Arc<dyn Publisher>;

    fn example(&self) -> &'static str {
        EXAMPLE
    }

    fn settings(&self) -> &'static [Setting] {
        &[CLIENT_SECRET, CREATE_TOPICS]
    }

    fn open(&self, url: &str, options: &Options) -> Result<Self::Output> {
        Ok(Arc::new(KafkaPublisher::open(url, options)?))
    }
}

#[async_trait]
impl TargetDriver for KafkaDriver {
    fn address(&self, url: &str) -> Result<String> {
        Ok(Address::parse(url, &Options::default())?.shown)
    }

    async fn examine(&self, url: &str, options: &Options, _: Duration) -> Result<Vec<Finding>> {
        Ok(examine(&Address::open(url, options)?).await)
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
        options: &Options,
    ) -> Result<Arc<dyn Subscription>> {
        consume::open(url, consumer, options)
    }
}
