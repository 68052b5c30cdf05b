//! The outcome that an acknowledgement reports for its member.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize};

use super::json::Json;
use super::refusal::{Refusal, RefusalCode};
use super::{Answer, OUTCOME_BYTES_MAX};

/// A member's outcome: success or failure, an error message and a small result.
///
/// A failure resolves its member just as a success does. The encoded size is limited to
/// [`OUTCOME_BYTES_MAX`] bytes; store anything larger elsewhere and send a reference as the result.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Fields")]
pub struct Outcome {
    ok: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    result: Option<Json>,
    // These two decide whether the outcome is accepted, and are never stored.
    #[serde(skip)]
    run: Option<Box<str>>,
    #[serde(skip)]
    unreadable: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Fields {
    #[serde(default, deserialize_with = "not_null")]
    ok: Option<bool>,
    error: Option<String>,
    result: Option<Json>,
}

fn not_null<'de, D: Deserializer<'de>>(from: D) -> Result<Option<bool>, D::Error> {
    bool::deserialize(from).map(Some)
}

impl From<Fields> for Outcome {
    fn from(Fields { ok, error, result }: Fields) -> Self {
        Self { result, ..Self::reported(ok, error) }
    }
}

impl Outcome {
    /// A success.
    #[must_use]
    pub fn ok() -> Self {
        Self { ok: true, error: None, result: None, run: None, unreadable: false }
    }

    /// A failure.
    #[must_use]
    pub fn failed() -> Self {
        Self { ok: false, ..Self::ok() }
    }

    /// The outcome of an answer that may lack `ok`. It is then a failure if it has a non-empty error.
    #[must_use]
    pub fn reported(ok: Option<bool>, error: Option<String>) -> Self {
        let ok = ok.unwrap_or_else(|| error.as_deref().is_none_or(str::is_empty));
        Self { ok, error, ..Self::ok() }
    }

    /// Like [`Outcome::reported`], for the fields of a JSON object. An `error` of any type is stored
    /// as text. Besides `""`, the values `null`, `false`, `0` and `[]` count as empty.
    ///
    /// # Errors
    /// [`RefusalCode::Invalid`] if `ok` is absent and the error is `{}`. That can mean no error,
    /// but it is also how JavaScript serializes an exception.
    pub fn from_fields(
        ok: Option<bool>,
        error: Option<&Json>,
        result: Option<Json>,
    ) -> Answer<Self> {
        let compact_error = error.cloned().map(Json::compact);
        let ok = match (ok, compact_error.as_ref().map(Json::as_str)) {
            (None, Some("{}")) => {
                let detail = "ok is required if the error is an empty object";
                return Err(Refusal::new(RefusalCode::Invalid, detail));
            }
            (None, Some("null" | "false" | "0" | "[]")) => Some(true),
            _ => ok,
        };

        Ok(Self { result, ..Self::reported(ok, error.map(Json::to_text)) })
    }

    /// For a probe that found an answer it cannot read. Every store refuses it, so the member stays
    /// pending. `reason` should name the object and must not quote its content.
    #[must_use]
    pub fn unreadable(reason: impl Into<String>) -> Self {
        Self { unreadable: true, ..Self::failed().with_error(reason) }
    }

    /// Restricts the acknowledgement to one run of the barrier ([`super::Status::incarnation`]). A
    /// later barrier that reuses the id refuses it with `conflict`.
    #[must_use]
    pub fn for_run(mut self, run: impl Into<String>) -> Self {
        self.run = Some(run.into().into());
        self
    }

    /// The run that it is restricted to.
    #[must_use]
    pub fn run(&self) -> Option<&str> {
        self.run.as_deref()
    }

    /// Sets the error text.
    #[must_use]
    pub fn with_error(mut self, error: impl Into<String>) -> Self {
        self.error = Some(error.into());
        self
    }

    /// Sets the result.
    #[must_use]
    pub fn with_result(mut self, result: Json) -> Self {
        self.result = Some(result);
        self
    }

    /// Removes a result that cannot be stored, and says so at the end of the error.
    #[must_use]
    pub fn omit_result(self) -> Self {
        let note = "(result omitted)";
        let error = self.error().map_or_else(|| note.to_owned(), |error| format!("{error} {note}"));
        Self { error: Some(error), result: None, ..self }
    }

    /// Makes an outcome fit its limit, as [`Outcome::encode`] does. The result loses its white space.
    /// A failure must resolve its member, so it also loses a result that cannot be stored, and its
    /// error is shortened to end with `...`.
    #[must_use]
    pub fn truncate_error(mut self) -> Self {
        fn size(value: &impl Serialize) -> usize {
            serde_json::to_vec(value).map_or(usize::MAX, |encoded| encoded.len())
        }
        if self.unreadable || self.encode_verbatim().is_ok() {
            return self;
        }
        self.result = self.result.map(Json::compact);
        if self.ok {
            return self;
        }
        let error = self.error.take();
        self.error = error.as_ref().map(|_| "...".to_owned());
        let has_room = self.encode_verbatim().is_ok();
        self.error = error;
        if !has_room {
            self = self.omit_result();
        }
        if size(&self) <= OUTCOME_BYTES_MAX {
            return self;
        }
        let Some(mut error) = self.error.take() else { return self };
        let mut total = size(&self.clone().with_error("..."));
        let end = error.char_indices().find(|(_, character)| {
            // Without the quotes.
            total = total.saturating_add(size(character) - 2);
            total > OUTCOME_BYTES_MAX
        });
        error.truncate(end.map_or(error.len(), |(at, _)| at));
        self.with_error(error + "...")
    }

    /// Whether it is a success.
    #[must_use]
    pub fn is_ok(&self) -> bool {
        self.ok
    }

    /// The error text.
    #[must_use]
    pub fn error(&self) -> Option<&str> {
        self.error.as_deref()
    }

    /// The result.
    #[must_use]
    pub fn result(&self) -> Option<&Json> {
        self.result.as_ref()
    }

    /// Encodes the outcome for storage: a JSON object with `ok`, plus `error` and `result` if set.
    /// The size limit applies to this form, after [`Outcome::truncate_error`].
    ///
    /// # Errors
    /// For a success, a [`Refusal`] with [`RefusalCode::TooLarge`] over the limit, or [`RefusalCode::Invalid`] for
    /// a result that a continuation could not decode.
    pub fn encode(&self) -> Answer<String> {
        self.encode_verbatim().or_else(|_| self.clone().truncate_error().encode_verbatim())
    }

    fn encode_verbatim(&self) -> Answer<String> {
        if self.unreadable {
            return Err(Refusal::new(RefusalCode::Invalid, self.error().unwrap_or_default()));
        }
        let encoded = serde_json::to_string(self)
            .map_err(|error| Refusal::new(RefusalCode::Invalid, error.to_string()))?;
        if encoded.len() > OUTCOME_BYTES_MAX {
            return Err(Refusal::new(
                RefusalCode::TooLarge,
                format!(
                    "the outcome has {} bytes as JSON, the limit is {OUTCOME_BYTES_MAX}; store \
                     large results elsewhere and send a reference",
                    encoded.len()
                ),
            ));
        }
        if let Some(result) = &self.result {
            result.check("result")?;
        }
        Ok(encoded)
    }

    /// [`Outcome::encode`] for a store whose barrier is at the run `current`.
    ///
    /// # Errors
    /// Also [`RefusalCode::Conflict`] if the outcome is for another run.
    pub fn encode_for_run(&self, current: &str) -> Answer<String> {
        if self.run().is_some_and(|run| !run.trim().eq_ignore_ascii_case(current)) {
            let detail = "the acknowledgement is for another run of the barrier";
            return Err(Refusal::new(RefusalCode::Conflict, detail));
        }
        self.encode()
    }

    /// Decodes a stored outcome. Invalid text becomes a failure with an explanatory error.
    #[must_use]
    pub fn decode(encoded: &str) -> Self {
        serde_json::from_str(encoded)
            .unwrap_or_else(|_| Self::failed().with_error("the stored outcome cannot be decoded"))
    }

    /// Returns whether the outcomes differ as stored, ignoring the result's JSON formatting.
    #[must_use]
    pub fn differs(&self, other: &Self) -> bool {
        let (own, other) = (self.clone().truncate_error(), other.clone().truncate_error());
        let same_result = match (&own.result, &other.result) {
            (Some(one), Some(another)) => one.same_value(another),
            (None, None) => true,
            _ => false,
        };
        own.ok != other.ok || own.error != other.error || !same_result
    }
}

impl fmt::Debug for Outcome {
    /// Omits the error and result, since user data must not be logged.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Outcome").field("ok", &self.ok).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::{Json, Outcome};
    use crate::barrier::{OUTCOME_BYTES_MAX, RefusalCode};

    #[test]
    fn an_error_without_ok_is_a_failure() {
        for (text, is_ok) in [
            ("{}", true),
            (r#"{"error":""}"#, true),
            (r#"{"error":"declined"}"#, false),
            (r#"{"ok":true,"error":"late"}"#, true),
        ] {
            assert_eq!(serde_json::from_str::<Outcome>(text).unwrap().is_ok(), is_ok, "{text}");
        }
        assert_eq!(Outcome::ok().encode().unwrap(), r#"{"ok":true}"#);
    }

    #[test]
    fn an_error_of_any_type_is_a_failure_unless_it_is_empty() {
        let read = |ok, error: &str| {
            let error = Json::parse(error).unwrap();
            Outcome::from_fields(ok, Some(&error), None).ok().map(|outcome| outcome.is_ok())
        };

        for error in [r#""declined""#, "422", "true", r#"{"code":7}"#, "[1]"] {
            assert_eq!((read(None, error), read(Some(true), error)), (Some(false), Some(true)));
        }
        for error in [r#""""#, "null", "false", "0", "[ ]"] {
            assert_eq!((read(None, error), read(Some(false), error)), (Some(true), Some(false)));
        }
        assert_eq!(read(None, "{ }"), None);
    }

    #[test]
    fn the_limit_is_on_the_encoded_bytes() {
        let around = r#"{"ok":true,"error":""}"#.len();
        let fits = Outcome::ok().with_error("x".repeat(OUTCOME_BYTES_MAX - around));
        assert_eq!(fits.encode().unwrap().len(), OUTCOME_BYTES_MAX);
        let over = Outcome::ok().with_error("x".repeat(OUTCOME_BYTES_MAX - around + 1));
        assert_eq!(over.encode().unwrap_err().code(), RefusalCode::TooLarge);
        let escaped = Outcome::ok().with_error("\u{1}".repeat(OUTCOME_BYTES_MAX / 6));
        assert_eq!(escaped.encode().unwrap_err().code(), RefusalCode::TooLarge);
    }

    #[test]
    fn a_truncated_error_fills_the_limit() {
        for unit in ["x", "\u{1}", "\u{1f600}", "\""] {
            let long = Outcome::failed().with_error(unit.repeat(OUTCOME_BYTES_MAX));
            let long = long.with_result(Json::parse("[1]").unwrap());
            let size = long.truncate_error().encode().unwrap().len();
            assert!(size > OUTCOME_BYTES_MAX - 6, "{unit:?}: {size}");
        }
        let short = Outcome::failed().with_error("no");
        assert_eq!(short.clone().truncate_error(), short);
    }

    #[test]
    fn what_was_encoded_decodes_to_the_same() {
        let outcome = Outcome::failed()
            .with_error("a \0 b")
            .with_result(Json::parse("12345678901234567890").unwrap());
        assert_eq!(Outcome::decode(&outcome.encode().unwrap()), outcome);
    }

    #[test]
    fn outcomes_are_compared_by_value() {
        let with = |text: &str| Outcome::ok().with_result(Json::parse(text).unwrap());
        assert!(!with(r#"{"a":1}"#).differs(&with(r#"{ "a": 1 }"#)));
        assert!(with("1").differs(&with("2")));
        assert!(Outcome::ok().differs(&Outcome::failed()));
    }
}
