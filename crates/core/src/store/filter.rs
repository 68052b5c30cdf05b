//! Selects, pages and counts messages. Every scan is bounded, and its result says if it stopped early.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Serialize;

use super::browse::{ListedMessage, MessageStatus, Place};
use super::retention::{RetainedCursor, RetainedMessage, RetentionAdmin};
use crate::error::{Error, Result};
use crate::message::{TopicPattern, split_subscriber};

/// The most rows that a scan holds in memory at once.
pub(crate) const SCAN_STEP: u32 = 1_000;

/// Selects a page for [`super::OutboxAdmin::browse`]. Start from the default.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MessageFilter {
    /// Only messages in this state.
    pub state: Option<Place>,
    /// Scan only the quarantine.
    pub quarantined: bool,
    /// Only messages quarantined for this reason.
    pub reason: Option<String>,
    /// Only messages from this source.
    pub source: Option<String>,
    /// Only this subscriber's deliveries.
    pub subscriber: Option<String>,
    /// If `true`, only the deliveries that a live worker has claimed. If `false`, everything else.
    pub running: Option<bool>,
    /// Only messages with this key.
    pub key: Option<String>,
    /// Only messages with this exact topic.
    pub topic: Option<String>,
    /// Only messages whose topic matches this pattern.
    pub topics: Option<TopicPattern>,
    /// Only messages whose last error contains this text, in any case.
    pub error: Option<String>,
    /// Only these messages, unless the list is empty.
    pub seqs: Vec<i64>,
    /// Start after this seq. To page through a state, use [`Self::continue_after`].
    pub after: i64,
    /// The page size; at least 1.
    pub rows_max: u32,
    /// The most rows to scan; at least 1. An index on key or topic would slow down every send.
    pub scan_max: u32,
    /// The cursor, except for its seq.
    position: MessageCursor,
}

impl Default for MessageFilter {
    fn default() -> Self {
        Self {
            state: None,
            quarantined: false,
            reason: None,
            source: None,
            subscriber: None,
            running: None,
            key: None,
            topic: None,
            topics: None,
            error: None,
            seqs: Vec::new(),
            after: 0,
            rows_max: 50,
            scan_max: 2_000,
            position: MessageCursor::default(),
        }
    }
}

impl MessageFilter {
    /// Moves to the page after [`MessagePage::next`].
    pub fn continue_after(&mut self, cursor: MessageCursor) {
        self.after = cursor.seq;
        self.position = cursor;
    }

    /// Where the page starts.
    #[must_use]
    pub fn cursor(&self) -> MessageCursor {
        MessageCursor { seq: self.after, ..self.position.clone() }
    }

    /// The only state that can match, if there is one.
    #[must_use]
    pub fn only_state(&self) -> Option<Place> {
        let is_quarantine = self.quarantined || self.reason.is_some();
        self.state.or(is_quarantine.then_some(Place::Quarantined))
    }

    /// This filter for each state that it allows.
    #[must_use]
    pub fn by_state(&self) -> Vec<(Place, Self)> {
        let states = Place::UNPUBLISHED.into_iter();
        let states = states.filter(|state| self.only_state().is_none_or(|only| only == *state));
        states.map(|state| (state, Self { state: Some(state), ..self.clone() })).collect()
    }

    /// Whether a message meets every condition.
    #[must_use]
    pub fn matches(&self, message: &ListedMessage) -> bool {
        let status = &message.status;
        let has_error = |wanted: &String| {
            let error = status.last_error.as_ref();
            error.is_some_and(|error| error.to_lowercase().contains(&wanted.to_lowercase()))
        };
        let is_running = || status.owner.is_some() && split_subscriber(&status.source).is_some();
        self.state.is_none_or(|state| state == status.place)
            && self.running.is_none_or(|running| running == is_running())
            && (!self.quarantined || status.place == Place::Quarantined)
            && (self.reason.is_none() || self.reason == message.reason)
            && self.source.as_ref().is_none_or(|source| *source == status.source)
            && self.subscriber.as_ref().is_none_or(|name| {
                split_subscriber(&status.source).is_some_and(|(own, _)| own == name)
            })
            && (self.key.is_none() || self.key == status.key)
            && self.topic.as_ref().is_none_or(|topic| *topic == status.topic)
            && self.topics.as_ref().is_none_or(|pattern| pattern.matches(&status.topic))
            && self.error.as_ref().is_none_or(has_error)
            && (self.seqs.is_empty() || status.seq.is_some_and(|seq| self.seqs.contains(&seq)))
    }

    /// Builds the page from messages in seq order, each with its position in the scan, from 1. A
    /// store may omit messages that do not match, except the one at position `scan_max`.
    #[must_use]
    pub fn page(&self, scanned: impl IntoIterator<Item = (u64, ListedMessage)>) -> MessagePage {
        let mut messages = Vec::new();
        for (position, message) in scanned {
            let next = message.status.seq.map(MessageCursor::from);
            if self.matches(&message) {
                messages.push(message);
            }
            let is_full = messages.len() >= self.rows_max as usize;
            if is_full || position >= self.scan_max.into() {
                return MessagePage::new(messages, next, !is_full);
            }
        }
        MessagePage::new(messages, None, false)
    }
}

/// A position in a listing. Only the store that returned it gives the fields a meaning.
///
/// Its text is safe in a URL, and is a plain seq if the listing is in seq order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MessageCursor {
    /// The index being read; 0 for seq order.
    pub index: u8,
    /// The index's numeric column, such as a time.
    pub number: i64,
    /// The index's text column, such as a key.
    pub name: Vec<u8>,
    /// The seq.
    pub seq: i64,
}

impl MessageCursor {
    /// Creates a position in an index.
    #[must_use]
    pub fn new(index: u8, number: i64, name: Vec<u8>, seq: i64) -> Self {
        Self { index, number, name, seq }
    }

    /// The seq, if the listing is in seq order.
    #[must_use]
    pub fn as_seq(&self) -> Option<i64> {
        (self.index == 0).then_some(self.seq)
    }
}

impl From<i64> for MessageCursor {
    fn from(seq: i64) -> Self {
        Self { seq, ..Self::default() }
    }
}

impl fmt::Display for MessageCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { index, number, name, seq } = self;
        match index {
            0 => write!(f, "{seq}"),
            _ => write!(f, "{index}.{number}.{}.{seq}", URL_SAFE_NO_PAD.encode(name)),
        }
    }
}

impl FromStr for MessageCursor {
    type Err = Error;

    /// # Errors
    /// [`crate::ErrorKind::Invalid`] if the text is not a cursor.
    fn from_str(text: &str) -> Result<Self> {
        let read = || match text.splitn(4, '.').collect::<Vec<_>>()[..] {
            [seq] => seq.parse::<i64>().ok().map(Self::from),
            [index, number, name, seq] => Some(Self {
                index: index.parse().ok().filter(|index| *index != 0)?,
                number: number.parse().ok()?,
                name: URL_SAFE_NO_PAD.decode(name).ok()?,
                seq: seq.parse().ok()?,
            }),
            _ => None,
        };
        read().ok_or_else(|| {
            Error::invalid("parsing a cursor", "it is malformed")
                .advice("pass the cursor that the previous page returned")
        })
    }
}

impl Serialize for MessageCursor {
    fn serialize<S: serde::Serializer>(&self, to: S) -> std::result::Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

/// A page of messages. They are oldest first, unless a state other than quarantined is selected:
/// the store may then list them by due time or by key.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct MessagePage {
    /// The matches. A page can be short or empty and still have a successor.
    pub messages: Vec<ListedMessage>,
    /// The seq of [`Self::next`], if the listing is in seq order.
    pub next_after: Option<i64>,
    /// Where to continue; `None` at the end.
    pub next: Option<MessageCursor>,
    /// The scan reached [`MessageFilter::scan_max`] before the page was full.
    pub capped: bool,
}

impl MessagePage {
    /// Creates a page.
    #[must_use]
    pub fn new(messages: Vec<ListedMessage>, next: Option<MessageCursor>, capped: bool) -> Self {
        Self { messages, next_after: next.as_ref().and_then(MessageCursor::as_seq), next, capped }
    }
}

/// The result of [`super::OutboxAdmin::count_messages`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct MessageCounts {
    /// The counts that are not zero, by topic and then by state.
    pub groups: Vec<TopicCount>,
    /// The states whose scan stopped at its bound. Their counts are lower bounds.
    pub capped: Vec<Place>,
}

/// The number of messages with one topic and state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct TopicCount {
    /// The topic.
    pub topic: String,
    /// The state.
    pub state: Place,
    /// The number of messages.
    pub messages: u64,
    /// How many of these messages are running deliveries.
    #[serde(skip)]
    pub running: u64,
}

impl MessageCounts {
    /// Adds the counts by topic of one state.
    pub fn add(&mut self, state: Place, topics: BTreeMap<String, u64>, capped: bool) {
        let groups = topics.into_iter();
        self.groups.extend(groups.map(|(topic, messages)| TopicCount {
            topic,
            state,
            messages,
            running: 0,
        }));
        self.groups.sort_by(|a, b| a.topic.cmp(&b.topic));
        self.capped.extend(capped.then_some(state));
    }

    /// The messages in one state.
    #[must_use]
    pub fn of(&self, state: Place) -> u64 {
        self.groups.iter().filter(|group| group.state == state).map(|group| group.messages).sum()
    }

    /// The messages in all states.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.groups.iter().map(|group| group.messages).sum()
    }
}

/// A page of retained messages, newest first.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct RetainedPage {
    /// The matches. A page can be short or empty and still have a successor.
    pub messages: Vec<RetainedMessage>,
    /// Where to continue; `None` at the end.
    pub next: Option<RetainedCursor>,
    /// The scan reached [`MessageFilter::scan_max`] before the page was full.
    pub capped: bool,
}

impl RetainedPage {
    /// Reads the matches that were published before a mark. Their state is [`Place::Gone`].
    ///
    /// # Errors
    /// Those of [`RetentionAdmin::newest_kept`].
    pub async fn read(
        admin: &dyn RetentionAdmin,
        filter: &MessageFilter,
        before: Option<RetainedCursor>,
    ) -> Result<Self> {
        let mut page = Self { next: before, ..Self::default() };
        let (mut left, mut step) = (filter.scan_max, filter.rows_max.clamp(1, SCAN_STEP));
        while left > 0 {
            let limit = step.min(left);
            let scanned = admin.newest_kept(page.next, limit).await?;
            let is_last = scanned.len() < limit as usize;
            for retained in scanned {
                page.next = Some(retained.mark);
                if filter.matches(&published(&retained)) {
                    page.messages.push(retained);
                }
                if page.messages.len() >= filter.rows_max as usize {
                    return Ok(page);
                }
            }
            if is_last {
                return Ok(Self { next: None, ..page });
            }
            (left, step) = (left - limit, SCAN_STEP);
        }
        Ok(Self { capped: true, ..page })
    }
}

fn published(retained: &RetainedMessage) -> ListedMessage {
    let status = MessageStatus {
        topic: retained.topic.clone(),
        key: retained.key.clone(),
        ..MessageStatus::new(retained.id.clone(), retained.source.clone(), Place::Gone)
    };
    ListedMessage::new(status, None, 0)
}

#[cfg(test)]
mod tests {
    use super::MessageCursor;

    #[test]
    fn a_cursor_survives_a_url_and_other_text_is_refused() {
        assert_eq!(MessageCursor::from(42).to_string(), "42");
        for cursor in [42.into(), MessageCursor::new(3, i64::MIN, b"a.b&\xff".to_vec(), 7)] {
            let text = cursor.to_string();
            assert!(text.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c)), "{text}");
            assert_eq!(text.parse::<MessageCursor>().unwrap(), cursor);
        }
        for text in ["", "x", "1.2", "0.1..1", "256.1..1", "1.1.!.1", "1.1..1.1"] {
            assert!(text.parse::<MessageCursor>().is_err(), "{text}");
        }
    }
}
