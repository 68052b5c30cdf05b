//! Integration tests, in one binary to keep link time down.

mod file;
mod kafka;
mod nats;
mod redis;
mod sqs;
mod webhook;
