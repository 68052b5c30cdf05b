//! A message's times and results, and lists of messages, as its application sees them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use async_trait::async_trait;
use bytes::Bytes;
use serde::Serialize;
use serde_json::value::RawValue;

use super::handling::HandlingState;
use crate::error::{Error, Result};
use crate::message::Limits;
use crate::time::Timestamp;

/// A message's state for one subscriber, with its names, times and result. Start from the default.
#[derive(Clone, Default, Serialize)]
#[non_exhaustive]
pub struct DeliveryDetails {
    /// The message's id.
    pub id: String,
    /// Its source.
    pub source: String,
    /// Its topic.
    pub topic: String,
    /// Its key.
    pub key: Option<String>,
    /// `None` until a relay has made the message's deliveries.
    pub subscriber: Option<String>,
    /// How far the subscriber has got.
    pub state: HandlingState,
    /// The attempts that have ended, including a successful one.
    pub attempts: u32,
    /// The latest error, unless the message was handled since.
    pub error: Option<String>,
    /// When the message was sent, or taken from a broker.
    pub sent_at: Timestamp,
    /// The due time of a message that was delayed.
    pub due_at: Option<Timestamp>,
    /// While it is retrying, the earliest time of the next attempt.
    pub retry_at: Option<Timestamp>,
    /// When a worker took the message for its latest attempt.
    pub started_at: Option<Timestamp>,
    /// When it ended or was quarantined.
    pub ended_at: Option<Timestamp>,
    /// When the application [aborted](crate::Outbox::abort) it. The state says whether that came in time.
    pub cancelled_at: Option<Timestamp>,
    /// The JSON that a successful handler has [set](crate::worker::Delivery::set_result).
    pub result: Option<Box<RawValue>>,
    /// The stored headers as JSON, if bodies were asked for and the message has not ended.
    #[serde(skip)]
    pub headers: Option<String>,
    /// The body, if bodies were asked for and the message has not ended.
    #[serde(skip)]
    pub body: Option<Bytes>,
}

impl fmt::Debug for DeliveryDetails {
    /// Omits the content and the result, which must not be logged.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DeliveryDetails")
            .field("id", &self.id)
            .field("subscriber", &self.subscriber)
            .field("state", &self.state)
            .field("attempts", &self.attempts)
            .finish_non_exhaustive()
    }
}

/// What is known of one message.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct HandlingDetails {
    /// The message as a whole: the subscriber that needs the most attention, or the message in the outbox.
    #[serde(flatten)]
    pub message: DeliveryDetails,
    /// Empty until a relay has made the deliveries. A subscriber leaves the list when its outcome expires.
    pub subscribers: Vec<DeliveryDetails>,
}

impl HandlingDetails {
    /// Takes rows in the order of their states.
    pub(crate) fn of(mut rows: Vec<DeliveryDetails>) -> Option<Self> {
        let message = rows.first()?.clone();
        rows.retain(|row| row.subscriber.is_some());

        Some(Self { message, subscribers: rows })
    }
}

/// Selects the messages to list or count. Start from the default, which selects all.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct HandlingFilter {
    /// Only this subscriber's, including the messages of its topics that are still in the outbox.
    pub subscriber: Option<String>,
    /// Only those with exactly this topic.
    pub topic: Option<String>,
    /// Only those with this key.
    pub key: Option<String>,
    /// A list has only those in this state.
    pub state: Option<HandlingState>,
    /// A list continues after the page that had this [`HandlingPage::next`].
    pub after: Option<String>,
    /// The size of a page, from 1 to [`Self::LIMIT_MAX`]. Default 50.
    pub limit: u32,
    /// Whether a list reads headers and bodies.
    pub with_bodies: bool,
}

impl Default for HandlingFilter {
    fn default() -> Self {
        Self {
            subscriber: None,
            topic: None,
            key: None,
            state: None,
            after: None,
            limit: 50,
            with_bodies: false,
        }
    }
}

impl HandlingFilter {
    /// The most messages on a page.
    pub const LIMIT_MAX: u32 = 1_000;
    /// How many rows a page or a count reads from each index.
    pub const SEARCHED_MAX: u32 = 10_000;
    /// A page ends with the message that brings its headers and bodies to this size.
    pub const BODY_BYTES_MAX: usize = 16 << 20;
    /// Where a list starts in each part. It is the largest number that a cursor can have.
    #[doc(hidden)]
    pub const FIRST_POSITION: i64 = 999_999_999_999_999_999;

    pub(crate) fn check(&self) -> Result<()> {
        let is_storable =
            |text: &String| text.len() <= Limits::KEY_BYTES_MAX && !text.contains('\0');
        let mut names = [&self.subscriber, &self.topic, &self.key].into_iter().flatten();

        let mistake = if !names.all(is_storable) {
            "the subscriber, topic and key must each have at most 1,024 bytes, and no NUL"
        } else if !(1..=Self::LIMIT_MAX).contains(&self.limit) {
            "the limit must be between 1 and 1,000"
        } else if self.state == Some(HandlingState::Unknown) {
            "no message is listed as unknown"
        } else if self.positions().is_none() {
            "`after` must be the `next` of an earlier page"
        } else {
            return Ok(());
        };
        Err(Error::invalid("listing messages", mistake))
    }

    /// The seqs below which the list continues in the outbox, the deliveries and the outcomes.
    pub(crate) fn positions(&self) -> Option<[i64; 3]> {
        let Some(after) = &self.after else { return Some([Self::FIRST_POSITION; 3]) };

        let parse = |text: &str| {
            text.parse().ok().filter(|seq: &i64| seq.to_string() == text && text.len() <= 18)
        };
        let positions: Option<Vec<_>> = after.split('-').map(parse).collect();
        positions?.try_into().ok()
    }
}

/// One page of messages: first those in the outbox, then the unfinished ones, and then the ended ones.
/// Each of the three parts is listed newest first. Start from the default.
#[derive(Debug, Clone, Default, Serialize)]
#[non_exhaustive]
pub struct HandlingPage {
    /// A message has an entry for each of its subscribers.
    pub messages: Vec<DeliveryDetails>,
    /// `None` on the last page. An earlier page is short or even empty if few of the rows that it read match.
    pub next: Option<String>,
}

/// How many messages are in each state. A message counts once for each subscriber. Start from the default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct HandlingCounts {
    /// Every state but [`HandlingState::Unknown`].
    pub counts: BTreeMap<HandlingState, u64>,
    /// The states whose count stopped early, and so is only a lower bound.
    pub capped: BTreeSet<HandlingState>,
}

/// Each call reads one snapshot, and can fail with a database error. A filter has been checked.
#[async_trait]
pub trait HandlingStore: Send + Sync {
    /// The newest record of a message for the outbox and for each subscriber, in the order of their states.
    async fn message_details(
        &self,
        source: &str,
        id: &str,
        with_bodies: bool,
    ) -> Result<Vec<DeliveryDetails>>;

    /// See [`crate::worker::list_messages`].
    async fn list_messages(&self, filter: &HandlingFilter) -> Result<HandlingPage>;

    /// See [`crate::worker::count_messages`].
    async fn count_messages(&self, filter: &HandlingFilter) -> Result<HandlingCounts>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_is_checked_on_both_sides_of_each_limit() {
        let is_valid = |change: &dyn Fn(&mut HandlingFilter)| {
            let mut filter = HandlingFilter::default();
            change(&mut filter);
            filter.check().is_ok()
        };

        for (limit, expected) in [(0, false), (1, true), (1_000, true), (1_001, false)] {
            assert_eq!(is_valid(&|filter| filter.limit = limit), expected, "{limit}");
        }
        for (key, expected) in [("k".repeat(1_024), true), ("k".repeat(1_025), false)] {
            assert_eq!(is_valid(&|filter| filter.key = Some(key.clone())), expected);
        }

        assert!(is_valid(&|filter| filter.after = Some("0-12-3".into())));
        for after in ["", "1-2", "1-2-3-4", "01-2-3", "+1-2-3", "1--2-3", "a-b-c"] {
            assert!(!is_valid(&|filter| filter.after = Some(after.into())), "{after}");
        }
    }
}
