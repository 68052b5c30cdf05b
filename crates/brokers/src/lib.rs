//! Sendoff's targets, one folder and one feature each.
//!
//! A folder has `address.rs` (the URL), `publisher.rs` (the [`sendoff_core::Publisher`]) and
//! `driver.rs` (its settings, and how to open it). Brokers that can be read from also have
//! `consume`. Retries, ordering and batching belong to the relay and the consumer, not here.
#![cfg_attr(
    not(all(feature = "kafka", feature = "nats", feature = "rabbitmq", feature = "redis")),
    allow(dead_code, reason = "each target uses only part of the shared modules")
)]

mod babelqueue;
mod broker_url;
mod driver;
mod endpoint;
#[cfg(feature = "file")]
pub mod file;
#[cfg(feature = "kafka")]
pub mod kafka;
mod lock;
mod naming;
#[cfg(feature = "nats")]
pub mod nats;
mod other_topics;
mod owner;
mod percent;
mod queue_name;
#[cfg(feature = "rabbitmq")]
pub mod rabbitmq;
mod raw;
mod recent_failure;
#[cfg(feature = "redis")]
pub mod redis;
#[cfg(any(feature = "rabbitmq", feature = "redis"))]
mod request;
mod roles;
#[cfg(feature = "sqs")]
pub mod sqs;
mod target;
#[cfg(any(
    feature = "kafka",
    feature = "nats",
    feature = "rabbitmq",
    feature = "redis",
    feature = "webhook"
))]
mod tls;
#[cfg(feature = "webhook")]
pub mod webhook;
mod wire;

use sendoff_core::backend::Registry;
use sendoff_core::register_driver;

pub use driver::{Subscriber, TargetDriver};
pub use target::{Target, TargetOptions};

/// The built-in target drivers. Add your own with [`Registry::register`].
///
/// A `NatsOptions`, `WebhookOptions` or `AmazonOptions` attached as an
/// [extension](sendoff_core::backend::Options::with_extension) replaces that driver's settings.
#[must_use]
pub fn target_drivers() -> Registry<dyn TargetDriver> {
    let mut all = Registry::<dyn TargetDriver>::new("reading a target");
    register_driver!(all, "nats", ["nats", "tls"], nats::NatsDriver);
    register_driver!(all, "kafka", ["kafka", "kafkas"], kafka::KafkaDriver);
    register_driver!(all, "webhook", ["https", "http"], webhook::WebhookDriver);
    register_driver!(all, "rabbitmq", ["amqp", "amqps"], rabbitmq::RabbitMqDriver);
    register_driver!(all, "sqs", ["sqs"], sqs::SqsDriver);
    register_driver!(all, "redis", ["redis", "rediss"], redis::RedisDriver);
    register_driver!(all, "file", ["file"], file::FileDriver);
    register_driver!(all, "file", ["stdout"], file::StdoutDriver);
    all
}
