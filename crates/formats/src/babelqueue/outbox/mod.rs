//! A transactional outbox with the API and defaults of the BabelQueue SDKs.
//!
//! [`Outbox`] saves an encoded envelope in the caller's transaction, and [`OutboxRelay`] publishes
//! those bytes. Both use an [`OutboxStore`]: [`InMemoryOutboxStore`] for tests, or one of Sendoff's
//! stores on `babelqueue_outbox`. [`EnvelopeRows`] lets Sendoff's own relay publish that table.
//!
//! It is meant for ported code: it supports one relay and does not preserve order after a failure.
//! New code should use [`sendoff_core::Outbox`] with [`super::bindings::nats::message`].
//!
//! ```
//! use sendoff_formats::babelqueue::Envelope;
//! use sendoff_formats::babelqueue::outbox::{InMemoryOutboxStore, Outbox, OutboxRelay};
//! use sendoff_formats::babelqueue::transport::InMemoryTransport;
//! use sendoff_formats::json::Json;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let store = InMemoryOutboxStore::new();
//! let envelope = Envelope::make("urn:babel:orders:created", Json::Null, "orders", None)?;
//! Outbox::new(store.clone()).write(&envelope).await?;
//!
//! let transport = InMemoryTransport::new();
//! let mut relay = OutboxRelay::new(transport.clone(), store.clone());
//! assert_eq!(relay.drain(0).await?.published, 1);
//! assert_eq!(transport.bodies("orders"), [envelope.encode()]);
//! # Ok(()) }
//! ```

mod memory;
mod relay;
mod rows;
mod store;

pub use memory::InMemoryOutboxStore;
pub use relay::{
    DEFAULT_BACKOFF_CAP, DEFAULT_BACKOFF_STEP, DEFAULT_BATCH, DEFAULT_DRAIN_CEILING, OutboxRelay,
    OutboxRelayCounters, RelayOptions, Sleeper, TokioSleeper,
};
pub use rows::{EnvelopeRows, SOURCE};
pub use store::{Outbox, OutboxRecord, OutboxStore, OutboxTransport, TransportError};
