//! Keeps a handler from committing its message's inbox record before its work is done.
//!
//! MySQL and SQLite cannot refuse a commit. So the record has another consumer's name while the
//! handler runs, and the transaction keeps its lock on the real one.

use sendoff_core::Message;
use sendoff_core::consumer::{DeliveryClaim, HandlerError, StepError};
use sendoff_core::inbox::ConsumerName;
use uuid::Uuid;

use crate::sql::delivery::{Dialect, Statement, application};

pub(crate) const RENAME: &str =
    "UPDATE sendoff_inbox SET consumer = ? WHERE consumer = ? AND source = ? AND id = ?";

/// Returns a row while the delivery with this seq has this claim.
pub(crate) const CHECK_CLAIM: &str =
    "SELECT 1 FROM sendoff_outbox_delivery WHERE seq = ? AND claim + 0 = ?";

pub(crate) const KEEP_RESULT: &str = "REPLACE INTO sendoff_barrier_result VALUES (?, ?, ?, ?)";

/// The statement that keeps the result that the handler has set for its delivery, if any.
pub(crate) fn keep_delivery_result(
    dialect: Dialect,
    claim: Option<&DeliveryClaim>,
) -> Option<Statement> {
    let claim = claim?;
    Some(application::keep_result(dialect, claim.seq, claim.token, &claim.take_delivery_result()?))
}

pub(crate) struct Guard<'a> {
    running: String,
    consumer: &'a ConsumerName,
    message: &'a Message,
}

impl<'a> Guard<'a> {
    pub(crate) fn new(consumer: &'a ConsumerName, message: &'a Message) -> Self {
        Self { running: format!("_running.{}", Uuid::now_v7().simple()), consumer, message }
    }

    /// The parameters of [`RENAME`] before the handler.
    pub(crate) fn hide(&self) -> [&str; 4] {
        [&self.running, self.consumer.as_str(), self.message.source(), self.message.id()]
    }

    /// The parameters of [`RENAME`] after the handler. It finds no row after a rollback.
    pub(crate) fn restore(&self) -> [&str; 4] {
        [self.consumer.as_str(), &self.running, self.message.source(), self.message.id()]
    }
}

pub(crate) fn rolled_back() -> StepError {
    StepError::Handler(HandlerError::retry(
        "the transaction was rolled back inside the handler; let database errors propagate",
    ))
}

pub(crate) fn claim_lost() -> StepError {
    StepError::Handler(HandlerError::retry("the delivery was taken over or discarded"))
}
