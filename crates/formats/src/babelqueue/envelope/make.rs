//! Creates envelopes.

use sendoff_core::time::Clock;
use uuid::Uuid;

use super::{DEFAULT_QUEUE, Envelope, EnvelopeError, SCHEMA_VERSION};
use crate::babelqueue::lang::LANG;
use crate::babelqueue::whitespace::{is_blank, trim};
use crate::json::{Json, Object, SerializeError};

/// An application type that can be sent as a message.
///
/// ```
/// use sendoff_formats::babelqueue::{Envelope, PolyglotMessage};
/// use sendoff_formats::json::{Json, SerializeError};
///
/// struct OrderCreated {
///     order_id: u64,
/// }
///
/// impl PolyglotMessage for OrderCreated {
///     fn urn(&self) -> &str {
///         "urn:babel:orders:created"
///     }
///     fn payload(&self) -> Result<Json, SerializeError> {
///         Json::of(&std::collections::BTreeMap::from([("order_id", self.order_id)]))
///     }
/// }
///
/// let envelope = Envelope::from_message(&OrderCreated { order_id: 1042 }, "orders")?;
/// assert_eq!(envelope.queue(), "orders");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub trait PolyglotMessage {
    /// Returns the message's URN. Never use a type name.
    fn urn(&self) -> &str;

    /// Returns the payload: an object, or `null` for none.
    ///
    /// # Errors
    /// If the payload cannot be represented in JSON.
    fn payload(&self) -> Result<Json, SerializeError>;

    /// Returns the trace to continue, or `None` to start a new one.
    fn trace_id(&self) -> Option<&str> {
        None
    }
}

impl Envelope {
    /// Creates an envelope with a new id, zero attempts and the current time.
    ///
    /// The URN and trace id are trimmed. `data` is an object, or `null` for an empty one. A blank
    /// queue means [`DEFAULT_QUEUE`], and a missing or blank trace id starts a new trace. Set other
    /// fields afterwards, for example with [`Envelope::with_lang`] or [`Envelope::with_id`].
    ///
    /// # Errors
    /// [`EnvelopeError::EmptyUrn`] and [`EnvelopeError::DataNotAnObject`].
    pub fn make(
        urn: &str,
        data: impl Into<Json>,
        queue: &str,
        trace_id: Option<&str>,
    ) -> Result<Self, EnvelopeError> {
        let urn = trim(urn);
        if urn.is_empty() {
            return Err(EnvelopeError::EmptyUrn);
        }
        let data = match data.into() {
            Json::Object(data) => data,
            Json::Null => Object::new(),
            _ => return Err(EnvelopeError::DataNotAnObject),
        };
        let trace_id = trace_id.map(trim).filter(|trace_id| !trace_id.is_empty());
        let queue = if is_blank(queue) { DEFAULT_QUEUE } else { queue };
        let meta = Object::from_iter([
            ("id", Json::from(Uuid::new_v4().to_string())),
            ("queue", Json::from(queue)),
            ("lang", Json::from(LANG)),
            ("schema_version", Json::from(SCHEMA_VERSION)),
            ("created_at", Json::from(Clock::system().now().as_millisecond())),
        ]);
        let trace_id = trace_id.map_or_else(|| Uuid::new_v4().to_string(), str::to_owned);
        let fields = Object::from_iter([
            ("job", Json::from(urn)),
            ("trace_id", Json::from(trace_id)),
            ("data", Json::from(data)),
            ("meta", Json::from(meta)),
            ("attempts", Json::from(0)),
        ]);
        Ok(Self { fields, forbidden: Vec::new(), meta_written: Vec::new() })
    }

    /// Creates the envelope for an application's message.
    ///
    /// # Errors
    /// Those of [`Envelope::make`], and [`EnvelopeError::Data`].
    pub fn from_message(
        message: &(impl PolyglotMessage + ?Sized),
        queue: &str,
    ) -> Result<Self, EnvelopeError> {
        let payload = message.payload().map_err(EnvelopeError::Data)?;
        Self::make(message.urn(), payload, queue, message.trace_id())
    }
}
