//! Redis Streams, on Redis 7 or later and Valkey: `redis://[user:password@]host[:6379][/DB]`, or
//! `rediss://` for TLS.
//!
//! [`RedisPublisher`] appends each message to the stream named as its topic, with the body in the
//! field `body`. [`RedisSubscription`] feeds a [`sendoff_core::Consumer`] from a consumer group.
//! Both are configured by URL parameters, which the manual's Redis page lists.

mod address;
mod connection;
mod connector;
mod consume;
mod doctor;
mod driver;
mod entry;
mod job;
mod publisher;
mod reply;
mod settings;
mod writer;

pub use consume::RedisSubscription;
pub(crate) use driver::RedisDriver;
pub use publisher::RedisPublisher;
