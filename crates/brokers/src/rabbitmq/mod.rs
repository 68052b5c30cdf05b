//! RabbitMQ over AMQP 0-9-1: [`RabbitMqPublisher`] publishes to an exchange, and [`subscribe`]
//! consumes a queue.
//!
//! The URL is `amqp://USER:PASSWORD@HOST[,HOST]/VHOST?exchange=NAME&queue=NAME`, or `amqps://` for
//! TLS. `docs/relay/rabbitmq.md` lists all parameters.

mod address;
mod batch;
mod connection;
mod consume;
mod delivery;
mod doctor;
mod driver;
mod fingerprint;
mod frames;
mod management;
mod member;
mod owner;
mod publisher;
mod queues;
mod read;
mod rejection;
mod session;
mod stream;
mod takeover;
mod throttle;
mod topology;
mod transport;

pub use consume::subscribe;
pub(crate) use driver::RabbitMqDriver;
pub use publisher::RabbitMqPublisher;
pub use read::read_delivery;
