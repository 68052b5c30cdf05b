//! The driver-independent core of Sendoff: transactional outbox, relay, inbox and barriers.
//!
//! A message is written in your database transaction. If it commits, a relay delivers the message
//! at least once. If it rolls back, the message is never published.
//!
//! | To | Use |
//! | --- | --- |
//! | send a [`Message`] | [`Outbox`] |
//! | publish committed messages | [`Relay`] |
//! | run your own handlers on them | [`Worker`] |
//! | run a handler at set times | [`schedule`] |
//! | apply a received message once | [`Inbox`], [`Consumer`] |
//! | continue after a set of tasks has finished | [`barrier::Barriers`] |
//! | commit a handler's reads and writes atomically | [`step`] |
//! | add a target or a database | [`Publisher`], [`store::OutboxStore`] |
//! | choose stores and targets by URL | [`backend`] |
//! | test without servers | [`memory`] |
//!
//! Applications normally depend on the `sendoff` crate, which re-exports this one together with the
//! database drivers and broker clients.

pub mod backend;
mod backoff;
pub mod barrier;
pub mod consumer;
pub mod error;
pub mod inbox;
pub mod lane;
pub mod memory;
pub mod message;
pub mod outbox;
#[doc(hidden)]
pub mod platform;
pub mod publisher;
pub mod relay;
pub mod schedule;
pub mod step;
pub mod store;
#[doc(hidden)]
pub mod text;
pub mod time;
pub mod worker;

pub use consumer::Consumer;
pub use error::{Error, ErrorKind, Result};
pub use inbox::Inbox;
pub use message::{Headers, Limits, Message};
pub use outbox::{Outbox, Wake};
pub use publisher::{PublishError, Publisher};
pub use relay::Relay;
pub use worker::Worker;
