//! Messages, headers, size limits and topic patterns.
//!
//! A [`Message`] is always valid: [`MessageBuilder::build`] rejects malformed or oversized input
//! before it reaches the database.

pub mod cloudevents;
mod headers;
mod limits;
mod names;
mod pattern;
mod record;
#[cfg(feature = "opentelemetry")]
pub(crate) mod trace_context;

use std::fmt;

use bytes::Bytes;
use uuid::Uuid;

pub use headers::Headers;
pub use limits::Limits;
pub use pattern::TopicPattern;
pub use record::{BrokerRecord, RecordNotes};

use names::Names;

use crate::error::{Error, ErrorKind, Result};
use crate::time::Timestamp;

/// The topic prefix reserved for Sendoff's internal tasks.
pub const RESERVED_PREFIX: &str = "$sendoff.";

/// Where a delivery is shown among messages, this prefix, its subscriber's name and a dot come before
/// its source, topic and key.
pub const SUBSCRIBER_PREFIX: &str = "_subscriber.";

/// The part of a topic before its first dot.
pub(crate) fn root_of(topic: &str) -> &str {
    topic.split('.').next().unwrap_or_default()
}

/// Splits a source, topic or key with [`SUBSCRIBER_PREFIX`] into the subscriber and the rest.
///
/// ```
/// use sendoff_core::message::split_subscriber;
/// assert_eq!(split_subscriber("_subscriber.email.orders.paid"), Some(("email", "orders.paid")));
/// assert_eq!(split_subscriber("orders.paid"), None);
/// ```
#[must_use]
pub fn split_subscriber(name: &str) -> Option<(&str, &str)> {
    name.strip_prefix(SUBSCRIBER_PREFIX)?.split_once('.')
}

/// A message: id, source, topic, optional key, headers, body and optional due time.
///
/// Source and id together identify the message in every delivery. The body is opaque bytes.
///
/// ```
/// use sendoff_core::Message;
/// let message = Message::builder("shop", "orders.placed")
///     .key("customer-7")
///     .header("content-type", "application/json")
///     .body(r#"{"order":1}"#)
///     .build()?;
/// assert_eq!(message.key(), Some("customer-7"));
/// # Ok::<(), sendoff_core::Error>(())
/// ```
#[derive(Clone, Eq)]
pub struct Message {
    names: Names,
    headers: Headers,
    body: Bytes,
    due_at: Option<Timestamp>,
}

/// A message's stored fields, for [`Message::restore`].
#[derive(Debug)]
pub struct StoredMessage<'a> {
    /// The id.
    pub id: &'a str,
    /// The source.
    pub source: &'a str,
    /// The topic.
    pub topic: &'a str,
    /// The key.
    pub key: Option<&'a str>,
    /// The headers.
    pub headers: Headers,
    /// The body.
    pub body: Bytes,
    /// The due time.
    pub due_at: Option<Timestamp>,
}

impl PartialEq for Message {
    /// Ignores the [record](Message::record), so that a received message equals the one that was sent.
    fn eq(&self, other: &Self) -> bool {
        self.names == other.names
            && self.headers.equal_apart_from_record(&other.headers)
            && self.body == other.body
            && self.due_at == other.due_at
    }
}

impl fmt::Debug for Message {
    /// Omits the body and headers, which must not be logged.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Message")
            .field("source", &self.source())
            .field("id", &self.id())
            .field("topic", &self.topic())
            .field("body_bytes", &self.body.len())
            .finish_non_exhaustive()
    }
}

impl Message {
    /// Returns a builder for a message from `source` to `topic`. The id defaults to a new version 7
    /// UUID.
    pub fn builder(source: impl Into<String>, topic: impl Into<String>) -> MessageBuilder {
        MessageBuilder {
            id: None,
            source: source.into(),
            topic: topic.into(),
            key: None,
            headers: Headers::new(),
            body: Bytes::new(),
            due_at: None,
            limits: Limits::default(),
            reserved: false,
            #[cfg(feature = "opentelemetry")]
            traced: false,
        }
    }

    /// Returns a copy with different headers. The caller must ensure that they are valid.
    pub(crate) fn with_headers(&self, headers: Headers) -> Self {
        Self { headers, ..self.clone() }
    }

    pub(crate) fn with_body(self, body: Bytes) -> Self {
        Self { body, ..self }
    }

    /// Rebuilds a stored message, without size limits on the body and headers.
    ///
    /// # Errors
    /// As [`MessageBuilder::build`], if another program stored an invalid message.
    #[doc(hidden)]
    pub fn restore(stored: StoredMessage<'_>) -> Result<Self> {
        Self::checked(stored, Limits::UNBOUNDED)
    }

    fn checked(parts: StoredMessage<'_>, limits: Limits) -> Result<Self> {
        let StoredMessage { id, source, topic, key, headers, body, due_at } = parts;
        check_name("id", id, Limits::NAME_BYTES_MAX)?;
        check_name("source", source, Limits::NAME_BYTES_MAX)?;
        check_name("topic", topic, Limits::NAME_BYTES_MAX)?;
        if let Some(key) = key {
            check_key(key)?;
        }
        headers.check(&limits)?;
        if body.len() > limits.body_bytes_max {
            return Err(Error::new(ErrorKind::TooLarge, OPERATION).detail(format!(
                "the body has {} bytes, the limit is {}",
                body.len(),
                limits.body_bytes_max
            )));
        }
        Ok(Self { names: Names::new(id, source, topic, key), headers, body, due_at })
    }

    /// The id, unique together with the source.
    #[must_use]
    pub fn id(&self) -> &str {
        self.names.id()
    }

    /// The name of the sending service.
    #[must_use]
    pub fn source(&self) -> &str {
        self.names.source()
    }

    /// The topic. Each publisher documents how it maps topics to subjects, queues or files.
    #[must_use]
    pub fn topic(&self) -> &str {
        self.names.topic()
    }

    /// The ordering key. Messages with the same key are first delivered in the order they were
    /// sent.
    #[must_use]
    pub fn key(&self) -> Option<&str> {
        self.names.key()
    }

    /// The headers.
    #[must_use]
    pub fn headers(&self) -> &Headers {
        &self.headers
    }

    /// The body.
    #[must_use]
    pub fn body(&self) -> &Bytes {
        &self.body
    }

    /// The earliest delivery time, by the database's clock.
    #[must_use]
    pub fn due_at(&self) -> Option<Timestamp> {
        self.due_at
    }

    /// The deduplication id carried by every delivery: `source/id`. To keep it unique, `%` and `/`
    /// in the source are escaped as `%25` and `%2F`.
    ///
    /// ```
    /// use sendoff_core::Message;
    /// let one = Message::builder("a/b", "t").id("c").build()?;
    /// let other = Message::builder("a", "t").id("b/c").build()?;
    /// assert_eq!(one.dedup_id(), "a%2Fb/c");
    /// assert_eq!(other.dedup_id(), "a/b/c");
    /// # Ok::<(), sendoff_core::Error>(())
    /// ```
    #[must_use]
    pub fn dedup_id(&self) -> String {
        let (source, id) = (self.source(), self.id());
        let mut encoded = String::with_capacity(source.len() + 1 + id.len());
        if source.contains(['%', '/']) {
            for character in source.chars() {
                match character {
                    '%' => encoded.push_str("%25"),
                    '/' => encoded.push_str("%2F"),
                    other => encoded.push(other),
                }
            }
        } else {
            encoded.push_str(source);
        }
        encoded.push('/');
        encoded.push_str(id);
        encoded
    }

    /// Whether this is an internal task, which the relay runs instead of publishing.
    #[must_use]
    pub fn is_reserved(&self) -> bool {
        self.topic().starts_with(RESERVED_PREFIX)
    }

    /// The size of the body, headers and names in bytes, used for memory limits.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.body.len() + self.headers.size_bytes() + self.names.size_bytes()
    }
}

/// Builds a [`Message`]. Nothing is checked before [`MessageBuilder::build`].
#[derive(Debug, Clone)]
#[must_use = "a message is built by `build` and sent by an outbox"]
pub struct MessageBuilder {
    id: Option<String>,
    source: String,
    topic: String,
    key: Option<String>,
    headers: Headers,
    body: Bytes,
    due_at: Option<Timestamp>,
    limits: Limits,
    reserved: bool,
    /// Whether `build` records the current span in the headers.
    #[cfg(feature = "opentelemetry")]
    traced: bool,
}

impl MessageBuilder {
    /// Sets the id. Use a stable one so that a retried request cannot send a second message.
    pub fn id(mut self, id: impl Into<String>) -> Self {
        self.id = Some(id.into());
        self
    }

    /// Sets the ordering key.
    pub fn key(mut self, key: impl Into<String>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Sets a header; an earlier value of the same name is replaced.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.set(name, value);
        self
    }

    /// Sets all headers at once.
    pub fn headers(mut self, headers: Headers) -> Self {
        self.headers = headers;
        self
    }

    /// Sets the body.
    pub fn body(mut self, body: impl Into<Bytes>) -> Self {
        self.body = body.into();
        self
    }

    /// Delays delivery until `due_at`, by the database's clock.
    pub fn due_at(mut self, due_at: Timestamp) -> Self {
        self.due_at = Some(due_at);
        self
    }

    /// Replaces [`Limits::default`].
    pub fn limits(mut self, limits: Limits) -> Self {
        self.limits = limits;
        self
    }

    /// Allows a reserved topic, for internal tasks.
    pub fn reserved(mut self) -> Self {
        self.reserved = true;
        self
    }

    /// Makes `build` record the current span's context.
    #[cfg(feature = "opentelemetry")]
    pub(crate) fn traced(mut self) -> Self {
        self.traced = true;
        self
    }

    #[cfg(not(feature = "opentelemetry"))]
    pub(crate) fn traced(self) -> Self {
        self
    }

    /// Validates and builds the message. It drops the header [`BrokerRecord::HEADER`], which would
    /// describe another message.
    ///
    /// # Errors
    /// [`ErrorKind::TooLarge`] if a limit is exceeded. [`ErrorKind::Invalid`] if a name is empty or
    /// contains a control character, the topic starts with [`RESERVED_PREFIX`], or a header fails
    /// [`Headers::check`].
    pub fn build(self) -> Result<Message> {
        #[cfg(feature = "opentelemetry")]
        let this = self.with_current_span();
        #[cfg(not(feature = "opentelemetry"))]
        let this = self;
        this.checked()
    }

    #[cfg(feature = "opentelemetry")]
    fn with_current_span(mut self) -> Self {
        if self.traced {
            trace_context::add_current(&mut self.headers, &self.topic, self.due_at.is_some());
        }
        self
    }

    fn checked(self) -> Result<Message> {
        // Generate the id late, so that clones of a builder get different ids.
        let id = self.id.unwrap_or_else(|| Uuid::now_v7().to_string());
        let parts = StoredMessage {
            id: &id,
            source: &self.source,
            topic: &self.topic,
            key: self.key.as_deref(),
            headers: self.headers.without_record(),
            body: self.body,
            due_at: self.due_at,
        };
        let message = Message::checked(parts, self.limits)?;
        if message.is_reserved() && !self.reserved {
            return Err(Error::invalid(
                OPERATION,
                format!("topics that begin with {RESERVED_PREFIX} are reserved"),
            ));
        }
        Ok(message)
    }
}

const OPERATION: &str = "checking a message";

fn check_name(what: &'static str, name: &str, bytes_max: usize) -> Result<()> {
    if name.is_empty() {
        return Err(Error::invalid(OPERATION, format!("the {what} is empty")));
    }
    // Fast path: nearly every name is ASCII.
    let plain = name.bytes().all(|byte| matches!(byte, b' '..=b'~'));
    if !plain && name.chars().any(char::is_control) {
        return Err(Error::invalid(OPERATION, format!("the {what} has a control character")));
    }
    check_size(what, name, bytes_max)
}

/// A key is compared but never parsed, so any text without NUL is valid, even an empty string.
fn check_key(key: &str) -> Result<()> {
    if key.contains('\0') {
        return Err(Error::invalid(OPERATION, "the key has a NUL"));
    }
    check_size("key", key, Limits::KEY_BYTES_MAX)
}

fn check_size(what: &'static str, name: &str, bytes_max: usize) -> Result<()> {
    if name.len() > bytes_max {
        return Err(Error::new(ErrorKind::TooLarge, OPERATION)
            .detail(format!("the {what} has {} bytes, the limit is {bytes_max}", name.len())));
    }
    Ok(())
}
