//! One run of a schedule, and the message that carries it.

use std::time::Duration;

use serde::Deserialize;

use crate::error::{Error, Result};
use crate::message::{Headers, Message, StoredMessage};
use crate::time::Timestamp;

/// The period that one run of a schedule stands for. Consecutive ticks leave no gap, and do not overlap.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Tick {
    /// The scheduled time.
    pub at: Timestamp,
    /// The time of the previous tick that was not replaced. For a new schedule, it is the last matching time
    /// before the schedule was registered.
    pub since: Timestamp,
}

impl Tick {
    /// The topic of ticks.
    pub const TOPIC: &str = "$sendoff.tick";
    /// The source of ticks.
    pub const SOURCE: &str = "sendoff.schedule";
    /// Every client's time type has milliseconds.
    pub(crate) const PRECISION: Duration = Duration::from_millis(1);

    /// A tick with these times, cut to milliseconds.
    #[must_use]
    pub fn new(at: Timestamp, since: Timestamp) -> Self {
        let [at, since] = [at, since]
            .map(|time| Timestamp::from_millisecond(time.as_millisecond()).unwrap_or(time));
        Self { at, since }
    }

    /// Reads the tick from the message that a schedule's handler gets.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`] for any other message.
    pub fn of(message: &Message) -> Result<Self> {
        let tick =
            serde_json::from_slice(message.body()).ok().filter(|_| message.topic() == Self::TOPIC);
        tick.ok_or_else(|| Error::invalid("reading a tick", "the message is not a tick"))
    }

    /// The id of its message in the schedule with this name.
    #[must_use]
    pub fn id(&self, name: &str) -> String {
        format!("{name}@{:.3}", self.at)
    }

    pub(crate) fn message(&self, name: &str) -> Result<Message> {
        self.with_id(name, &self.id(name))
    }

    /// A message with a unique id, so that a test can run the same tick twice.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`] for an invalid name.
    #[doc(hidden)]
    pub fn test_message(&self, name: &str) -> Result<Message> {
        self.with_id(name, &format!("{}/{}", self.id(name), uuid::Uuid::now_v7()))
    }

    fn with_id(&self, name: &str, id: &str) -> Result<Message> {
        let body = format!(r#"{{"at":"{:.3}","since":"{:.3}"}}"#, self.at, self.since).into();
        Message::restore(StoredMessage {
            id,
            source: Self::SOURCE,
            topic: Self::TOPIC,
            key: Some(name),
            headers: Headers::new(),
            body,
            due_at: None,
        })
    }
}
