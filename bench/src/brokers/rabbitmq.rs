//! The baseline on RabbitMQ: persistent, mandatory messages with confirms.

use async_trait::async_trait;
use lapin::options::{BasicPublishOptions, QueueDeclareOptions};
use lapin::types::{AMQPValue, FieldTable};
use lapin::{BasicProperties, Channel, Connection};
use sendoff_conformance::servers::{RabbitMq, VirtualHost};
use serde_json::json;

use super::{Broker, Client};
use crate::failure::{During, Failure, Result};
use crate::peers::PeerRow;

const OPERATION: &str = "using RabbitMQ";
const EXCHANGE: &str = "amq.topic";
const QUEUE: &str = "bench";
const PERSISTENT: u8 = 2;

pub(super) struct Server {
    host: VirtualHost,
    _node: RabbitMq,
}

impl Server {
    pub(super) fn new(node: RabbitMq) -> std::io::Result<Self> {
        Ok(Self { host: node.virtual_host()?, _node: node })
    }
}

struct Queue {
    channel: Channel,
    _connection: Connection,
}

#[async_trait(?Send)]
impl Broker for Server {
    async fn fresh(&self) -> Result<(String, Box<dyn Client>)> {
        let url = self.host.url();
        let connection = Connection::connect(&url, Default::default()).await.during(OPERATION)?;
        let channel = connection.create_channel().await.during(OPERATION)?;
        channel.confirm_select(Default::default()).await.during(OPERATION)?;
        channel.queue_delete(QUEUE.into(), Default::default()).await.during(OPERATION)?;
        self.host.queue(QUEUE, "#", &json!({ "x-queue-type": "quorum" })).during(OPERATION)?;
        Ok((
            format!("{url}?exchange={EXCHANGE}"),
            Box::new(Queue { channel, _connection: connection }),
        ))
    }
}

impl Queue {
    async fn publish(&self, row: &PeerRow) -> Result<()> {
        let mut headers = FieldTable::default();
        for (name, value) in row.wire_headers() {
            headers.insert(name.into(), AMQPValue::LongString(value.into()));
        }
        let properties = BasicProperties::default()
            .with_delivery_mode(PERSISTENT)
            .with_message_id(row.dedup_id().into())
            .with_headers(headers);
        let options = BasicPublishOptions { mandatory: true, immediate: false };
        let key = row.topic.as_str().into();
        let sent = self.channel.basic_publish(EXCHANGE.into(), key, options, &row.body, properties);
        let confirmation = sent.await.during(OPERATION)?.await.during(OPERATION)?;
        if confirmation.is_ack() {
            Ok(())
        } else {
            Err(Failure::new("RabbitMQ rejected a message"))
        }
    }
}

#[async_trait]
impl Client for Queue {
    async fn publish_all(&self, rows: &[PeerRow]) -> Result<()> {
        // Concurrent, because `basic_publish` waits for the socket write.
        futures_util::future::try_join_all(rows.iter().map(|row| self.publish(row))).await.map(drop)
    }

    async fn count(&self) -> Result<u64> {
        let passive = QueueDeclareOptions::default().passive();
        let queue = self.channel.queue_declare(QUEUE.into(), passive, FieldTable::default()).await;
        Ok(queue.during(OPERATION)?.message_count().into())
    }
}
