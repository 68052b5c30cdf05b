//! The shared publisher and subscription suites.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use sendoff_brokers::redis::RedisSubscription;
use sendoff_conformance::publisher::{Arrival, Breakable, Facts, Subject};
use sendoff_conformance::servers::Redis;
use sendoff_conformance::subscription::SubscriptionSubject;
use sendoff_core::consumer::Subscription;
use sendoff_core::inbox::ConsumerName;
use sendoff_core::message::cloudevents::decode as percent_decode;
use sendoff_core::{Message, Publisher, Result};

use super::server::{client, entries, patient, publisher};

struct Stream(Redis);

/// Decodes an entry as the reference describes it.
fn arrival(fields: Vec<(String, Vec<u8>)>) -> Result<Arrival> {
    let mut fields = BTreeMap::from_iter(fields);
    let mut text = |name: &str| fields.remove(name).map(|value| String::from_utf8(value).unwrap());
    let [source, topic, id] =
        ["Sendoff-Source", "Sendoff-Topic", "Sendoff-Id"].map(|name| text(name).unwrap());
    let mut message = Message::builder(source, topic).id(id);
    if let Some(key) = text("Sendoff-Key") {
        message = message.key(key);
    }
    message = message.body(fields.remove("body").unwrap());
    for (name, value) in fields {
        message = message.header(percent_decode(&name).unwrap(), String::from_utf8(value).unwrap());
    }
    message.build().map(|message| Arrival { dedup_id: message.dedup_id(), message })
}

#[async_trait]
impl Subject for Stream {
    const FACTS: Facts =
        Facts { deduplicates: false, body_bytes_max: Some(1 << 20), exclusive: false };

    async fn empty() -> Result<Self> {
        Ok(Self(Redis::start_with(&["proto-max-bulk-len 1100000"]).unwrap()))
    }

    async fn publisher(&self) -> Result<Arc<dyn Publisher>> {
        Ok(Arc::new(publisher(&format!("{}?stream=all", self.0.url()))))
    }

    async fn arrived(&self) -> Result<Vec<Arrival>> {
        entries(&self.0, "all").into_iter().map(arrival).collect()
    }
}

#[async_trait]
impl Breakable for Stream {
    const CROWD: usize = 10_000;

    async fn kill(&mut self) -> Result<()> {
        self.0.kill().unwrap();
        Ok(())
    }

    async fn start(&mut self) -> Result<()> {
        self.0.restart().unwrap();
        Ok(())
    }

    async fn pause(&mut self) -> Result<()> {
        self.0.pause().unwrap();
        Ok(())
    }

    async fn resume(&mut self) -> Result<()> {
        self.0.resume().unwrap();
        Ok(())
    }
}

#[async_trait]
impl SubscriptionSubject for Stream {
    async fn empty() -> Result<Self> {
        Ok(Self(Redis::start().unwrap()))
    }

    fn topic(&self) -> &str {
        "orders"
    }

    async fn publisher(&self) -> Result<Arc<dyn Publisher>> {
        Ok(Arc::new(publisher(&self.0.url())))
    }

    async fn subscribe(&self, consumer: &ConsumerName) -> Result<Arc<dyn Subscription>> {
        let url = patient(&format!("{}?stream=orders&ack_wait=5s", self.0.url()));
        Ok(Arc::new(RedisSubscription::new(&url, consumer)?))
    }

    async fn publish_undecodable(&self, body: &[u8]) -> Result<()> {
        let arguments = ("orders", "*", "body", body, "Sendoff-Id", 1);
        redis::cmd("XADD").arg(arguments).exec(&mut client(&self.0)).unwrap();
        Ok(())
    }
}

mod single {
    use super::Stream;
    sendoff_conformance::publisher_suite!(Stream);
}

mod single_down {
    use super::Stream;
    sendoff_conformance::publisher_outage_suite!(Stream);
}

mod ordered {
    use super::Stream;
    sendoff_conformance::publisher_run_suite!(Stream);
}

mod ordered_down {
    use super::Stream;
    sendoff_conformance::publisher_run_outage_suite!(Stream);
}

mod group {
    use super::Stream;
    sendoff_conformance::subscription_suite!(Stream);
}
