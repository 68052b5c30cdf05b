//! The recent failed attempts that a store keeps with a message.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::publisher::PublishError;
use crate::publisher::failure::clean_error;
use crate::time::Timestamp;

/// An entry in a message's history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct FailedAttempt {
    /// When it was recorded, by the database's clock.
    pub at: Timestamp,
    /// The error.
    pub error: String,
    /// Set if a handler could not decode the body.
    #[serde(skip)]
    pub(crate) undecodable: Option<Box<Undecodable>>,
    /// The handler asked for the retry, so the wait that follows is not lag.
    #[serde(skip)]
    pub(crate) is_requested: bool,
    /// The last allowed attempt timed out, and its handler did not return.
    #[serde(skip)]
    pub(crate) is_last_timeout: bool,
}

/// What workers need to know to try a body again after a deploy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Undecodable {
    /// The worker that could not decode the body. `None` once another worker has requeued the delivery.
    pub(crate) worker: Option<String>,
    /// How often workers have requeued the delivery.
    pub(crate) requeues: u32,
}

impl FailedAttempt {
    /// How many a store keeps for each message.
    pub const KEPT_MAX: usize = 5;

    /// Creates an entry.
    #[must_use]
    pub fn new(at: Timestamp, error: impl Into<String>) -> Self {
        Self {
            at,
            error: error.into(),
            undecodable: None,
            is_requested: false,
            is_last_timeout: false,
        }
    }

    /// Reads the stored form, skipping invalid entries. It is a JSON array, newest first, of
    /// objects with `at` in microseconds since 1970 and `error`.
    #[must_use]
    pub fn parse_list(json: &str) -> Vec<Self> {
        let entries: Vec<Value> = serde_json::from_str(json).unwrap_or_default();
        let parse = |entry: &Value| {
            let at = Timestamp::from_microsecond(entry["at"].as_i64()?).ok()?;
            let undecodable = Deserialize::deserialize(&entry["undecodable"]).ok().flatten();
            let is_requested = entry["asked"] == true;
            let is_last_timeout = entry["last_timeout"] == true;
            Some(Self {
                undecodable,
                is_requested,
                is_last_timeout,
                ..Self::new(at, entry["error"].as_str()?)
            })
        };
        entries.iter().filter_map(parse).take(Self::KEPT_MAX).collect()
    }

    /// Returns the stored form of this entry followed by the newest `earlier` ones.
    #[must_use]
    pub fn prepend_to(&self, earlier: &[Self]) -> String {
        let kept = std::iter::once(self).chain(earlier).take(Self::KEPT_MAX);
        let entry = |one: &Self| {
            let mut entry = json!({ "at": one.at.as_microsecond(), "error": one.error });
            if one.is_requested {
                entry["asked"] = json!(true);
            }
            if one.is_last_timeout {
                entry["last_timeout"] = json!(true);
            }
            if let Some(undecodable) = &one.undecodable {
                entry["undecodable"] = json!(undecodable);
            }
            entry
        };
        Value::Array(kept.map(entry).collect()).to_string()
    }
}

/// A failed publish, for [`super::OutboxStore::record_failures`].
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PublishFailure {
    /// The row.
    pub seq: i64,
    /// A lower bound on the row's attempts. It counts the attempt that leads to a quarantine.
    pub attempts: u32,
    /// The error, cleaned by [`super::clean_error`].
    pub error: String,
    /// The start of the receiver's response. Treat it like a body.
    pub response: Option<String>,
}

impl PublishFailure {
    /// Describes the failure of row `seq`.
    #[must_use]
    pub fn new(seq: i64, attempts: u32, error: &PublishError) -> Self {
        let response = error.response().map(str::to_owned);
        Self { seq, attempts, error: clean_error(error.detail()), response }
    }
}

impl fmt::Debug for PublishFailure {
    /// Omits the response, which must not be logged.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PublishFailure")
            .field("seq", &self.seq)
            .field("error", &self.error)
            .finish_non_exhaustive()
    }
}
