//! Turns bytes into text. A byte order mark selects UTF-16, and all other text must be UTF-8.

use std::borrow::Cow;
use std::fmt::Display;
use std::io::{self, ErrorKind};

use encoding_rs::{Encoding, UTF_8};

/// The byte order mark, which Windows programs write at the start of a text file.
pub const BYTE_ORDER_MARK: &str = "\u{feff}";

/// Decodes a whole text, and drops its byte order mark.
///
/// # Errors
/// The text is in another encoding, or has a NUL. The error names the line, and never quotes it.
pub fn decode(bytes: &[u8]) -> io::Result<Cow<'_, str>> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    let line_of = |position| text[..position].split('\n').count();

    if let Some(position) = text.find('\0') {
        return Err(has_nul(line_of(position)));
    }
    match text.find(char::REPLACEMENT_CHARACTER) {
        Some(position) if is_malformed => Err(malformed(line_of(position), encoding)),
        _ => Ok(text),
    }
}

/// A NUL usually comes from UTF-16 without a byte order mark, or from UTF-32.
pub(super) fn has_nul(line: impl Display) -> io::Error {
    unsupported(&format!("line {line} has a NUL, as UTF-16 without a byte order mark would"))
}

pub(super) fn malformed(line: impl Display, encoding: &'static Encoding) -> io::Error {
    unsupported(&format!("line {line} is not {}", encoding.name()))
}

fn unsupported(why: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("{why}; save it as UTF-8"))
}
