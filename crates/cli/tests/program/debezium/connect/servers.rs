//! PostgreSQL, Kafka and Kafka Connect, and a consumer that tells the two publishers apart.

use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::Headers;
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use sendoff_conformance::servers::{self, Connect, KafkaAccess, Postgres, PostgresConfig};
use serde_json::Value;

use crate::program::folder::{Folder, TIMEOUT};

const PARTITIONS: u8 = 5;

pub(super) struct Servers {
    pub(super) connect: Connect,
    pub(super) postgres: Postgres,
    kafka: KafkaAccess,
}

impl Servers {
    pub(super) fn start() -> Self {
        let settings = [("wal_level", "logical"), ("max_replication_slots", "128")];
        let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let config = PostgresConfig { fsync: false, settings, ..PostgresConfig::default() };
        let kafka = servers::kafka().unwrap();
        let jvm = ["-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"];
        let connect = Connect::start(&kafka, &jvm).unwrap();
        Self { connect, postgres: Postgres::start_with(config).unwrap(), kafka }
    }

    /// Creates a database. Its name is random, so that it can also name topics on a shared broker.
    pub(super) fn database(&self, schema: &str) -> String {
        let name = format!("shop{:08x}", fastrand::u32(..));
        self.postgres.create_database(&name).unwrap();
        self.postgres.execute(&name, schema).unwrap();
        name
    }

    /// A folder with the `sendoff.toml` imported from this connector.
    pub(super) fn import(&self, connector: &Value) -> Folder {
        let folder = Folder::new();
        folder.write("connector.json", connector.to_string());
        let worker = self.connect.properties().display().to_string();
        let output = folder.run(&["import", "debezium", "connector.json", "--worker", &worker]);
        folder.write("sendoff.toml", output.ok().out);
        folder
    }

    /// Creates topics, and a consumer of them.
    pub(super) fn topics(&self, topics: &[String]) -> BaseConsumer {
        let mut partitions = TopicPartitionList::new();
        for topic in topics {
            self.kafka.create_topic(topic, PARTITIONS.into(), &[("retention.ms", "-1")]).unwrap();
            for partition in 0..PARTITIONS {
                partitions
                    .add_partition_offset(topic, partition.into(), Offset::Beginning)
                    .unwrap();
            }
        }
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", self.kafka.hosts()).set("group.id", "unused");
        let consumer: BaseConsumer = config.set("enable.auto.commit", "false").create().unwrap();
        consumer.assign(&partitions).unwrap();
        consumer
    }

    /// The next record, and who published it.
    pub(super) fn receive(&self, consumer: &BaseConsumer) -> (Sender, Record) {
        let begun = Instant::now();
        loop {
            if let Some(message) = consumer.poll(Duration::from_secs(1)) {
                return Record::read(&message.unwrap());
            }
            self.connect.check().unwrap();
            assert!(begun.elapsed() < 2 * TIMEOUT, "a record is missing");
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sender {
    Debezium,
    Sendoff,
}

/// Bytes are escaped to ASCII, which is lossless and readable in a failure.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) topic: String,
    pub(super) partition: i32,
    pub(super) timestamp: Option<i64>,
    pub(super) key: Option<String>,
    pub(super) value: Option<String>,
    /// Without Debezium's context headers.
    pub(super) headers: Vec<(String, Option<String>)>,
}

impl Record {
    fn read(message: &impl Message) -> (Sender, Self) {
        let text = |bytes: Option<&[u8]>| bytes.map(|bytes| bytes.escape_ascii().to_string());
        let all = message.headers().unwrap().iter().map(|it| (it.key.to_owned(), text(it.value)));
        let (context, headers): (Vec<_>, _) =
            all.partition(|(name, _)| name.starts_with("__debezium.context."));
        let record = Self {
            topic: message.topic().to_owned(),
            partition: message.partition(),
            timestamp: message.timestamp().to_millis(),
            key: text(message.key()),
            value: text(message.payload()),
            headers,
        };
        (if context.is_empty() { Sender::Sendoff } else { Sender::Debezium }, record)
    }
}
