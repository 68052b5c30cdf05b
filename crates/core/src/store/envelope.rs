//! The interface to a BabelQueue-compatible outbox, which stores encoded envelopes for queues.
//!
//! `sendoff-formats` re-exports it under BabelQueue's names (`OutboxStore`, `OutboxRecord`) and
//! builds a writer and a relay on it. Stores implement it on BabelQueue's documented table. It is
//! defined here so that neither crate depends on the other.

use std::future::Future;

use bytes::Bytes;

/// An unpublished row.
#[derive(Debug, Clone, PartialEq, Eq)]
#[doc(alias = "OutboxRecord")]
pub struct EnvelopeRecord {
    /// The row's primary key, not the id in the envelope.
    pub id: String,
    /// The encoded envelope, as it was saved.
    pub body: Bytes,
    /// The destination queue.
    pub queue: String,
    /// Failed attempts so far.
    pub attempts: u32,
}

/// The database operations of an envelope outbox.
///
/// To write in the caller's transaction, create a store for that transaction. The trait is also
/// implemented for `&mut S`.
#[doc(alias = "OutboxStore")]
pub trait EnvelopeStore: Send {
    /// The database's own error.
    type Error: std::error::Error + Send + Sync + 'static;

    /// Inserts an encoded envelope unchanged in the caller's open transaction, and returns the new
    /// row's id. It neither begins nor commits a transaction.
    fn save(
        &mut self,
        encoded: &[u8],
        queue: &str,
    ) -> impl Future<Output = Result<String, Self::Error>> + Send;

    /// Returns up to `limit` unpublished rows, oldest first; none if `limit` is 0. A store should
    /// lock them, so that two relays do not publish the same row.
    #[doc(alias = "fetchUnpublished")]
    fn fetch_unpublished(
        &mut self,
        limit: usize,
    ) -> impl Future<Output = Result<Vec<EnvelopeRecord>, Self::Error>> + Send;

    /// Marks rows as published, so that they are never fetched again. An empty list is a no-op.
    #[doc(alias = "markPublished")]
    fn mark_published(
        &mut self,
        ids: &[String],
    ) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Increments the row's attempts and records the error. The row stays pending.
    #[doc(alias = "markFailed")]
    fn mark_failed(
        &mut self,
        id: &str,
        error: &str,
    ) -> impl Future<Output = Result<(), Self::Error>> + Send;
}

impl<S: EnvelopeStore> EnvelopeStore for &mut S {
    type Error = S::Error;

    async fn save(&mut self, encoded: &[u8], queue: &str) -> Result<String, S::Error> {
        (**self).save(encoded, queue).await
    }

    async fn fetch_unpublished(&mut self, limit: usize) -> Result<Vec<EnvelopeRecord>, S::Error> {
        (**self).fetch_unpublished(limit).await
    }

    async fn mark_published(&mut self, ids: &[String]) -> Result<(), S::Error> {
        (**self).mark_published(ids).await
    }

    async fn mark_failed(&mut self, id: &str, error: &str) -> Result<(), S::Error> {
        (**self).mark_failed(id, error).await
    }
}
