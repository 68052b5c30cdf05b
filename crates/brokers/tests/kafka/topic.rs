//! A topic of a test's own, and clients for it.

use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::OwnedMessage;
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use sendoff_brokers::kafka::{KafkaPublisher, read_delivery};
use sendoff_conformance::servers::{KafkaAccess, kafka};
use sendoff_core::Message;
use sendoff_core::consumer::DeliveryContent;
use sendoff_core::message::MessageBuilder;

pub(super) const TIMEOUT: Duration = Duration::from_secs(120);
/// The default would measure the machine.
pub(super) const PATIENT: &str = "delivery.timeout.ms=120000";

pub(super) struct Topic {
    pub(super) kafka: KafkaAccess,
    pub(super) name: String,
}

impl Topic {
    pub(super) fn new(partitions: u32, config: &[(&str, &str)]) -> Self {
        Self::on(kafka().unwrap(), partitions, config)
    }

    pub(super) fn on(kafka: KafkaAccess, partitions: u32, config: &[(&str, &str)]) -> Self {
        // As the publisher does. Otherwise OpenSSL cleans up at exit, under librdkafka's threads.
        openssl_sys::init();
        Self { name: kafka.fresh_topic(partitions, config).unwrap(), kafka }
    }

    pub(super) fn open(&self, parameters: &str) -> KafkaPublisher {
        KafkaPublisher::new(&format!("{}?{PATIENT}&{parameters}", self.kafka.url())).unwrap()
    }

    pub(super) fn draft(&self, id: &str) -> MessageBuilder {
        Message::builder("shop", &self.name).id(id).body("{}")
    }

    pub(super) fn message(&self, id: usize) -> Message {
        self.draft(&id.to_string()).key("k").build().unwrap()
    }

    /// All of partition 0.
    pub(super) fn records(&self) -> Vec<OwnedMessage> {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", self.kafka.hosts()).set("group.id", "reader");
        config.set("enable.auto.commit", "false").set("enable.partition.eof", "true");
        let reader: BaseConsumer = config.set("fetch.wait.max.ms", "10").create().unwrap();
        let mut start = TopicPartitionList::new();
        start.add_partition_offset(&self.name, 0, Offset::Offset(0)).unwrap();
        reader.assign(&start).unwrap();
        let mut records = Vec::new();
        loop {
            match reader.poll(TIMEOUT).unwrap() {
                Err(KafkaError::PartitionEOF(_)) => return records,
                record => records.push(record.unwrap().detach()),
            }
        }
    }

    pub(super) fn messages(&self) -> Vec<Message> {
        self.records().iter().map(|record| decoded(read_delivery(record).unwrap())).collect()
    }

    pub(super) fn ids(&self) -> Vec<usize> {
        self.messages().iter().map(|message| message.id().parse().unwrap()).collect()
    }
}

pub(super) fn decoded(content: DeliveryContent) -> Message {
    match content {
        DeliveryContent::Message(message) => message,
        DeliveryContent::Undecodable { error, .. } => panic!("{error}"),
    }
}

pub(super) async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let start = Instant::now();
    while !condition().await {
        assert!(start.elapsed() < TIMEOUT, "waited in vain until {what}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
