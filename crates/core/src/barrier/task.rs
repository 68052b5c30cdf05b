//! Messages that a barrier sends: its continuation, and internal tasks that the relay runs.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::headers;
use super::json::Json;
use super::name::BarrierId;
use super::outcome::Outcome;
use super::status::Reason;
use crate::error::{Error, ErrorKind, Result};
use crate::message::{Headers, Limits, Message};
use crate::publisher::{PublishClass, PublishError};
use crate::text::{counted, plural};
use crate::time::Timestamp;

/// The message sent to the `continue_with` topic when a barrier ends.
///
/// Its body is a JSON object with `barrier`, `epoch`, `reason` and, if there is one, `tenant`. The
/// headers repeat the first three. It carries no outcomes: read those from the barrier, in pages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Continuation {
    /// The tenant, usually empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub tenant: String,
    /// The barrier's id.
    pub barrier: String,
    /// Its epoch. Defaults to 1 if the message has none.
    #[serde(default = "first_epoch")]
    pub epoch: u32,
    /// Why it ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<Reason>,
}

fn first_epoch() -> u32 {
    1
}

impl Continuation {
    /// The source of every message that a barrier sends.
    pub const SOURCE: &str = "sendoff.barrier";
    /// The header that names the barrier.
    pub const HEADER_BARRIER: &str = headers::BARRIER;
    /// The header that names the epoch.
    pub const HEADER_EPOCH: &str = headers::EPOCH;
    /// The header that names the reason.
    pub const HEADER_REASON: &str = headers::REASON;

    /// Returns the barrier's id.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] if the tenant or id is invalid.
    pub fn id(&self) -> Result<BarrierId> {
        BarrierId::of_tenant(self.tenant.as_str(), self.barrier.as_str())
    }

    /// Parses a message body.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] if it is not a continuation.
    pub fn parse(body: &[u8]) -> Result<Self> {
        serde_json::from_slice(body)
            .map_err(|error| Error::invalid("reading a continuation", error.to_string()))
    }

    /// Builds the message to `topic` for this incarnation of the barrier. Its key is the barrier's
    /// id, so the continuations of successive epochs arrive in order.
    ///
    /// # Errors
    /// As [`crate::message::MessageBuilder::build`]. It cannot fail if the plan was valid.
    pub fn message(&self, incarnation: &str, topic: &str, headers: Headers) -> Result<Message> {
        let reason = self.reason.map_or("", Reason::as_str);
        let id = self.id()?;
        Message::builder(Self::SOURCE, topic)
            .id(continuation_id(&id, incarnation, self.epoch, reason))
            .key(self.barrier.as_str())
            // The plan's headers may have used up the limit before Sendoff adds its own.
            .limits(Limits::UNBOUNDED)
            .headers(headers)
            .header("content-type", "application/json")
            .header(Self::HEADER_BARRIER, self.barrier.as_str())
            .header(Self::HEADER_EPOCH, self.epoch.to_string())
            .header(Self::HEADER_REASON, reason)
            .body(encode(self)?)
            .build()
    }
}

/// Returns the id of a barrier's message. It is deterministic, so repeats are deduplicated, and it
/// differs for a later barrier that reuses the id.
///
/// The format is `barrier-` and the first 32 hex digits of the SHA-256 of tenant, id, incarnation,
/// epoch and reason, each followed by a line feed (which no name can contain).
#[must_use]
pub fn continuation_id(id: &BarrierId, incarnation: &str, epoch: u32, reason: &str) -> String {
    let mut hash = Sha256::new();
    for part in [id.tenant(), id.id(), incarnation, &epoch.to_string(), reason] {
        hash.update(part.as_bytes());
        hash.update(b"\n");
    }
    format!("barrier-{}", hex::encode(&hash.finalize()[..16]))
}

fn encode(value: &impl Serialize) -> Result<Vec<u8>> {
    serde_json::to_vec(value).map_err(|error| {
        Error::new(ErrorKind::Unexpected, "encoding a barrier's message").caused_by(error)
    })
}

/// An internal task: a message to [`InternalTask::TOPIC`] that the relay runs instead of publishing.
///
/// The task is only a hint. Its runner reads the barrier and acts on its current state, so a
/// forged or repeated task changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InternalTask {
    /// The tenant, usually empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub tenant: String,
    /// The barrier's id.
    pub barrier: String,
    /// Its incarnation, so that a later barrier with the same id is unaffected.
    pub incarnation: String,
    /// Its epoch.
    pub epoch: u32,
    /// What to do.
    pub act: TaskKind,
}

/// The kind of internal task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TaskKind {
    /// If the deadline has passed, runs the probe, then closes the barrier with members missing.
    Deadline,
    /// Closes a barrier that ends on its first failure, after a member has failed.
    FirstFailure,
    /// Acknowledges an ended barrier to its parent.
    Ascend,
}

impl TaskKind {
    fn word(&self) -> &'static str {
        match self {
            Self::Deadline => "errand-deadline",
            Self::FirstFailure => "errand-first-failure",
            Self::Ascend => "errand-ascend",
        }
    }
}

impl InternalTask {
    /// The reserved topic for these tasks.
    pub const TOPIC: &str = "$sendoff.barrier";

    /// Returns the barrier's id.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] if the tenant or id is invalid.
    pub fn id(&self) -> Result<BarrierId> {
        BarrierId::of_tenant(self.tenant.as_str(), self.barrier.as_str())
    }

    /// Parses a message body.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] if it is not an internal task.
    pub fn parse(body: &[u8]) -> Result<Self> {
        serde_json::from_slice(body)
            .map_err(|error| Error::invalid("reading an internal task", error.to_string()))
    }

    /// Builds the message, due at `due_at` or immediately. Its id allows one send per epoch, except
    /// for first-failure tasks: several transactions may send one at once, so each gets a new id.
    ///
    /// # Errors
    /// As [`crate::message::MessageBuilder::build`]. It cannot fail if the plan was valid.
    pub fn message(&self, due_at: Option<Timestamp>) -> Result<Message> {
        let id = self.id()?;
        let mut builder = Message::builder(Continuation::SOURCE, Self::TOPIC)
            .reserved()
            .header("content-type", "application/json")
            .body(encode(self)?);
        if self.act != TaskKind::FirstFailure {
            builder =
                builder.id(continuation_id(&id, &self.incarnation, self.epoch, self.act.word()));
        }
        if let Some(due_at) = due_at {
            builder = builder.due_at(due_at);
        }
        builder.build()
    }

    /// Returns the result that makes the relay run the task again without counting an attempt.
    /// `why` continues a sentence about the task.
    #[must_use]
    pub fn postponed(&self, why: &str) -> PublishError {
        let class = PublishClass::Postponed { wait: Duration::from_millis(200) };
        PublishError::new(class, format!("the internal task of barrier {} {why}", self.barrier))
    }

    /// Returns the outcome that a barrier reports to its parent after ending for `reason`. Its
    /// result is an object with `reason`, `failed` and `missing`.
    #[must_use]
    pub fn outcome(reason: Reason, failed: u64, missing: u64) -> Outcome {
        let are = plural(missing, "is", "are");
        let counts = format!("{} failed, {missing} {are} missing", counted(failed, "member"));
        let outcome = match reason {
            Reason::All | Reason::Policy if failed == 0 && missing == 0 => Outcome::ok(),
            Reason::All | Reason::Policy => Outcome::ok().with_error(counts),
            Reason::Unmet | Reason::FirstFailure | Reason::Deadline | Reason::Cancelled => {
                Outcome::failed().with_error(format!("ended by {}; {counts}", reason.as_str()))
            }
        };
        let reason = reason.as_str();
        let result = format!(r#"{{"reason":"{reason}","failed":{failed},"missing":{missing}}}"#);
        match Json::parse(result) {
            Ok(result) => outcome.with_result(result),
            Err(_) => outcome,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{BarrierId, Continuation, InternalTask, Reason, TaskKind, continuation_id};

    #[test]
    fn an_id_says_which_barrier_incarnation_epoch_and_reason() {
        let id = |tenant: &str, name: &str, incarnation: &str, epoch, reason: &str| {
            let barrier = BarrierId::of_tenant(tenant, name).unwrap();
            continuation_id(&barrier, incarnation, epoch, reason)
        };
        let one = id("", "b", "i", 1, "all");
        assert_eq!(one, id("", "b", "i", 1, "all"));
        for other in [
            id("t", "b", "i", 1, "all"),
            id("", "c", "i", 1, "all"),
            id("", "b", "j", 1, "all"),
            id("", "b", "i", 2, "all"),
            id("", "b", "i", 1, "deadline"),
        ] {
            assert_ne!(one, other);
        }
    }

    #[test]
    fn a_continuation_reads_back_and_needs_no_more_than_the_barrier() {
        let continuation = Continuation {
            tenant: String::new(),
            barrier: "b".to_owned(),
            epoch: 2,
            reason: Some(Reason::Deadline),
        };
        let message = continuation.message("i", "done", crate::Headers::new()).unwrap();
        assert_eq!(Continuation::parse(message.body()).unwrap(), continuation);
        assert_eq!(message.headers().get(Continuation::HEADER_BARRIER), Some("b"));
        assert_eq!(Continuation::parse(br#"{"barrier":"b"}"#).unwrap().epoch, 1);
        assert!(Continuation::parse(b"nonsense").is_err());
    }

    #[test]
    fn an_internal_task_round_trips_through_a_message() {
        let task = InternalTask {
            tenant: String::new(),
            barrier: "b".to_owned(),
            incarnation: "i".to_owned(),
            epoch: 1,
            act: TaskKind::Deadline,
        };
        let message = task.message(None).unwrap();
        assert_eq!(InternalTask::parse(message.body()).unwrap(), task);
        assert_eq!(task.message(None).unwrap().id(), message.id());
        assert!(message.is_reserved());
    }
}
