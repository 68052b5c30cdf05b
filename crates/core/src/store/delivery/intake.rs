//! Deliveries of messages that come from a broker, and so have no row in the outbox.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;

use super::activity::Attempts;
use super::line::Line;
use crate::error::Result;
use crate::message::{Message, TopicPattern};

/// Precedes the registered patterns of a subscriber with a broker. Relays ignore
/// reserved topics, so they give that subscriber no local message.
const PATTERN_PREFIX: &str = "$sendoff.from.";

pub(crate) fn to_broker_pattern(pattern: &TopicPattern) -> Result<TopicPattern> {
    format!("{PATTERN_PREFIX}{pattern}").parse()
}

/// Undoes [`to_broker_pattern`]. `None` for any other pattern.
pub(crate) fn from_broker_pattern(pattern: &TopicPattern) -> Option<TopicPattern> {
    TopicPattern::lenient(pattern.as_str().strip_prefix(PATTERN_PREFIX)?).ok()
}

/// A message from a broker.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Incoming {
    /// Its content.
    pub message: Arc<Message>,
    /// Its line, if it has a key.
    pub line: Option<i64>,
}

impl Incoming {
    /// A message for this subscriber.
    #[must_use]
    pub fn new(subscriber: &str, message: Arc<Message>) -> Self {
        Self { line: message.key().map(|key| Line::of(subscriber, key).0), message }
    }

    /// The consumer under which the inbox has a *receipt* for each message that was stored for a subscriber.
    /// The subscriber's own rows would miss calls without a transaction, superseded updates and discards.
    #[must_use]
    pub fn receipts_of(subscriber: &str) -> String {
        format!("$sendoff.received.{subscriber}")
    }
}

/// Stores what a worker reads from a broker.
#[async_trait]
pub trait IntakeStore: Send + Sync {
    /// Appends a delivery and a [receipt](Incoming::receipts_of) for each message that has no receipt,
    /// durably and in order. The messages must differ in source or id.
    ///
    /// Returns the indexes of the messages that had a receipt, in ascending order.
    ///
    /// # Errors
    /// Database errors. The first messages may have been stored.
    async fn take_in(&self, subscriber: &str, messages: &[Incoming]) -> Result<Vec<usize>>;

    /// Returns how many of the first messages [`Self::take_in`] stores in one transaction.
    fn first_write(&self, messages: &[Incoming]) -> usize {
        messages.len()
    }

    /// Adds to the statistics of these names, as a worker's report does.
    ///
    /// # Errors
    /// Database errors.
    async fn add_counts(&self, counts: &BTreeMap<String, Attempts>) -> Result<()>;

    /// Returns the number and total size of the subscriber's deliveries that are not quarantined.
    /// It may stop counting at `rows_max`.
    ///
    /// # Errors
    /// Database errors.
    async fn pending(&self, subscriber: &str, rows_max: u64) -> Result<(u64, u64)>;
}
