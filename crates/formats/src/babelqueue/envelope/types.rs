//! Checks the types of the members that the contract defines.

use super::{Envelope, EnvelopeError};
use crate::json::Json;

const OBJECTS: [&str; 3] = ["data", "meta", "dead_letter"];
const STRINGS: [&str; 9] = [
    "trace_id",
    "meta.id",
    "meta.queue",
    "meta.lang",
    "dead_letter.reason",
    "dead_letter.error",
    "dead_letter.exception",
    "dead_letter.original_queue",
    "dead_letter.lang",
];
const INTEGERS: [&str; 5] = [
    "attempts",
    "meta.schema_version",
    "meta.created_at",
    "dead_letter.failed_at",
    "dead_letter.attempts",
];

impl Envelope {
    /// Checks that each member of the contract is absent, null or of its type. The getters would
    /// read any other value as empty or 0. [`Envelope::receive`] includes this check.
    ///
    /// # Errors
    /// [`EnvelopeError::Mistyped`] with the first such member.
    pub fn check_types(&self) -> Result<(), EnvelopeError> {
        self.check_each(&OBJECTS, |value| value.as_object().is_some())?;
        self.check_each(&STRINGS, |value| value.as_str().is_some())?;
        self.check_each(&INTEGERS, |value| value.as_i64().is_some())
    }

    fn check_each(
        &self,
        paths: &[&'static str],
        fits: fn(&Json) -> bool,
    ) -> Result<(), EnvelopeError> {
        let member = |path: &str| match path.split_once('.') {
            Some((outer, inner)) => self.fields.get(outer)?.as_object()?.get(inner),
            None => self.fields.get(path),
        };
        let is_wrong =
            |path: &&str| member(path).is_some_and(|value| !value.is_null() && !fits(value));
        paths
            .iter()
            .copied()
            .find(is_wrong)
            .map_or(Ok(()), |path| Err(EnvelopeError::Mistyped(path)))
    }
}
