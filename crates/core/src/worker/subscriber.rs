//! A subscriber and its options.

use std::sync::Arc;
use std::time::Duration;

use super::handler::{Handler, StepHandler};
use crate::consumer::Step;
use crate::error::{Error, Result};
use crate::inbox::ConsumerName;
use crate::message::TopicPattern;
use crate::store::delivery::prefixed;

/// A name, topics and a handler. The name identifies it in the database, so keep it across deploys.
#[derive(Debug, Clone)]
#[must_use = "a subscriber does nothing until a worker runs it"]
pub struct Subscriber {
    pub(super) name: ConsumerName,
    pub(super) topics: Vec<TopicPattern>,
    pub(super) handler: Arc<dyn Handler>,
    pub(super) timeout: Duration,
    pub(super) attempts_max: Option<u32>,
}

impl Subscriber {
    /// A subscriber to these [patterns](TopicPattern), which runs a driver's step for each message.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`] for an invalid pattern, or unless the name is 1 to 64 ASCII
    /// letters, digits, `-` and `_`.
    pub fn new(
        name: &str,
        topics: impl IntoIterator<Item: AsRef<str>>,
        step: Arc<dyn Step>,
    ) -> Result<Self> {
        Self::with_handler(name, topics, Arc::new(StepHandler(step)))
    }

    /// Like [`Self::new`], with a handler that runs the transactions itself.
    ///
    /// # Errors
    /// As for [`Self::new`].
    pub fn with_handler(
        name: &str,
        topics: impl IntoIterator<Item: AsRef<str>>,
        handler: Arc<dyn Handler>,
    ) -> Result<Self> {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
        if !(1..=64).contains(&name.len()) || !name.chars().all(is_plain) {
            return Err(invalid(
                name,
                "a subscriber's name must be 1 to 64 ASCII letters, digits, `-` and `_`",
            ));
        }
        Ok(Self {
            name: ConsumerName::new(name)?,
            topics: topics
                .into_iter()
                .map(|topic| topic.as_ref().parse())
                .collect::<Result<_>>()?,
            handler,
            timeout: Duration::from_secs(60),
            attempts_max: None,
        })
    }

    /// Sets when a handler is rolled back and retried. Default a minute; at most 30 minutes.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Quarantines a delivery after this many failed attempts. The default is the worker's setting.
    pub fn attempts_max(self, attempts: u32) -> Self {
        Self { attempts_max: Some(attempts), ..self }
    }

    pub(super) fn check(&self) -> Result<()> {
        let what = if self.topics.is_empty() {
            "a subscriber needs a topic"
        } else if !(1..=1_800_000).contains(&self.timeout.as_millis()) {
            "the timeout (timeout_ms) must be between 1 ms and 30 minutes"
        } else if !(1..=100).contains(&self.handler.batch_max()) {
            "batch_max must be between 1 and 100"
        } else if self.attempts_max == Some(0) {
            "the limit on attempts must be at least 1"
        } else {
            return Ok(());
        };
        Err(invalid(self.name.as_str(), what))
    }

    pub(super) fn takes(&self, topic: &str) -> bool {
        self.topics.iter().any(|pattern| pattern.matches(topic))
    }

    /// Where this version of the subscriber leaves the topics that only other versions take.
    pub(super) fn queue_for_others(&self) -> String {
        let topics = Vec::from_iter(self.topics.iter().map(TopicPattern::as_str)).join("\n");
        format!("{} topics:{:x}", self.name, prefixed::hash(&topics))
    }
}

fn invalid(name: &str, what: &str) -> Error {
    Error::invalid("checking a subscriber", what).subject(format!("subscriber {name:?}"))
}
