//! How a subscriber's reading from its broker is going, over all workers.

use serde::{Deserialize, Serialize};

use crate::text::counted;

/// How a subscriber's reading from its broker is going.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct IntakeStatus {
    /// The broker's address, without credentials.
    pub broker: String,
    /// The messages that wait at the broker, if that is known.
    pub lag: Option<u64>,
    /// The messages that were dropped because no subscriber of the queue takes their topic.
    pub ignored: u64,
    /// The topic of a message that a live worker has dropped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ignored_topic: Option<String>,
    /// The messages that were dropped because their source and id had been stored before.
    #[serde(skip)]
    pub duplicates: u64,
    /// The messages that the broker deleted before they were stored, since the live workers started.
    pub deleted: u64,
    /// Why some or all messages do not arrive.
    pub error: Option<String>,
    /// Reading has stopped at the limit of the subscriber's backlog.
    pub is_full: bool,
    /// The subscriber whose backlog has stopped a queue that the others would go on reading.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) full_subscriber: Option<String>,
    /// The other subscribers that read the same queue.
    #[serde(skip)]
    pub shared_with: Vec<String>,
    pub(crate) counts_deleted: bool,
    pub(crate) is_reader: bool,
    /// Each reader's lag covers only its own partitions.
    pub(crate) is_divided: bool,
    /// How many records in a row had other topics, if that is probably a mistake.
    #[serde(skip)]
    pub(crate) dropped_in_a_row: Option<u64>,
}

impl IntakeStatus {
    /// Returns [`Self::deleted`], unless it is 0 only because the broker does not reveal deletions.
    #[must_use]
    pub fn known_deleted(&self) -> Option<u64> {
        (self.counts_deleted || self.deleted > 0).then_some(self.deleted)
    }

    /// Continues a sentence that begins with the subscriber's name.
    pub(super) fn dropping_detail(&self) -> Option<String> {
        let count = counted(self.dropped_in_a_row?, "message");
        let example = self.ignored_topic.as_ref().map(|topic| format!(", such as {topic}"));

        Some(format!(
            "drops all that it reads: the last {count} had other topics{}",
            example.unwrap_or_default()
        ))
    }

    pub(super) fn dropping_advice(&self) -> Option<&'static str> {
        self.dropped_in_a_row.map(|_| {
            "correct its topics, or the queue's name; if another database reads this queue too, \
             give each its own queue or group"
        })
    }
}
