//! Envelope setters. The trace id has none, because it must be the same on every hop.

use super::codec::{FORBIDDEN, META_FORBIDDEN};
use super::{Envelope, EnvelopeError, KEYS, META_KEYS};
use crate::babelqueue::dead_letter::DeadLetter;
use crate::json::{Json, Object};

impl Envelope {
    /// Sets the attempt count.
    #[must_use]
    pub fn with_attempts(self, attempts: i64) -> Self {
        self.set("attempts", attempts.into())
    }

    /// Replaces the data, for example after encrypting its fields.
    #[must_use]
    pub fn with_data(self, data: Object) -> Self {
        self.set("data", data.into())
    }

    /// Sets the id, so that a retried request can produce the same message.
    #[must_use]
    pub fn with_id(self, id: &str) -> Self {
        self.set_meta("id", id.into())
    }

    /// Sets the language, which defaults to [`LANG`](crate::babelqueue::LANG).
    #[must_use]
    pub fn with_lang(self, lang: &str) -> Self {
        self.set_meta("lang", lang.into())
    }

    /// Sets the creation time, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn with_created_at_ms(self, created_at_ms: i64) -> Self {
        self.set_meta("created_at", created_at_ms.into())
    }

    /// Sets a top-level key that the contract does not define.
    ///
    /// # Errors
    /// [`EnvelopeError::OwnKey`] for a key of the contract or `urn`, and
    /// [`EnvelopeError::ForbiddenKey`].
    pub fn with_extra(self, key: &str, value: impl Into<Json>) -> Result<Self, EnvelopeError> {
        if KEYS.contains(&key) || key == "urn" {
            return Err(EnvelopeError::OwnKey(key.to_owned()));
        }
        if FORBIDDEN.iter().any(|(forbidden, _)| *forbidden == key) {
            return Err(EnvelopeError::ForbiddenKey(key.to_owned()));
        }
        Ok(self.set(key, value.into()))
    }

    /// Sets a `meta` key that the contract does not define.
    ///
    /// # Errors
    /// [`EnvelopeError::OwnKey`] for a key of the contract, [`EnvelopeError::ForbiddenKey`] and
    /// [`EnvelopeError::RepeatedKey`]. A decoded key may be replaced.
    pub fn with_meta_extra(
        mut self,
        key: &str,
        value: impl Into<Json>,
    ) -> Result<Self, EnvelopeError> {
        if META_KEYS.contains(&key) {
            return Err(EnvelopeError::OwnKey(key.to_owned()));
        }
        if META_FORBIDDEN.iter().any(|(forbidden, _)| *forbidden == key) {
            return Err(EnvelopeError::ForbiddenKey(key.to_owned()));
        }
        if self.meta_written.iter().any(|written| written == key) {
            return Err(EnvelopeError::RepeatedKey(key.to_owned()));
        }
        self.meta_written.push(key.to_owned());
        Ok(self.set_meta(key, value.into()))
    }

    /// Returns a copy with this `dead_letter` block.
    #[must_use]
    pub fn annotate(&self, dead_letter: &DeadLetter) -> Self {
        self.clone().set("dead_letter", dead_letter.write().into())
    }

    /// Returns the queue to name in a dead letter: `meta.queue`, or else `consumed_from`.
    #[must_use]
    pub fn original_queue<'a>(&'a self, consumed_from: &'a str) -> &'a str {
        if self.queue().is_empty() { consumed_from } else { self.queue() }
    }

    /// Returns a copy without the `dead_letter` block and with zero attempts.
    #[must_use]
    pub fn reset(&self) -> Self {
        let mut fields = self.fields.clone();
        fields.remove("dead_letter");
        Self { fields, forbidden: Vec::new(), meta_written: Vec::new() }.with_attempts(0)
    }

    fn set(mut self, key: &str, value: Json) -> Self {
        self.fields.set(key, value);
        Self { fields: Self::ordered(self.fields).fields, ..self }
    }

    /// Sets a key of `meta`, creating `meta` if necessary.
    fn set_meta(self, key: &str, value: Json) -> Self {
        let mut meta =
            self.fields.get("meta").and_then(Json::as_object).cloned().unwrap_or_default();
        meta.set(key, value);
        self.set("meta", meta.into())
    }
}
