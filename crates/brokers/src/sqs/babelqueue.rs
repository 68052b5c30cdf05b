//! BabelQueue's SQS binding.
//!
//! An envelope's headers are set before its target is known. For SQS, the binding adds
//! `bq-created-at` and types two attributes as numbers.

use sendoff_core::Message;
use serde::Deserialize;

const SCHEMA_VERSION: &str = "bq-schema-version";
const CREATED_AT: &str = "bq-created-at";
const COPIED: [&str; 5] =
    ["bq-job", "bq-trace-id", "bq-message-id", SCHEMA_VERSION, "bq-source-lang"];
/// Set on every envelope, but not part of the binding.
pub(super) const ATTEMPTS: &str = "bq-attempts";

#[derive(Deserialize)]
struct Envelope {
    meta: Meta,
}

#[derive(Deserialize)]
struct Meta {
    created_at: i64,
}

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
    let headers = message.headers();
    if headers.get(ATTEMPTS).is_none() || headers.get(CREATED_AT).is_some() {
        return None;
    }
    let at = serde_json::from_slice::<Envelope>(message.body()).ok()?.meta.created_at;
    (at > 0).then(|| (CREATED_AT.to_owned(), at.to_string()))
}
