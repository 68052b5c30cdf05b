//! Recently sent messages and their state.

use std::fmt;

use async_trait::async_trait;
use bytes::Bytes;

use super::MessageStatus;
use crate::error::Result;

/// The admin API behind `sendoff messages tail`. Its reads are bounded and never block a relay.
#[async_trait]
pub trait TailAdmin: fmt::Debug + Send + Sync + 'static {
    /// The last `rows_max` messages sent, in seq order. A published message has only its source, id
    /// and seq, unless it is retained.
    ///
    /// # Errors
    /// Database errors.
    async fn recent(&self, rows_max: u32) -> Result<Vec<MessageStatus>>;

    /// The first `bytes_max` bytes of the bodies of messages that are still in the outbox.
    ///
    /// # Errors
    /// Database errors.
    async fn bodies(&self, seqs: &[i64], bytes_max: u32) -> Result<Vec<(i64, Bytes)>>;
}
