//! What the outbox needs of a database and of a broker, and the writer.

use std::future::Future;

use bytes::Bytes;

use crate::babelqueue::whitespace::is_blank;
use crate::babelqueue::{DEFAULT_QUEUE, Envelope};

pub use sendoff_core::store::{EnvelopeRecord as OutboxRecord, EnvelopeStore as OutboxStore};

/// Why a broker did not take or give something. Its text is stored and shown: no payload, no secret.
pub type TransportError = Box<dyn std::error::Error + Send + Sync>;

/// What the relay needs of a broker.
pub trait OutboxTransport: Send {
    /// Publishes a body to a queue and returns once the broker has it.
    fn publish(
        &mut self,
        queue: &str,
        body: &Bytes,
    ) -> impl Future<Output = Result<(), TransportError>> + Send;
}

impl<T: OutboxTransport> OutboxTransport for &mut T {
    async fn publish(&mut self, queue: &str, body: &Bytes) -> Result<(), TransportError> {
        (**self).publish(queue, body).await
    }
}

/// Writes envelopes into an outbox.
#[derive(Debug)]
pub struct Outbox<S>(S);

impl<S: OutboxStore> Outbox<S> {
    /// An outbox on a store.
    pub fn new(store: S) -> Self {
        Self(store)
    }

    /// Saves an envelope, encoded once, for its queue ([`DEFAULT_QUEUE`] where that is blank), and gives
    /// the row's id. It begins and commits nothing: the row is there when the caller's transaction
    /// commits.
    ///
    /// # Errors
    /// The store's own.
    pub async fn write(&mut self, envelope: &Envelope) -> Result<String, S::Error> {
        let queue = if is_blank(envelope.queue()) { DEFAULT_QUEUE } else { envelope.queue() };
        self.0.save(&envelope.encode(), queue).await
    }
}
