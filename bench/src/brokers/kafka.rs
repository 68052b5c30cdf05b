//! The baseline on Kafka: an idempotent producer with `acks=all`.

use std::time::Duration;

use async_trait::async_trait;
use rdkafka::ClientConfig;
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{FutureProducer, FutureRecord, Producer};
use sendoff_conformance::servers::Kafka;

use super::{Broker, Client};
use crate::failure::{During, Result};
use crate::peers::PeerRow;

const OPERATION: &str = "using Kafka";
const PARTITIONS: u8 = 6;

struct Topic {
    producer: FutureProducer,
    name: String,
}

#[async_trait(?Send)]
impl Broker for Kafka {
    async fn fresh(&self) -> Result<(String, Box<dyn Client>)> {
        let name = self.fresh_topic(PARTITIONS.into(), &[]).during(OPERATION)?;
        let producer = ClientConfig::new()
            .set("bootstrap.servers", self.hosts())
            .set("enable.idempotence", "true")
            .set("acks", "all")
            .set("linger.ms", "1")
            .set("socket.nagle.disable", "true")
            .set("partitioner", "murmur2_random")
            .create()
            .during(OPERATION)?;
        Ok((format!("{}/{name}", self.url()), Box::new(Topic { producer, name })))
    }
}

#[async_trait]
impl Client for Topic {
    async fn publish_all(&self, rows: &[PeerRow]) -> Result<()> {
        let mut reports = Vec::with_capacity(rows.len());
        for row in rows {
            let id = row.dedup_id();
            let headers = row.wire_headers().chain([("Sendoff-Delivery-Id", id.as_str())]);
            let headers = headers.fold(OwnedHeaders::new(), |headers, (key, value)| {
                headers.insert(Header { key, value: Some(value) })
            });
            let mut record = FutureRecord::to(&self.name).payload(&row.body[..]).headers(headers);
            record.key = row.key.as_deref();
            reports.push(
                self.producer.send_result(record).map_err(|(error, _)| error).during(OPERATION)?,
            );
        }
        for report in reports {
            report.await.during(OPERATION)?.map_err(|(error, _)| error).during(OPERATION)?;
        }
        Ok(())
    }

    async fn count(&self) -> Result<u64> {
        let (client, timeout) = (self.producer.client(), Duration::from_secs(20));
        let end = |partition: u8| {
            let (_, end) =
                client.fetch_watermarks(&self.name, partition.into(), timeout).during(OPERATION)?;
            Ok(end.unsigned_abs())
        };
        (0..PARTITIONS).map(end).sum()
    }
}
