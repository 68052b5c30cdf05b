//! An application's requests to abort a message.
//!
//! A request names one stored message by its source, its id and its [time](super::DeliveryRow::sent_at), so a later
//! message with the same id is not affected. It is *pending* until that message has no delivery left.

use async_trait::async_trait;

use super::row::{DeliveryRow, MessageNames};
use crate::error::Result;
use crate::time::Timestamp;

/// A pending request. Start from the default.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Abort {
    /// The message's names. The topic and key are known only if it `is_deleted`.
    pub names: MessageNames,
    /// The message's time. For a deleted one, that is when it was sent, and not its due time.
    pub sent_at: Timestamp,
    /// The message was still delayed, so the request has deleted it from the outbox.
    pub is_deleted: bool,
    /// The message has no delivery, and will get none.
    pub is_over: bool,
}

/// Each call can fail with a database error, and is safe to repeat.
#[async_trait]
pub trait AbortStore: Send + Sync {
    /// The pending requests whose ids sort after this one, in that order.
    async fn pending_aborts(&self, after_id: &str, rows_max: u32) -> Result<Vec<Abort>>;

    /// The aborted deliveries of these ids that no worker has claimed, each with [`DeliveryRow::is_applied`].
    async fn aborted_deliveries(&self, ids: &[&str]) -> Result<Vec<DeliveryRow>>;

    /// Ends pending requests. For each, it records the message as skipped by the subscribers given.
    async fn settle_aborts(&self, aborts: &[(&Abort, Vec<&str>)]) -> Result<()>;
}
