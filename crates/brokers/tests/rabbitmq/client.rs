//! Builds messages and publishers, and reads queues with a plain lapin client.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use lapin::options::{BasicConsumeOptions, BasicPublishOptions, QueueDeclareOptions};
use lapin::{BasicProperties, Channel, Connection};
use sendoff_brokers::rabbitmq::{RabbitMqPublisher, read_delivery};
use sendoff_conformance::publisher::Arrival;
use sendoff_conformance::servers::{VirtualHost, rabbitmq};
use sendoff_core::consumer::DeliveryContent;
use sendoff_core::publisher::PublishClass;
use sendoff_core::{Message, PublishError, Publisher};
use serde_json::json;

/// Timeouts that a busy machine does not reach.
pub(super) const PATIENT: &str = "connection_timeout=60000&heartbeat=60";

/// A virtual host whose queue `q` is bound to `amq.topic`.
pub(super) fn host_with_queue(kind: &str, binding_key: &str) -> VirtualHost {
    let host = rabbitmq().unwrap();
    host.queue("q", binding_key, &json!({"x-queue-type": kind})).unwrap();
    host
}

pub(super) fn publisher(url: &str, more: &str) -> RabbitMqPublisher {
    RabbitMqPublisher::new(&format!("{url}?exchange=amq.topic&{PATIENT}&{more}")).unwrap()
}

pub(super) fn message(topic: &str, id: usize) -> Message {
    Message::builder("shop", topic).id(id.to_string()).body("{}").build().unwrap()
}

pub(super) async fn publish_all(
    publisher: &RabbitMqPublisher,
    messages: &[Message],
) -> Vec<Result<(), PublishError>> {
    join_all(messages.iter().map(|message| publisher.publish(message))).await
}

#[track_caller]
pub(super) fn assert_fails(result: Result<(), PublishError>, class: PublishClass, text: &str) {
    let error = result.unwrap_err();
    assert_eq!(error.class(), class, "{error}");
    assert!(error.detail().contains(text) && !error.detail().contains("hunter2"), "{error}");
}

pub(super) async fn until<T>(mut poll: impl AsyncFnMut() -> Option<T>) -> T {
    for _ in 0..1_200 {
        if let Some(value) = poll().await {
            return value;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("the condition was never met");
}

async fn connect(host: &VirtualHost) -> (Connection, Channel) {
    let connection = Connection::connect(&host.url(), Default::default()).await.unwrap();
    let channel = connection.create_channel().await.unwrap();
    channel.confirm_select(Default::default()).await.unwrap();
    (connection, channel)
}

async fn send(channel: &Channel, properties: BasicProperties, body: &[u8]) {
    let options = BasicPublishOptions::default();
    let sent = channel.basic_publish("".into(), "q".into(), options, body, properties).await;
    assert!(sent.unwrap().await.unwrap().is_ack());
}

/// Publishes to `q` as another producer.
pub(super) async fn publish_raw(host: &VirtualHost, properties: BasicProperties, body: &[u8]) {
    send(&connect(host).await.1, properties, body).await;
}

/// Removes and returns the messages in `q`.
pub(super) async fn drain(host: &VirtualHost) -> Vec<Arrival> {
    let (connection, channel) = connect(host).await;
    let passive = QueueDeclareOptions::default().passive();
    let count = async || {
        channel
            .queue_declare("q".into(), passive, Default::default())
            .await
            .unwrap()
            .message_count()
    };
    // A quorum queue that is slow to answer is reported as empty.
    let expected = count().await.max(count().await).max(count().await);
    let mut arrivals = Vec::new();
    if expected > 0 {
        let options = BasicConsumeOptions::default();
        let consumer = channel.basic_consume("q".into(), "".into(), options, Default::default());
        let mut consumer = consumer.await.unwrap();
        for n in 1..=expected {
            let delivery = consumer.next().await.unwrap().unwrap();
            if n == expected || n % 500 == 0 {
                let all = lapin::options::BasicAckOptions { multiple: true };
                channel.basic_ack(delivery.delivery_tag, all).await.unwrap();
            }
            assert_eq!(*delivery.properties.delivery_mode(), Some(2), "not persistent");
            let dedup_id = delivery.properties.message_id().clone().unwrap().into();
            arrivals.push(Arrival {
                dedup_id,
                message: decoded(read_delivery("q", delivery).unwrap()),
            });
        }
        // A round trip to the queue, behind the acks.
        count().await;
        channel.close(200, "OK".into()).await.unwrap();
    }
    connection.close(200, "OK".into()).await.unwrap();
    arrivals
}

/// Drains `q` and returns the sorted numeric ids.
pub(super) async fn drain_ids(host: &VirtualHost) -> Vec<usize> {
    let mut ids: Vec<_> =
        drain(host).await.iter().map(|one| one.message.id().parse().unwrap()).collect();
    ids.sort_unstable();
    ids
}

pub(super) fn decoded(content: DeliveryContent) -> Message {
    match content {
        DeliveryContent::Message(message) => message,
        DeliveryContent::Undecodable { error, .. } => panic!("{error}"),
    }
}
