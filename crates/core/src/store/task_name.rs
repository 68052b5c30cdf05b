//! Reads the name of a task from its message's headers, for frameworks whose tasks share one topic.

use crate::message::Headers;

/// Unlike other headers, it is shown to those who may not see bodies.
pub const HEADER: &str = "sendoff-task";
const CHARS_MAX: usize = 200;

/// Returns the name in these headers.
pub fn find<'a>(mut headers: impl Iterator<Item = (&'a str, &'a str)>) -> Option<String> {
    let (_, name) = headers.find(|(header, name)| *header == HEADER && !name.is_empty())?;
    Some(name.chars().take(CHARS_MAX).collect())
}

/// Returns the name in headers as they are stored. Invalid ones have none.
#[must_use]
pub fn find_in_json(json: &[u8]) -> Option<String> {
    find(Headers::from_json(json).ok()?.iter())
}
