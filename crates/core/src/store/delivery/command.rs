//! The internal tasks that change a batch's barrier. They share the barrier's key, so a member's end
//! cannot overtake the barrier's creation, or the members that its handler added.

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::message::{Limits, Message};

/// What a [`BatchCommand`] does.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum BatchAction {
    /// Adds members, even to a sealed barrier.
    Add,
    /// Adds one member, and makes the barrier with that id a child.
    Nest,
    /// Resolves members whose messages have ended.
    #[default]
    Report,
    /// Cancels the barrier, and signals the running handlers. It has no members.
    /// On PostgreSQL, the barrier must be cancelled already.
    Abort,
}

impl BatchAction {
    /// The topic of its commands.
    #[must_use]
    pub fn topic(self) -> &'static str {
        match self {
            Self::Add => "$sendoff.barrier.add",
            Self::Nest => "$sendoff.barrier.nest",
            Self::Report => "$sendoff.barrier.report",
            Self::Abort => "$sendoff.barrier.abort",
        }
    }

    /// The action with this topic.
    #[must_use]
    pub fn of(topic: &str) -> Option<Self> {
        [Self::Add, Self::Nest, Self::Report, Self::Abort]
            .into_iter()
            .find(|one| one.topic() == topic)
    }
}

/// A change to a batch's barrier. Applying it again changes nothing.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct BatchCommand {
    /// The barrier's id.
    #[serde(skip)]
    pub batch: String,
    /// What to do.
    #[serde(skip)]
    pub action: BatchAction,
    /// In a report, why the members failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The members. They end the body, so that SQL can fill them in.
    pub members: Vec<String>,
}

impl BatchCommand {
    /// A command's key is this prefix and the barrier's id. With the bare id, commands would wait behind
    /// the application's own messages that use it as their key.
    pub const KEY_PREFIX: &str = "barrier:";
    /// Senders split longer lists, so that each command is applied quickly.
    pub const MEMBERS_MAX: usize = 1_000;

    /// Only a report can have an error.
    #[must_use]
    pub fn new(
        action: BatchAction,
        batch: &str,
        members: Vec<String>,
        error: Option<&str>,
    ) -> Self {
        // PostgreSQL's JSON has no NUL.
        let error = error.map(|error| error.replace('\0', "\u{fffd}"));
        Self { batch: batch.to_owned(), action, error, members }
    }

    /// Decodes a command.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`] if it is malformed.
    pub fn parse(action: BatchAction, key: Option<&str>, body: &[u8]) -> Result<Self> {
        let batch = key.and_then(|key| key.strip_prefix(Self::KEY_PREFIX));
        let body = if action == BatchAction::Abort { br#"{"members":[]}"# } else { body };
        let is_valid = |one: &Self| {
            one.members.iter().all(|name| is_name(name))
                && (action != BatchAction::Nest
                    || matches!(&one.members[..], [child] if Some(&**child) != batch))
        };
        match (batch.filter(|id| is_name(id)), serde_json::from_slice(body).ok().filter(is_valid)) {
            (Some(batch), Some(one)) => {
                Ok(Self::new(action, batch, one.members, one.error.as_deref()))
            }
            _ => Err(Error::invalid(
                "reading a batch's command",
                "it needs the key `barrier:ID`, and `members` with the ids of messages or of one other barrier",
            )),
        }
    }

    /// Encodes the body.
    #[must_use]
    pub fn body(&self) -> String {
        // Strings cannot fail.
        serde_json::to_string(self).unwrap_or_default()
    }

    /// Builds the message, with a new id.
    ///
    /// # Errors
    /// If the barrier's id is not valid in a key.
    pub fn message(&self) -> Result<Message> {
        Message::builder("sendoff.barrier", self.action.topic())
            .reserved()
            .key(format!("{}{}", Self::KEY_PREFIX, self.batch))
            .body(self.body())
            .limits(Limits::UNBOUNDED)
            .build()
    }
}

/// Whether it can be the id of a barrier or a message.
pub(super) fn is_name(name: &str) -> bool {
    (1..=Limits::NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control)
}
