//! Keeps a retry from repeating writes that a handler has committed early.
//!
//! MySQL and SQLite cannot refuse a commit. So while the handler runs, a marker replaces the
//! message's inbox record, and the transaction keeps its lock on the record. An early commit
//! stores the marker, and an attempt that finds it refuses the message.

use std::fmt::Display;

use sendoff_core::Message;
use sendoff_core::consumer::{DeliveryClaim, HandlerError, StepError};
use sendoff_core::inbox::{CONSUMER_BYTES_MAX, ConsumerName};

use crate::sql::delivery::{Statement, application};
use crate::sql::dialect::Dialect;

pub(crate) const DELETE_RECORD: &str =
    "DELETE FROM sendoff_inbox WHERE consumer = ? AND source = ? AND id = ?";

pub(crate) const RENAME: &str =
    "UPDATE sendoff_inbox SET consumer = ? WHERE consumer = ? AND source = ? AND id = ?";

/// Returns a row while the delivery with this seq has this claim.
pub(crate) const CHECK_CLAIM: &str =
    "SELECT 1 FROM sendoff_outbox_delivery WHERE seq = ? AND claim + 0 = ?";

pub(crate) const KEEP_RESULT: &str = "REPLACE INTO sendoff_barrier_result VALUES (?, ?, ?, ?)";

/// Parts of the errors with which each database rolls a transaction back by itself.
const MYSQL_ROLLBACKS: [&str; 3] = ["Deadlock found", "Record has changed", "Lock wait timeout"];
const SQLITE_ROLLBACKS: [&str; 3] = ["database or disk is full", "disk I/O error", "interrupted"];

/// The statement that keeps the result that the handler has set for its delivery, if any.
pub(crate) fn keep_delivery_result(
    dialect: Dialect,
    claim: Option<&DeliveryClaim>,
) -> Option<Statement> {
    let claim = claim?;
    Some(application::keep_result(dialect, claim.seq, claim.token, &claim.take_delivery_result()?))
}

pub(crate) struct Guard<'a> {
    marker: String,
    consumer: &'a ConsumerName,
    message: &'a Message,
}

impl<'a> Guard<'a> {
    pub(crate) fn new(consumer: &'a ConsumerName, message: &'a Message) -> Self {
        let mut marker = format!("_running.{consumer}");
        marker.truncate(marker.floor_char_boundary(CONSUMER_BYTES_MAX));
        Self { marker, consumer, message }
    }

    /// The marker's key, to insert before the handler.
    pub(crate) fn marker(&self) -> [&str; 3] {
        [&self.marker, self.message.source(), self.message.id()]
    }

    /// The parameters of [`DELETE_RECORD`] before the handler.
    pub(crate) fn record(&self) -> [&str; 3] {
        [self.consumer.as_str(), self.message.source(), self.message.id()]
    }

    /// The parameters of [`RENAME`] after the handler. It finds no row after a rollback.
    pub(crate) fn restore(&self) -> [&str; 4] {
        [self.consumer.as_str(), &self.marker, self.message.source(), self.message.id()]
    }

    /// The error of an attempt that finds the marker.
    pub(crate) fn committed_earlier(&self) -> StepError {
        StepError::Handler(HandlerError::permanent(format!(
            "an earlier attempt may have committed some of its writes; check them, and requeue the \
             message or delete its inbox row for the consumer {}",
            self.marker
        )))
    }

    /// The error of an attempt that [may have gone on](may_have_gone_on), and has lost the marker.
    pub(crate) fn wrote_alone(&self, failure: &impl Display) -> StepError {
        StepError::Handler(HandlerError::permanent(format!(
            "the handler ended its transaction, so its later writes may have committed; check them, \
             and requeue the message or delete its inbox row for the consumer {}; it failed with: \
             {failure}",
            self.marker
        )))
    }
}

/// Whether the handler may have written after a rollback, which it has not if it passes on the error that caused one.
///
/// If so, insert the marker again. That succeeds only after a rollback.
pub(crate) fn may_have_gone_on(dialect: Dialect, error: &HandlerError) -> bool {
    let rollbacks =
        if matches!(dialect, Dialect::MySql) { MYSQL_ROLLBACKS } else { SQLITE_ROLLBACKS };

    let text = error.to_string();
    !rollbacks.iter().any(|part| text.contains(part))
}

pub(crate) fn rolled_back() -> StepError {
    StepError::Handler(HandlerError::retry(
        "the transaction was rolled back inside the handler; let database errors propagate",
    ))
}

pub(crate) fn claim_lost() -> StepError {
    StepError::Handler(HandlerError::retry("the delivery was taken over or discarded"))
}
