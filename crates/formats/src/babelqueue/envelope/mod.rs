//! The envelope type and its getters.

mod change;
mod check;
mod codec;
mod error;
mod make;
mod types;

use std::fmt;

pub use check::Refusal;
pub use codec::ForbiddenKey;
pub use error::EnvelopeError;
pub use make::PolyglotMessage;

use super::dead_letter::DeadLetter;
use crate::json::{Json, Object};

/// The only supported schema version.
pub const SCHEMA_VERSION: i64 = 1;

/// The queue of a message that names none.
pub const DEFAULT_QUEUE: &str = "default";

/// Keys of the envelope, in the order in which they are written.
const KEYS: [&str; 6] = ["job", "trace_id", "data", "meta", "attempts", "dead_letter"];

/// Keys of `meta`, in the order in which they are written.
const META_KEYS: [&str; 5] = ["id", "queue", "lang", "schema_version", "created_at"];

/// A BabelQueue envelope.
///
/// Keys are in wire order: the contract's first, then any others in their original order. Decoding
/// and re-encoding preserves values and types, including unknown keys. Missing and mistyped members
/// are left as they are, and their getters return `None`, an empty string or 0. Use
/// [`Envelope::accepts`] to check whether an envelope may be handled.
///
/// ```
/// use sendoff_formats::babelqueue::Envelope;
/// use sendoff_formats::json::Json;
///
/// let data = Json::parse(br#"{"order_id":1042}"#)?;
/// let placed = Envelope::make("urn:babel:orders:created", data, "orders", None)?;
/// let received = Envelope::decode(&placed.encode())?;
/// assert!(received.accepts());
/// assert_eq!(received.urn(), "urn:babel:orders:created");
/// assert_eq!(received.trace_id(), placed.trace_id());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct Envelope {
    fields: Object,
    forbidden: Vec<ForbiddenKey>,
    /// Keys set through `with_meta_extra`, as opposed to decoded.
    meta_written: Vec<String>,
}

impl PartialEq for Envelope {
    /// Compares contents, ignoring keys that were dropped when decoding.
    fn eq(&self, other: &Self) -> bool {
        self.fields == other.fields
    }
}

impl Eq for Envelope {}

impl fmt::Debug for Envelope {
    /// Omits the payload, which must not be logged.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Envelope")
            .field("urn", &self.urn())
            .field("id", &self.id())
            .field("trace_id", &self.trace_id())
            .field("queue", &self.queue())
            .field("attempts", &self.attempts())
            .finish_non_exhaustive()
    }
}

impl Envelope {
    /// Returns the URN, which is `job` on the wire, or an empty string.
    #[must_use]
    pub fn urn(&self) -> &str {
        self.text("job")
    }

    /// Returns the trace id, which is the same on every hop, or an empty string.
    #[must_use]
    pub fn trace_id(&self) -> &str {
        self.text("trace_id")
    }

    /// Returns the payload, or `None` if it is missing or not an object.
    #[must_use]
    pub fn data(&self) -> Option<&Object> {
        self.fields.get("data").and_then(Json::as_object)
    }

    /// Deserializes the payload.
    ///
    /// # Errors
    /// If the payload does not match `T`.
    pub fn data_as<T: serde::de::DeserializeOwned>(&self) -> Result<T, serde_json::Error> {
        self.fields.get("data").unwrap_or(&Json::Null).to()
    }

    /// Returns the message id, which is used for deduplication, or an empty string.
    #[must_use]
    pub fn id(&self) -> &str {
        self.meta_text("id")
    }

    /// Returns the logical queue, or an empty string.
    #[must_use]
    pub fn queue(&self) -> &str {
        self.meta_text("queue")
    }

    /// Returns the producer's programming language, or an empty string.
    #[must_use]
    pub fn lang(&self) -> &str {
        self.meta_text("lang")
    }

    /// Returns the schema version, or 0 if it is missing or not an integer.
    #[must_use]
    pub fn schema_version(&self) -> i64 {
        self.meta("schema_version").and_then(Json::as_i64).unwrap_or(0)
    }

    /// Returns the creation time in Unix milliseconds, or 0 if it is missing or not an integer.
    #[must_use]
    pub fn created_at_ms(&self) -> i64 {
        self.meta("created_at").and_then(Json::as_i64).unwrap_or(0)
    }

    /// Returns the number of earlier attempts, or 0 if it is missing or not an integer.
    #[must_use]
    pub fn attempts(&self) -> i64 {
        self.fields.get("attempts").and_then(Json::as_i64).unwrap_or(0)
    }

    /// Returns the `dead_letter` block, if any.
    #[must_use]
    pub fn dead_letter(&self) -> Option<DeadLetter> {
        DeadLetter::read(self.fields.get("dead_letter")?.as_object()?)
    }

    /// Returns the value of a top-level key that the contract does not define.
    #[must_use]
    pub fn extra(&self, key: &str) -> Option<&Json> {
        if KEYS.contains(&key) { None } else { self.fields.get(key) }
    }

    /// Iterates in order over the top-level keys that the contract does not define.
    pub fn extras(&self) -> impl Iterator<Item = (&str, &Json)> {
        self.fields.iter().filter(|(key, _)| !KEYS.contains(key))
    }

    /// Iterates in order over the `meta` keys that the contract does not define.
    pub fn meta_extras(&self) -> impl Iterator<Item = (&str, &Json)> {
        let meta = self.fields.get("meta").and_then(Json::as_object);
        meta.into_iter().flat_map(Object::iter).filter(|(key, _)| !META_KEYS.contains(key))
    }

    /// Returns the forbidden keys that were dropped when this envelope was decoded.
    #[must_use]
    pub fn forbidden(&self) -> &[ForbiddenKey] {
        &self.forbidden
    }

    fn text(&self, key: &str) -> &str {
        self.fields.get(key).and_then(Json::as_str).unwrap_or_default()
    }

    fn meta(&self, key: &str) -> Option<&Json> {
        self.fields.get("meta")?.as_object()?.get(key)
    }

    fn meta_text(&self, key: &str) -> &str {
        self.meta(key).and_then(Json::as_str).unwrap_or_default()
    }
}
