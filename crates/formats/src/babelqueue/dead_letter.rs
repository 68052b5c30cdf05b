//! The block that says why a message is on a dead-letter queue.

use base64::prelude::{BASE64_STANDARD, Engine};
use sendoff_core::store::clean_error;
use sendoff_core::time::Clock;

use super::lang::LANG;
use crate::json::{Json, Object};

/// Why a message was dead-lettered.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reason {
    /// Its handler failed on every attempt.
    Failed,
    /// Its URN has no handler.
    UnknownUrn,
    /// It cannot be decoded or is refused.
    Poison,
    /// A reason that the contract does not define.
    Other(String),
}

impl Reason {
    /// Returns the wire value.
    #[must_use]
    pub fn as_str(&self) -> &str {
        match self {
            Self::Failed => "failed",
            Self::UnknownUrn => "unknown_urn",
            Self::Poison => "poison",
            Self::Other(word) => word,
        }
    }

    fn read(word: &str) -> Self {
        match word {
            "failed" => Self::Failed,
            "unknown_urn" => Self::UnknownUrn,
            "poison" => Self::Poison,
            other => Self::Other(other.to_owned()),
        }
    }
}

/// Why, when and after how many attempts a message was dead-lettered.
///
/// ```
/// use sendoff_formats::babelqueue::{DeadLetter, Envelope, Reason};
/// use sendoff_formats::json::Json;
/// let envelope = Envelope::make("urn:babel:orders:created", Json::Null, "orders", None)?;
/// let dead = DeadLetter::new(Reason::Failed, envelope.original_queue("orders"), 3)
///     .error("the payment gateway did not answer");
/// let annotated = envelope.annotate(&dead);
/// assert_eq!(annotated.id(), envelope.id());
/// assert_eq!(annotated.dead_letter().map(|dead| dead.attempts), Some(3));
/// # Ok::<(), sendoff_formats::babelqueue::EnvelopeError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadLetter {
    /// Why it was dead-lettered.
    pub reason: Reason,
    /// A description of the error. It must not contain payloads or secrets.
    pub error: Option<String>,
    /// The name of the error's type, in the consumer's language.
    pub exception: Option<String>,
    /// When it failed, in milliseconds since the Unix epoch.
    pub failed_at_ms: i64,
    /// The queue that it was consumed from.
    pub original_queue: String,
    /// The number of attempts.
    pub attempts: i64,
    /// The consumer's programming language.
    pub lang: String,
}

impl DeadLetter {
    /// Creates a block with the current time.
    #[must_use]
    pub fn new(reason: Reason, original_queue: &str, attempts: i64) -> Self {
        Self {
            reason,
            error: None,
            exception: None,
            failed_at_ms: Clock::system().now().as_millisecond(),
            original_queue: original_queue.to_owned(),
            attempts,
            lang: LANG.to_owned(),
        }
    }

    /// Sets the error text, reduced to one line and with passwords removed from URLs.
    #[must_use]
    pub fn error(mut self, error: &str) -> Self {
        self.error = Some(clean_error(error));
        self
    }

    /// Sets the name of the error's type.
    #[must_use]
    pub fn exception(mut self, exception: &str) -> Self {
        self.exception = Some(exception.to_owned());
        self
    }

    /// The dead-letter record for a body that is not a valid envelope. A JSON object keeps its
    /// bytes and gains this block; anything else goes into `raw`, as Base64 unless it is UTF-8.
    #[must_use]
    pub fn poison_record(&self, body: &[u8]) -> Vec<u8> {
        if let Ok(Json::Object(members)) = Json::parse(body)
            && members.get("dead_letter").is_none()
            && let Some(open) = body.trim_ascii_end().strip_suffix(b"}")
        {
            let comma = if members.is_empty() { "" } else { "," };
            let block = Json::from(self.write()).to_vec();
            return [open, comma.as_bytes(), br#""dead_letter":"#, &block, b"}"].concat();
        }
        let mut record = match str::from_utf8(body) {
            Ok(text) => Object::from_iter([("raw", text)]),
            Err(_) => Object::from_iter([
                ("raw", BASE64_STANDARD.encode(body).as_str()),
                ("raw_encoding", "base64"),
            ]),
        };
        record.set("dead_letter", self.write());
        Json::from(record).to_vec()
    }

    pub(super) fn write(&self) -> Object {
        let text = |text: &Option<String>| text.as_deref().map_or(Json::Null, Json::from);
        Object::from_iter([
            ("reason", Json::from(self.reason.as_str())),
            ("error", text(&self.error)),
            ("exception", text(&self.exception)),
            ("failed_at", Json::from(self.failed_at_ms)),
            ("original_queue", Json::from(self.original_queue.as_str())),
            ("attempts", Json::from(self.attempts)),
            ("lang", Json::from(self.lang.as_str())),
        ])
    }

    /// Decodes a block. Returns `None` if it has no reason.
    pub(super) fn read(block: &Object) -> Option<Self> {
        let text = |key: &str| block.get(key).and_then(Json::as_str).map(str::to_owned);
        let number = |key: &str| block.get(key).and_then(Json::as_i64).unwrap_or(0);
        Some(Self {
            reason: Reason::read(block.get("reason")?.as_str()?),
            error: text("error"),
            exception: text("exception"),
            failed_at_ms: number("failed_at"),
            original_queue: text("original_queue").unwrap_or_default(),
            attempts: number("attempts"),
            lang: text("lang").unwrap_or_default(),
        })
    }
}

/// Returns the default name of a queue's dead-letter queue, such as `orders.dlq`.
#[must_use]
pub fn dead_letter_queue(queue: &str) -> String {
    format!("{queue}.dlq")
}
