//! Integration tests, in one binary to keep link time down.

mod file;
mod kafka;
mod nats;
mod rabbitmq;
mod redis;
mod sqs;
mod webhook;
