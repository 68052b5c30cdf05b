//! The interface to a target: a broker, webhook or file.

mod batch;
pub(crate) mod failure;
mod permanent;
mod queue_delay;
mod retry_after;
mod run;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

pub use batch::{Answers, PublishBatch};
pub use permanent::{Permanent, is_permanent, permanent};
pub use queue_delay::QueueDelay;
pub use retry_after::parse_retry_after;
pub use run::{RunLimits, RunResult};

use async_trait::async_trait;

use self::failure::{QuarantineReason, clean_error};
use crate::message::Message;

/// Publishes messages to one target. Implement it to add your own.
///
/// The relay runs up to [`PublisherLimits::in_flight_max`] calls to [`Publisher::publish`] at once,
/// never two for the same key. Do not retry: the relay does. To batch, either collect concurrent
/// calls or implement [`Publisher::hand_over`]. To take many messages of one key per round trip,
/// implement [`Publisher::run_limits`] and [`Publisher::publish_run`].
///
/// The relay catches panics. One in [`Publisher::check`] or [`Publisher::publish`] is a failed
/// attempt; one in [`Publisher::limits`] marks the target unavailable.
///
/// ```
/// use async_trait::async_trait;
/// use sendoff_core::{Message, PublishError, Publisher};
///
/// #[derive(Debug)]
/// struct Print;
///
/// #[async_trait]
/// impl Publisher for Print {
///     fn address(&self) -> &str {
///         "print:"
///     }
///     async fn publish(&self, message: &Message) -> Result<(), PublishError> {
///         println!("{} {}", message.topic(), message.dedup_id());
///         Ok(())
///     }
/// }
/// ```
#[async_trait]
pub trait Publisher: fmt::Debug + Send + Sync + 'static {
    /// The target's address for logs and errors, without credentials.
    fn address(&self) -> &str;

    /// Limits for the relay to enforce.
    fn limits(&self) -> PublisherLimits {
        PublisherLimits::default()
    }

    /// A longer publish timeout for a slow target, up to an hour. It applies unless the relay's
    /// was changed from its default. It may exceed the lease: a publish then runs for
    /// as long as the lease is renewed.
    fn default_timeout(&self) -> Option<Duration> {
        None
    }

    /// Whether [`Self::default_timeout`] applies even if the relay's timeout was changed, because
    /// the publisher enforces limits of its own. The default is `false`.
    fn keeps_default_timeout(&self) -> bool {
        false
    }

    /// The topic, subject or stream that the message is published to, for display. The default is
    /// the message's topic.
    fn destination(&self, message: &Message) -> String {
        message.topic().to_owned()
    }

    /// Checks, without a round trip, whether the target could ever accept the message.
    ///
    /// # Errors
    /// A [`PublishError`] of class [`PublishClass::Permanent`] or [`PublishClass::TooLarge`].
    fn check(&self, message: &Message) -> Result<(), PublishError> {
        let _ = message;
        Ok(())
    }

    /// Publishes one message and returns once the target has durably accepted it.
    ///
    /// At the publish timeout the relay drops this future, treats the outcome as unknown and calls
    /// [`Publisher::reset`].
    ///
    /// # Errors
    /// A [`PublishError`] whose class tells the relay how to react.
    async fn publish(&self, message: &Message) -> Result<(), PublishError>;

    /// Publishes a batch without a future per message, for high-throughput targets. It must not
    /// block, and reports each result to [`PublishBatch::answers`]. If a result does not arrive in
    /// time, the relay calls [`Publisher::reset`].
    ///
    /// # Errors
    /// Returns the unchanged batch to decline it, as the default does. The relay then calls
    /// [`Publisher::publish`] for each message.
    fn hand_over(&self, batch: PublishBatch) -> Result<(), PublishBatch> {
        Err(batch)
    }

    /// Whether the message can be part of an ordered run, and within which limits. The default is
    /// `None`: one message per key and round trip.
    ///
    /// The relay asks for each message just before every run, so the call must be cheap. The answer
    /// may change, for example once [`Publisher::publish`] has connected.
    fn run_limits(&self, message: &Message) -> Option<RunLimits> {
        let _ = message;
        None
    }

    /// Publishes an ordered run: two or more messages with equal [`Publisher::run_limits`], whose
    /// keys and topics may differ. Each counts towards [`PublisherLimits::in_flight_max`]. Runs and
    /// single publishes of unrelated keys may be in flight at the same time.
    ///
    /// **The target must store a prefix of the run, in order, and nothing after a message that it
    /// does not store.** This must also hold if the future is dropped, the connection is lost or
    /// either side crashes. A message that the target recognises as a duplicate counts as stored.
    ///
    /// A target that keeps order only within a partition may store such a prefix in each partition.
    /// It confirms the longest prefix of the whole run, so the relay may repeat other messages.
    ///
    /// One publish timeout covers the whole run; the relay then drops the future and calls
    /// [`Publisher::reset`]. After a timeout or a panic it publishes the messages one at a time.
    async fn publish_run(&self, messages: &[Arc<Message>]) -> RunResult {
        let _ = messages;
        RunResult::declined()
    }

    /// Drops the connection and its buffers after a timeout, so that nothing is sent late. The next
    /// publish reconnects.
    async fn reset(&self) {}

    /// How many confirmed publishes the target dropped as duplicates since this publisher was
    /// created. The default is 0, for targets that do not say.
    fn duplicates(&self) -> u64 {
        0
    }

    /// Whether it handles messages for the outbox's own application, and so gets their sources as they
    /// are stored. For other publishers, a relay adds the outbox's id to a default source.
    fn is_local(&self) -> bool {
        false
    }

    /// Flushes and closes. The publisher's owner calls it after all relays using it have stopped.
    async fn close(&self) {}
}

/// A publisher's limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PublisherLimits {
    /// Maximum concurrent publishes.
    pub in_flight_max: usize,
    /// Maximum body size in bytes.
    pub body_bytes_max: usize,
}

impl Default for PublisherLimits {
    fn default() -> Self {
        Self { in_flight_max: 1_000, body_bytes_max: usize::MAX }
    }
}

/// What a failed publish means for the message and for the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PublishClass {
    /// The whole target is unavailable and the message was not sent. The relay backs off and
    /// retries without counting an attempt.
    Unreachable,
    /// The target asked the relay to slow down. No attempt is counted.
    Throttled {
        /// The delay before retrying.
        wait: Duration,
    },
    /// Only this message must wait, because something it needs is unavailable. It is rescheduled in
    /// the store without counting an attempt.
    Postponed {
        /// The delay before retrying.
        wait: Duration,
    },
    /// The target rejected this message but may accept it later. Counts as an attempt.
    Failed,
    /// The target can never accept this message, so it is quarantined.
    Permanent,
    /// Like [`Self::Permanent`], because the message exceeds the target's size limit.
    TooLarge,
    /// The connection closed before a response arrived. The outcome is unknown.
    Lost,
    /// No response arrived in time. The outcome is unknown, and the connection is reset.
    TimedOut,
}

impl PublishClass {
    /// The limit on a delay that a target asks for.
    pub(crate) const DELAY_MAX: Duration = Duration::from_secs(3_600);

    pub(crate) fn requested_delay(self) -> Option<Duration> {
        match self {
            Self::Throttled { wait } | Self::Postponed { wait } => Some(wait.min(Self::DELAY_MAX)),
            _ => None,
        }
    }
}

/// A failed publish. Equality compares class and detail.
#[derive(Debug, Clone)]
pub struct PublishError {
    class: PublishClass,
    detail: String,
    ambiguous: bool,
    is_outcome_unknown: bool,
    pub(crate) is_undecodable: bool,
    response: Option<ResponseExcerpt>,
    full_text: Option<ResponseExcerpt>,
    source: Option<Arc<dyn std::error::Error + Send + Sync>>,
}

/// It may quote the message, so `Debug` hides it.
#[derive(Clone)]
struct ResponseExcerpt(Arc<String>);

impl fmt::Debug for ResponseExcerpt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl PartialEq for PublishError {
    fn eq(&self, other: &Self) -> bool {
        (self.class, &self.detail) == (other.class, &other.detail)
    }
}

impl Eq for PublishError {}

impl PublishError {
    /// The most bytes of a response that [`Self::with_response`] keeps.
    pub const RESPONSE_BYTES_MAX: usize = 1_024;

    /// A failure of `class`; `detail` is cleaned by [`clean_error`] and must not quote the body.
    #[must_use]
    pub fn new(class: PublishClass, detail: impl AsRef<str>) -> Self {
        let detail = clean_error(detail.as_ref());
        let is_outcome_unknown = matches!(class, PublishClass::Lost | PublishClass::TimedOut);
        Self {
            class,
            detail,
            ambiguous: false,
            is_outcome_unknown,
            is_undecodable: false,
            response: None,
            full_text: None,
            source: None,
        }
    }

    /// A [`PublishClass::Permanent`] error.
    #[must_use]
    pub fn permanent(detail: impl AsRef<str>) -> Self {
        Self::new(PublishClass::Permanent, detail)
    }

    /// A [`PublishClass::Permanent`] error of a handler that cannot decode the body. Workers try the
    /// message again after a deploy.
    #[must_use]
    pub fn undecodable(detail: impl AsRef<str>) -> Self {
        Self { is_undecodable: true, ..Self::permanent(detail) }
    }

    /// A [`PublishClass::TooLarge`] error.
    #[must_use]
    pub fn too_large(detail: impl AsRef<str>) -> Self {
        Self::new(PublishClass::TooLarge, detail)
    }

    /// A [`PublishClass::Failed`] error.
    #[must_use]
    pub fn failed(detail: impl AsRef<str>) -> Self {
        Self::new(PublishClass::Failed, detail)
    }

    /// A [`PublishClass::Unreachable`] error.
    #[must_use]
    pub fn unreachable(detail: impl AsRef<str>) -> Self {
        Self::new(PublishClass::Unreachable, detail)
    }

    /// Attaches a cause for report hooks to read through [`std::error::Error::source`]. It is
    /// neither stored nor displayed.
    #[must_use]
    pub fn caused_by(mut self, source: impl std::error::Error + Send + Sync + 'static) -> Self {
        self.source = Some(Arc::new(source));
        self
    }

    /// Attaches the start of the target's response, as text without control characters other than
    /// line feeds. It is stored for operators who may see bodies, and never displayed or logged.
    ///
    /// ```
    /// use sendoff_core::PublishError;
    /// let error = PublishError::permanent("422").with_response(b"unknown currency\r\n");
    /// assert_eq!((error.detail(), error.response()), ("422", Some("unknown currency")));
    /// ```
    #[must_use]
    pub fn with_response(mut self, response: &[u8]) -> Self {
        let start = &response[..response.len().min(Self::RESPONSE_BYTES_MAX)];
        let mut text = String::from_utf8_lossy(start).replace('\t', " ");
        text.retain(|c| c == '\n' || !c.is_control());
        // Replacement characters are longer than the bytes they replace.
        while text.len() > Self::RESPONSE_BYTES_MAX {
            text.pop();
        }
        self.response = Some(ResponseExcerpt(text.trim().to_owned().into()));
        self
    }

    /// Attaches the first 8 KiB of a handler's whole error, with its causes. It may quote the message, so
    /// it is never logged, and only those who may see bodies see it.
    #[must_use]
    pub fn with_full_text(mut self, text: &str) -> Self {
        let mut text = failure::without_credentials(text.trim()).replace('\t', " ");
        text.retain(|c| c == '\n' || !c.is_control());
        text.truncate(text.floor_char_boundary(8 << 10));
        self.full_text = (text != self.detail).then(|| ResponseExcerpt(text.into()));
        self
    }

    pub(crate) fn full_text(&self) -> Option<&str> {
        self.full_text.as_ref().map(|text| text.0.as_str())
    }

    /// The start of the target's response, if the publisher attached it.
    #[must_use]
    pub fn response(&self) -> Option<&str> {
        self.response.as_ref().map(|response| response.0.as_str()).filter(|text| !text.is_empty())
    }

    /// Whether the target or a gateway before it responded, even without a body.
    pub(crate) fn has_response(&self) -> bool {
        self.response.is_some()
    }

    /// Says that the target may have stored the message, as `Lost` and `TimedOut` always do. Only
    /// the relay's counts change; it still acts on the class.
    #[must_use]
    pub fn with_unknown_outcome(mut self) -> Self {
        self.is_outcome_unknown = true;
        self
    }

    /// Whether the target may have stored the message.
    #[must_use]
    pub fn is_outcome_unknown(&self) -> bool {
        self.is_outcome_unknown
    }

    /// Marks an `Unreachable` or `Failed` error as a rejection that may concern this message or all
    /// of them, such as an HTTP 404. A relay that can try other messages counts it as an attempt
    /// only while the target accepts those. Other relays go by the class.
    #[must_use]
    pub fn ambiguous(mut self) -> Self {
        self.ambiguous = true;
        self
    }

    pub(crate) fn with_advice(mut self, advice: &str) -> Self {
        self.detail = format!("{}; {advice}", self.detail);
        self
    }

    /// Whether it was marked [`PublishError::ambiguous`].
    #[must_use]
    pub fn is_ambiguous(&self) -> bool {
        self.ambiguous
    }

    /// What the failure means.
    #[must_use]
    pub fn class(&self) -> PublishClass {
        self.class
    }

    /// The quarantine reason, if the failure is permanent.
    #[must_use]
    pub fn quarantine_reason(&self) -> Option<QuarantineReason> {
        match self.class {
            PublishClass::Permanent => Some(QuarantineReason::Permanent),
            PublishClass::TooLarge => Some(QuarantineReason::TooLarge),
            _ => None,
        }
    }

    /// The sanitised error text.
    #[must_use]
    pub fn detail(&self) -> &str {
        &self.detail
    }
}

impl fmt::Display for PublishError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.detail)
    }
}

impl std::error::Error for PublishError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.source.as_deref().map(|source| source as _)
    }
}
