//! Where messages go: a JetStream stream or another broker.
//!
//! The baselines publish with async-nats as its documentation advises: send the whole batch, then
//! await all acknowledgements. Sendoff uses its own publisher, to the same stream.

use std::sync::Arc;

use async_nats::jetstream::Context;
use async_nats::jetstream::context::ContextBuilder;
use async_nats::jetstream::message::PublishMessage;

use crate::brokers::Destination;
use crate::failure::{During, Result};
use crate::peers::PeerRow;

/// Where messages go.
#[derive(Debug, Clone)]
pub(crate) enum Target {
    /// A JetStream stream.
    Stream(Box<StreamTarget>),
    /// A topic or queue of another broker.
    Broker(Arc<Destination>),
}

/// A stream, with the baselines' connection to it.
#[derive(Debug, Clone)]
pub(crate) struct StreamTarget {
    /// Its URL for Sendoff's publisher.
    pub(crate) address: String,
    context: Context,
    prefix: String,
}

impl StreamTarget {
    /// Connects the baselines to the stream at `address`, which captures subjects under `prefix`.
    pub(crate) async fn connect(url: &str, address: String, prefix: &str) -> Result<Self> {
        let client = async_nats::connect(url).await.during("connecting to NATS")?;
        Ok(Self {
            address,
            context: ContextBuilder::new().build(client),
            prefix: prefix.to_owned(),
        })
    }
}

impl Target {
    /// Publishes rows, all in flight at once, and returns when the last one is confirmed.
    ///
    /// # Errors
    /// The first publish that the stream did not confirm.
    pub(crate) async fn publish_all(&self, rows: Vec<PeerRow>) -> Result<()> {
        const OPERATION: &str = "publishing to JetStream";
        let stream = match self {
            Self::Broker(destination) => return destination.client.publish_all(&rows).await,
            Self::Stream(stream) => stream,
        };
        let mut acks = Vec::with_capacity(rows.len());
        for row in rows {
            let subject = format!("{}.{}", stream.prefix, row.topic);
            let ack = stream.context.send_publish(subject, as_publish(row));
            acks.push(ack.await.during(OPERATION)?);
        }
        for ack in acks {
            ack.await.during(OPERATION)?;
        }
        Ok(())
    }
}

/// Sends the same headers as Sendoff, so that NATS does the same work.
fn as_publish(row: PeerRow) -> PublishMessage {
    let mut publish = PublishMessage::build()
        .message_id(format!("{}/{}", row.source, row.id))
        .header("Sendoff-Id", row.id)
        .header("Sendoff-Source", row.source)
        .header("Sendoff-Topic", row.topic);
    if let Some(key) = row.key {
        publish = publish.header("Sendoff-Key", key);
    }
    for (name, value) in row.headers {
        publish = publish.header(name.as_str(), value);
    }
    publish.payload(row.body)
}
