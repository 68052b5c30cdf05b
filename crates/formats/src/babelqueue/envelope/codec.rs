//! Decodes and encodes envelopes.

use super::{Envelope, EnvelopeError, KEYS, META_KEYS};
use crate::babelqueue::gate::{self, Gate, Native};
use crate::babelqueue::whitespace::is_blank;
use crate::json::{Json, Limits, Object};

/// A key that no envelope may carry. It is dropped when decoding and never encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ForbiddenKey(&'static str);

impl ForbiddenKey {
    /// The code of the logged warning.
    pub const CODE: &'static str = "BABELQUEUE_FORBIDDEN_KEY";

    /// Returns the key's JSON pointer, such as `/meta/max_retries`.
    #[must_use]
    pub fn pointer(self) -> &'static str {
        self.0
    }
}

/// Forbidden keys and their pointers, at the top level and in `meta`.
pub(super) const FORBIDDEN: [(&str, &str); 1] = [("timestamp", "/timestamp")];
pub(super) const META_FORBIDDEN: [(&str, &str); 4] = [
    ("max_retries", "/meta/max_retries"),
    ("attempts", "/meta/attempts"),
    ("source", "/meta/source"),
    ("ts", "/meta/ts"),
];

impl Envelope {
    /// Decodes an envelope without validating it; see [`Envelope::accepts`].
    ///
    /// `urn` is used if `job` is missing or blank. A forbidden key is dropped with a warning, and
    /// listed in [`Envelope::forbidden`].
    ///
    /// # Errors
    /// [`EnvelopeError::Malformed`] if the body is not JSON, has trailing data or exceeds
    /// [`Limits::default`]. [`EnvelopeError::NotAnObject`] if it is another JSON value.
    #[doc(alias = "EnvelopeCodec")]
    pub fn decode(body: &[u8]) -> Result<Self, EnvelopeError> {
        Self::decode_within(body, &Limits::default())
    }

    /// Like [`Envelope::decode`], with custom limits.
    ///
    /// # Errors
    /// As for [`Envelope::decode`].
    pub fn decode_within(body: &[u8], limits: &Limits) -> Result<Self, EnvelopeError> {
        let json = Json::parse_within(body, limits).map_err(EnvelopeError::Malformed)?;
        let Json::Object(read) = json else { return Err(EnvelopeError::NotAnObject) };
        if read.get("job").is_some_and(|job| job.as_str().is_none()) {
            tracing::warn!(pointer = "/job", "ignoring a job that is not a string");
        }
        Ok(Self::ordered(read))
    }

    /// Checks a delivery's schema version property, then decodes and validates its body.
    ///
    /// # Errors
    /// [`EnvelopeError::Gated`], those of [`Envelope::decode`], [`EnvelopeError::Refused`] and
    /// [`EnvelopeError::Mistyped`].
    pub fn receive(body: &[u8], version: Native<'_>) -> Result<Self, EnvelopeError> {
        if gate::check(version) == Gate::Reject {
            return Err(EnvelopeError::Gated);
        }
        let envelope = Self::decode(body)?;
        let refusals = envelope.refusals();
        if !refusals.is_empty() {
            return Err(EnvelopeError::Refused(refusals));
        }
        envelope.check_types()?;
        Ok(envelope)
    }

    /// Encodes the envelope as compact JSON: the contract's keys in order, then any others.
    #[must_use]
    #[doc(alias = "EnvelopeCodec")]
    pub fn encode(&self) -> Vec<u8> {
        let mut body = Vec::with_capacity(512);
        crate::json::write_object(&mut body, &self.fields);
        body
    }

    /// Sorts keys into wire order, resolves the `urn` alias and drops forbidden keys.
    pub(super) fn ordered(mut read: Object) -> Self {
        let mut forbidden = Vec::new();
        let has_text = |json: &Json| json.as_str().is_some_and(|text| !is_blank(text));
        match read.remove("urn") {
            Some(_) if read.get("job").is_some_and(has_text) => {
                forbidden.push(ForbiddenKey("/urn"))
            }
            Some(alias) if has_text(&alias) => drop(read.set("job", alias)),
            _ => {}
        }
        drop_forbidden(&mut read, &FORBIDDEN, &mut forbidden);
        if let Some(Json::Object(meta)) = read.get_mut("meta") {
            drop_forbidden(meta, &META_FORBIDDEN, &mut forbidden);
            in_order(meta, &META_KEYS);
        }
        in_order(&mut read, &KEYS);
        for key in &forbidden {
            tracing::warn!(
                code = ForbiddenKey::CODE,
                pointer = key.pointer(),
                "dropped a forbidden envelope key"
            );
        }
        Self { fields: read, forbidden, meta_written: Vec::new() }
    }
}

fn drop_forbidden(
    fields: &mut Object,
    keys: &[(&str, &'static str)],
    dropped: &mut Vec<ForbiddenKey>,
) {
    for (key, pointer) in keys {
        if fields.remove(key).is_some() {
            dropped.push(ForbiddenKey(pointer));
        }
    }
}

/// Moves `keys` to the front in this order, keeping the order of the rest.
fn in_order(fields: &mut Object, keys: &[&str]) {
    let mut place = 0;
    for key in keys {
        if fields.place(key, place) {
            place += 1;
        }
    }
}
