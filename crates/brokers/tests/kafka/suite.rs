//! The publisher suites. An outage is a broken proxy, or in a full run a killed or frozen broker.

use std::sync::Arc;

use async_trait::async_trait;
use rdkafka::Message as _;
use rdkafka::message::{Headers, OwnedMessage};
use sendoff_brokers::Target;
use sendoff_brokers::kafka::{TIMESTAMP, read_delivery};
use sendoff_conformance::cases::scaled;
use sendoff_conformance::publisher::{Arrival, Breakable, Facts, Subject};
use sendoff_conformance::servers::{Kafka, Proxy, kafka};
use sendoff_core::{Message, Publisher, Result};

use super::topic::{PATIENT, Topic, decoded};

type Steady = Broker<false>;
type Fragile = Broker<true>;

struct Broker<const BREAKS: bool> {
    topic: Topic,
    proxy: Option<Proxy>,
    process: Option<Kafka>,
}

#[async_trait]
impl<const BREAKS: bool> Subject for Broker<BREAKS> {
    const FACTS: Facts =
        Facts { deduplicates: false, body_bytes_max: Some(1_000_000), exclusive: false };

    async fn empty() -> Result<Self> {
        let process = scaled(false, BREAKS).then(|| Kafka::start().unwrap());
        let access = process.as_deref().cloned().unwrap_or_else(|| kafka().unwrap());
        let proxy = if scaled(BREAKS, false) { Some(access.proxy().await.unwrap()) } else { None };
        let topic = Topic::on(access, 1, &[("message.timestamp.before.max.ms", "86400000")]);
        Ok(Self { topic, proxy, process })
    }

    async fn publisher(&self) -> Result<Arc<dyn Publisher>> {
        let proxy = self.proxy.as_ref().map(|proxy| proxy.address().to_string());
        let hosts = proxy.unwrap_or_else(|| self.topic.kafka.hosts());
        Target::parse(&format!("kafka://{hosts}/{}?{PATIENT}", self.topic.name))
    }

    async fn arrived(&self) -> Result<Vec<Arrival>> {
        let arrival = |record: &OwnedMessage| {
            let mut headers = record.headers().unwrap().iter();
            let id = headers.find(|header| header.key == "Sendoff-Delivery-Id").unwrap();
            let dedup_id = String::from_utf8(id.value.unwrap().to_vec()).unwrap();
            Ok(Arrival { dedup_id, message: decoded(read_delivery(record)?) })
        };
        self.topic.records().iter().map(arrival).collect()
    }

    /// The topic refuses old timestamps.
    async fn reject(&self, message: Message) -> Result<Option<Message>> {
        self.topic.draft(message.id()).key("a").header(TIMESTAMP, "1").build().map(Some)
    }
}

impl Fragile {
    fn apply(
        &mut self,
        proxy: fn(&Proxy),
        process: fn(&mut Kafka) -> std::io::Result<()>,
    ) -> Result<()> {
        self.proxy.iter().for_each(proxy);
        self.process.iter_mut().try_for_each(process).unwrap();
        Ok(())
    }
}

#[async_trait]
impl Breakable for Fragile {
    async fn kill(&mut self) -> Result<()> {
        self.apply(Proxy::refuse, Kafka::kill)?;
        // Let the proxy's tasks close their sockets.
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        Ok(())
    }

    async fn start(&mut self) -> Result<()> {
        self.apply(Proxy::resume, Kafka::restart)
    }

    async fn pause(&mut self) -> Result<()> {
        self.apply(Proxy::stall, |kafka| kafka.pause())
    }

    async fn resume(&mut self) -> Result<()> {
        self.apply(Proxy::resume, |kafka| kafka.resume())
    }
}

mod single {
    use super::Steady;
    sendoff_conformance::publisher_suite!(Steady);
}

mod ordered {
    use super::Steady;
    sendoff_conformance::publisher_run_suite!(Steady);
}

mod single_outage {
    use super::Fragile;
    sendoff_conformance::publisher_outage_suite!(Fragile);
}

mod ordered_outage {
    use super::Fragile;
    sendoff_conformance::publisher_run_outage_suite!(Fragile);
}
