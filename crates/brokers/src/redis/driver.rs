//! Opens `redis:` and `rediss:` URLs.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::backend::{Driver, Options};
use sendoff_core::consumer::Subscription;
use sendoff_core::inbox::ConsumerName;
use sendoff_core::store::Finding;
use sendoff_core::{Publisher, Result};

use super::address::{Address, EXAMPLE};
use super::connector::Connector;
use super::writer::Writer;
use super::{RedisPublisher, RedisSubscription, doctor};
use crate::driver::{Subscriber, TargetDriver};

#[derive(Debug)]
pub(crate) struct RedisDriver;

impl Driver for RedisDriver {
    type Output = Arc<dyn Publisher>;

    fn example(&self) -> &'static str {
        EXAMPLE
    }

    fn open(&self, url: &str, _: &Options) -> Result<Self::Output> {
        Ok(Arc::new(RedisPublisher::new(url)?))
    }
}

#[async_trait]
impl TargetDriver for RedisDriver {
    fn address(&self, url: &str) -> Result<String> {
        Ok(Address::parse(url)?.to_string())
    }

    async fn examine(&self, url: &str, _: &Options, _: Duration) -> Result<Vec<Finding>> {
        Ok(doctor::examine(&Writer::new(Connector::new(url)?)).await)
    }

    fn subscriber(&self) -> Option<&dyn Subscriber> {
        Some(self)
    }
}

#[async_trait]
impl Subscriber for RedisDriver {
    fn is_ordered(&self) -> bool {
        true
    }

    async fn subscribe(
        &self,
        url: &str,
        consumer: &ConsumerName,
        _: &Options,
    ) -> Result<Arc<dyn Subscription>> {
        Ok(Arc::new(RedisSubscription::new(url, consumer)?))
    }
}
