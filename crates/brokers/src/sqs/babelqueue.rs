//! BabelQueue's SQS binding.
//!
//! An envelope's headers are set before its target is known. For SQS, the binding adds
//! `bq-created-at` and types two attributes as numbers.

use sendoff_core::Message;

pub(super) use crate::babelqueue::ATTEMPTS;
use crate::babelqueue::Envelope;

const SCHEMA_VERSION: &str = "bq-schema-version";
const CREATED_AT: &str = "bq-created-at";
const COPIED: [&str; 5] =
    ["bq-job", "bq-trace-id", "bq-message-id", SCHEMA_VERSION, "bq-source-lang"];

/// Whether the binding requires this attribute.
pub(super) fn is_required(name: &str) -> bool {
    name == CREATED_AT || COPIED.contains(&name)
}

pub(super) fn is_number(name: &str, value: &str) -> bool {
    // SQS trims leading zeros, which would change the value.
    [SCHEMA_VERSION, CREATED_AT].contains(&name)
        && value.parse::<i64>().is_ok_and(|number| number.to_string() == value)
}

/// The attribute that an envelope's headers lack.
pub(super) fn created_at(message: &Message) -> Option<(String, String)> {
    if message.headers().get(CREATED_AT).is_some() {
        return None;
    }
    let at = Envelope::of(message)?.meta.created_at?;
    Some((CREATED_AT.to_owned(), at.to_string()))
}
