//! Pauses, and the rows deferred because of them.
//!
//! A row that cannot be published yet is **parked** with a mark giving the reason ([`ParkedFor`]).
//! Fetches skip it, and it blocks later rows of its key until [`super::OutboxStore::tend`] resumes
//! it.

use std::collections::HashSet;
use std::fmt;

use async_trait::async_trait;
use serde::Serialize;

use crate::error::{Error, Result};
use crate::message::{Limits, RESERVED_PREFIX, TopicPattern};
use crate::store::RelayId;
use crate::time::Timestamp;

/// Maximum characters in a pause's reason. Longer ones are truncated.
pub const PAUSE_REASON_CHARS_MAX: usize = 500;

/// What is paused.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum PauseScope {
    /// Messages routed to this target.
    Target(String),
    /// Messages whose topic matches the pattern.
    Topic(TopicPattern),
    /// Messages of this key, whatever their topic.
    Key(String),
}

impl PauseScope {
    /// A target, by its name in the routes.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`] for a name that is empty or longer than 255 bytes.
    pub fn target(name: impl Into<String>) -> Result<Self> {
        let name = name.into();
        if name.is_empty() || name.len() > Limits::NAME_BYTES_MAX || name.contains('\0') {
            return Err(refused("a target's name must have 1 to 255 bytes and no NUL"));
        }
        Ok(Self::Target(name))
    }

    /// A key, which may be empty.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`] if the key exceeds 1,024 bytes or contains NUL.
    pub fn key(key: impl Into<String>) -> Result<Self> {
        let key = key.into();
        if key.len() > Limits::KEY_BYTES_MAX || key.contains('\0') {
            return Err(refused("a key must have at most 1,024 bytes and no NUL"));
        }
        Ok(Self::Key(key))
    }

    /// The stored kind: `target`, `topic` or `key`.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Target(_) => "target",
            Self::Topic(_) => "topic",
            Self::Key(_) => "key",
        }
    }

    /// The target name, topic pattern or key.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Target(name) | Self::Key(name) => name,
            Self::Topic(pattern) => pattern.as_str(),
        }
    }

    /// Parses a stored scope. Returns `None` if this version does not know it.
    #[must_use]
    pub fn parse(kind: &str, name: &str) -> Option<Self> {
        match kind {
            "target" => Self::target(name).ok(),
            "topic" => TopicPattern::lenient(name).ok().map(Self::Topic),
            "key" => Self::key(name).ok(),
            _ => None,
        }
    }
}

fn refused(what: &str) -> Error {
    Error::invalid("parsing the pause scope", what)
}

impl fmt::Display for PauseScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind(), self.name())
    }
}

/// A pause.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pause {
    /// What is paused.
    pub scope: PauseScope,
    /// The operator's reason; empty if none was given.
    pub reason: String,
    /// When the pause began, by the database's clock.
    pub paused_at: Timestamp,
}

impl Pause {
    /// The reason as it is stored: without control characters, and at most
    /// [`PAUSE_REASON_CHARS_MAX`] characters long.
    #[must_use]
    pub fn clean_reason(reason: &str) -> String {
        reason.chars().filter(|c| !c.is_control()).take(PAUSE_REASON_CHARS_MAX).collect()
    }
}

/// A pause with the number of messages it defers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PauseStatus {
    /// `target`, `topic` or `key`.
    pub kind: &'static str,
    /// The target name, topic pattern or key.
    pub name: String,
    /// The operator's reason; empty if none was given.
    pub reason: String,
    /// When the pause began, by the database's clock.
    pub paused_at: Timestamp,
    /// Messages that a relay has parked for it.
    pub parked: u64,
    /// Messages held behind the parked ones because they have the same key.
    pub held: u64,
}

impl PauseStatus {
    /// A pause with its counts.
    #[must_use]
    pub fn new(pause: Pause, parked: u64, held: u64) -> Self {
        let Pause { scope, reason, paused_at } = pause;
        let (kind, name) = (scope.kind(), scope.name().to_owned());
        Self { kind, name, reason, paused_at, parked, held }
    }
}

/// The admin API behind `sendoff pause`, `resume` and `pauses`.
#[async_trait]
pub trait PauseAdmin: fmt::Debug + Send + Sync + 'static {
    /// Adds a pause. Every relay parks the matching unpublished messages from its next
    /// [`super::OutboxStore::tend`]. Returns `true` if the pause is new. An existing one keeps its
    /// start time, and its reason unless a new one is given.
    ///
    /// # Errors
    /// Database errors.
    async fn pause(&self, scope: &PauseScope, reason: &str) -> Result<bool>;

    /// Ends one pause or all of them, and returns how many ended. Relays resume the parked messages
    /// in order.
    ///
    /// # Errors
    /// Database errors.
    async fn resume(&self, scope: Option<&PauseScope>) -> Result<u64>;

    /// Lists the pauses, oldest first, with their waiting messages. This counts every parked row.
    ///
    /// # Errors
    /// Database errors.
    async fn pauses(&self) -> Result<Vec<PauseStatus>>;

    /// Like [`Self::pauses`], but each count may stop at `count_max`. If `parked` does, `held` is a
    /// lower bound too. The default counts everything.
    ///
    /// # Errors
    /// Database errors.
    async fn pauses_up_to(&self, count_max: u32) -> Result<Vec<PauseStatus>> {
        let _ = count_max;
        self.pauses().await
    }
}

/// Why a row is parked, stored as a mark.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum ParkedFor {
    /// A pause.
    Pause(PauseScope),
    /// A target that is unavailable, or so slow that its share of the window is full.
    Target(String),
}

impl ParkedFor {
    /// Follows a target's name in the mark of the messages that have already failed.
    pub(crate) const RETRY_SUFFIX: &str = ":retry";

    /// The stored mark: `pause:topic:orders.>`, `target:mail`.
    #[must_use]
    pub fn mark(&self) -> String {
        match self {
            Self::Pause(scope) => {
                format!("pause:{}:{}", scope.kind(), scope.name())
            }
            Self::Target(name) => format!("target:{name}"),
        }
    }

    /// Parses a stored mark. Returns `None` if this version does not know it.
    #[must_use]
    pub fn parse(mark: &str) -> Option<Self> {
        if let Some(name) = mark.strip_prefix("target:") {
            return Some(Self::Target(name.to_owned()));
        }
        let (kind, name) = mark.strip_prefix("pause:")?.split_once(':')?;
        PauseScope::parse(kind, name).map(Self::Pause)
    }
}

/// A request to resume parked rows, for [`super::OutboxStore::tend`].
#[derive(Debug, Clone)]
pub struct ResumeRequest {
    /// The requesting relay. Only rows in its lanes are resumed.
    pub relay: RelayId,
    /// Its targets.
    pub targets: Vec<TargetCapacity>,
    /// Maximum rows to resume for each other mark.
    pub rows_max: usize,
}

impl ResumeRequest {
    /// How many of the rows parked with `mark` to resume while these pauses are active.
    #[must_use]
    pub fn rows_to_resume(&self, mark: &str, pauses: &[Pause]) -> usize {
        if pauses.iter().any(|pause| ParkedFor::Pause(pause.scope.clone()).mark() == mark) {
            return 0;
        }
        self.targets
            .iter()
            .find(|limit| limit.mark == mark)
            .map_or(self.rows_max, |limit| limit.rows_max)
    }
}

/// A target's free capacity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TargetCapacity {
    /// The mark of the rows parked for this target.
    pub mark: String,
    /// Maximum rows to resume.
    pub rows_max: usize,
}

/// The result of [`super::OutboxStore::tend`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResumeResult {
    /// Every pause of the store.
    pub pauses: Vec<Pause>,
    /// The number of rows resumed. They are due immediately, in seq order.
    pub recalled: u64,
}

/// Filters paused rows out of a claim, for stores that scan row by row. See
/// [`super::ClaimStore::claim`].
#[derive(Debug, Clone, Default)]
pub struct PauseFilter {
    everything: bool,
    topics: Vec<TopicPattern>,
    keys: HashSet<String>,
}

impl PauseFilter {
    /// Builds the filter for a relay whose target has this name.
    #[must_use]
    pub fn by(pauses: &[Pause], target_name: &str) -> Self {
        let mut kept_back = Self::default();
        for pause in pauses {
            match &pause.scope {
                PauseScope::Target(name) => kept_back.everything |= name == target_name,
                PauseScope::Topic(pattern) => kept_back.topics.push(pattern.clone()),
                PauseScope::Key(key) => drop(kept_back.keys.insert(key.clone())),
            }
        }
        kept_back
    }

    /// Whether every due row must be passed to [`PauseFilter::waits`] before any is claimed.
    #[must_use]
    pub fn has_topics(&self) -> bool {
        !self.topics.is_empty()
    }

    /// Excludes a due row's whole key if the row's topic is paused.
    pub fn waits(&mut self, topic: &str, key: &str) {
        if self.is_of_a_topic(topic) && !self.keys.contains(key) {
            self.keys.insert(key.to_owned());
        }
    }

    /// Whether the row is excluded from the claim.
    #[must_use]
    pub fn keeps(&self, topic: &str, key: Option<&str>) -> bool {
        let is_of_a_key = key.is_some_and(|key| self.keys.contains(key));
        let is_kept = self.everything || is_of_a_key || self.is_of_a_topic(topic);
        is_kept && !topic.starts_with(RESERVED_PREFIX)
    }

    fn is_of_a_topic(&self, topic: &str) -> bool {
        let is_of_one = self.topics.iter().any(|pattern| pattern.matches(topic));
        is_of_one && !topic.starts_with(RESERVED_PREFIX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scope_round_trips_through_storage() {
        for scope in [
            PauseScope::target("mail").unwrap(),
            PauseScope::Topic("orders.>".parse().unwrap()),
            PauseScope::key("").unwrap(),
            PauseScope::key("a:b").unwrap(),
        ] {
            assert_eq!(PauseScope::parse(scope.kind(), scope.name()), Some(scope));
        }
        assert_eq!(PauseScope::parse("tenant", "a"), None);
        assert!(PauseScope::target("").is_err());
        assert!(PauseScope::key("x".repeat(1025)).is_err());
    }

    #[test]
    fn marks_of_pauses_and_of_targets_are_never_the_same() {
        let pause = ParkedFor::Pause(PauseScope::target("mail").unwrap()).mark();
        let target = ParkedFor::Target("mail".to_owned()).mark();
        assert_eq!((pause.as_str(), target.as_str()), ("pause:target:mail", "target:mail"));
    }
}
