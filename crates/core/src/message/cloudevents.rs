//! The encoding of `ce-*` header values in the CloudEvents HTTP and NATS bindings.
//!
//! It applies on the wire only. A [`Message`](crate::Message) holds the plain values.

use std::borrow::Cow;

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};

use super::headers::Headers;

const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'%');

/// Whether these are the headers of a CloudEvent in binary mode.
#[must_use]
pub fn is_event(headers: &Headers) -> bool {
    headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("ce-specversion"))
}

/// Whether an event's header of this name carries an attribute.
#[must_use]
pub fn is_attribute(name: &str) -> bool {
    name.get(..3).is_some_and(|prefix| prefix.eq_ignore_ascii_case("ce-"))
}

/// Percent-encodes spaces, `"`, `%` and everything outside printable ASCII.
#[must_use]
pub fn encode(value: &str) -> Cow<'_, str> {
    utf8_percent_encode(value, ESCAPED).into()
}

/// Unquotes a value, then percent-decodes it once. `None` if the result is not UTF-8.
#[must_use]
pub fn decode(value: &str) -> Option<String> {
    let quoted = value.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    let unquoted = quoted.map_or(Cow::Borrowed(value), |quoted| {
        let mut rest = quoted.chars();
        std::iter::from_fn(|| {
            rest.next().and_then(|c| if c == '\\' { rest.next() } else { Some(c) })
        })
        .collect()
    });
    percent_decode_str(&unquoted).decode_utf8().ok().map(Cow::into_owned)
}
