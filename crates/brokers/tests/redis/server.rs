//! Reads and configures a server through an independent connection.

use std::time::Duration;

use redis::FromRedisValue;
use sendoff_brokers::redis::{RedisPublisher, RedisSubscription};
use sendoff_conformance::servers::Redis;
use sendoff_core::consumer::{Delivery, DeliveryContent, Subscription};
use sendoff_core::inbox::ConsumerName;
use sendoff_core::publisher::PublishClass;
use sendoff_core::{Message, Publisher};

pub(super) fn client(server: &Redis) -> redis::Connection {
    redis::Client::open(server.url()).unwrap().get_connection().unwrap()
}

pub(super) fn query<T: FromRedisValue>(server: &Redis, command: &str) -> T {
    let words: Vec<_> = command.split(' ').collect();
    redis::Cmd::new().arg(words).query(&mut client(server)).unwrap()
}

pub(super) fn run(server: &Redis, command: &str) {
    query::<()>(server, command);
}

pub(super) fn entries(server: &Redis, stream: &str) -> Vec<Vec<(String, Vec<u8>)>> {
    let all: Vec<redis::Value> = query(server, &format!("XRANGE {stream} - +"));
    all.into_iter().map(|entry| <(String, _)>::from_redis_value(entry).unwrap().1).collect()
}

pub(super) fn bodies(server: &Redis, stream: &str) -> Vec<String> {
    let all = entries(server, stream).into_iter();
    all.map(|mut fields| String::from_utf8(fields.remove(0).1).unwrap()).collect()
}

/// Its body is its id.
pub(super) fn message(topic: &str, id: impl std::fmt::Display) -> Message {
    Message::builder("shop", topic).id(id.to_string()).body(id.to_string()).build().unwrap()
}

/// A loaded machine can miss the default connect timeout.
pub(super) fn patient(url: &str) -> String {
    format!("{url}{}connect_timeout=60s", if url.contains('?') { '&' } else { '?' })
}

pub(super) fn publisher(url: &str) -> RedisPublisher {
    RedisPublisher::new(&patient(url)).unwrap()
}

/// In the group `g`.
pub(super) fn subscribe(url: &str) -> RedisSubscription {
    RedisSubscription::new(&patient(url), &ConsumerName::new("g").unwrap()).unwrap()
}

pub(super) async fn until(mut condition: impl AsyncFnMut() -> bool) {
    let waiting = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(100), waiting).await.unwrap();
}

pub(super) async fn take(subscription: &RedisSubscription, count: usize) -> Vec<Delivery> {
    let mut taken = Vec::new();
    until(async || {
        taken.extend(subscription.next(count - taken.len()).await.unwrap());
        taken.len() == count
    })
    .await;
    taken
}

pub(super) fn decoded(delivery: &Delivery) -> Result<&Message, (&str, &[u8])> {
    match &delivery.content {
        DeliveryContent::Message(message) => Ok(message),
        DeliveryContent::Undecodable { stands_for, error } => Err((error, stands_for.body())),
    }
}

/// Asserts that a publish fails without using an attempt or showing a password.
pub(super) async fn expect_outage(publisher: &RedisPublisher, text: &str) {
    let error = publisher.publish(&message("t", "refused")).await.unwrap_err();
    assert_eq!(error.class(), PublishClass::Unreachable, "{error}");
    assert!(error.detail().contains(text), "{text}: {error}");
    assert!(!format!("{error} {publisher:?}").contains("hush"));
}
