//! Private Kafka, RabbitMQ and Redis servers, and how the baseline publishes to them: with the
//! product's client library, headers and durability, a whole batch in flight at once.

mod kafka;
mod rabbitmq;
mod redis;

use std::sync::Arc;
use std::{fmt, io};

use async_trait::async_trait;
use sendoff_conformance::servers::{Kafka, RabbitMq, Redis};
use sendoff_core::{Message, Publisher};

use crate::failure::{During, Result};
use crate::peers::PeerRow;
use crate::workload::{SOURCE, TOPIC};

pub(crate) struct Case {
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
    /// Per run.
    pub(crate) messages: usize,
    /// Whether the publisher supports ordered runs.
    pub(crate) has_runs: bool,
    pub(crate) start: fn() -> io::Result<Box<dyn Broker>>,
}

pub(crate) const CASES: [Case; 3] = [
    Case {
        name: "kafka",
        title: "Kafka, 6 partitions, acks=all",
        messages: 100_000,
        has_runs: true,
        start: || Ok(Box::new(Kafka::start_optimized()?)),
    },
    Case {
        name: "rabbitmq",
        title: "RabbitMQ, quorum queue",
        messages: 30_000,
        has_runs: false,
        start: || Ok(Box::new(rabbitmq::Server::new(RabbitMq::start()?)?)),
    },
    // A rewrite of the log would fall into one contender's run by chance.
    Case {
        name: "redis",
        title: "Redis, appendfsync always",
        messages: 100_000,
        has_runs: true,
        start: || Ok(Box::new(Redis::start_with(&["auto-aof-rewrite-percentage 0"])?)),
    },
];

#[async_trait(?Send)]
pub(crate) trait Broker {
    /// An empty topic or queue: the product's URL, and the baseline's client.
    async fn fresh(&self) -> Result<(String, Box<dyn Client>)>;
}

#[async_trait]
pub(crate) trait Client: Send + Sync {
    /// Returns once all rows are confirmed.
    async fn publish_all(&self, rows: &[PeerRow]) -> Result<()>;

    async fn count(&self) -> Result<u64>;
}

/// The topic or queue of one run.
pub(crate) struct Destination {
    pub(crate) publisher: Arc<dyn Publisher>,
    pub(crate) client: Box<dyn Client>,
    initial_count: u64,
}

impl Destination {
    /// Both sides publish beforehand, so that neither is timed while it connects.
    pub(crate) async fn open(broker: &dyn Broker) -> Result<Self> {
        const OPERATION: &str = "connecting the publisher";
        let (url, client) = broker.fresh().await?;
        client.publish_all(&[PeerRow { topic: TOPIC.to_owned(), ..PeerRow::default() }]).await?;
        let publisher = sendoff_brokers::Target::parse(&url).during(OPERATION)?;
        let first =
            Arc::new(Message::builder(SOURCE, TOPIC).key("first").build().during(OPERATION)?);
        publisher.publish(&first).await.during(OPERATION)?;
        if publisher.run_limits(&first).is_some() {
            let run = publisher.publish_run(&[Arc::clone(&first), first]).await;
            run.error.map_or(Ok(()), Err).during(OPERATION)?;
        }
        Ok(Self { initial_count: client.count().await?, publisher, client })
    }

    /// How many have arrived since it was opened.
    pub(crate) async fn messages(&self) -> Result<u64> {
        Ok(self.client.count().await?.saturating_sub(self.initial_count))
    }
}

impl fmt::Debug for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.publisher.address())
    }
}
