//! Looks at raw CSV before the `csv` crate does, which accepts any quoting and any record size.

use crate::document::meter::Meter;
use crate::document::text::{Lines, invalid, too_large};
use crate::value::Halt;

/// As many as a spreadsheet has.
pub(crate) const COLUMNS_MAX: usize = 16_384;
/// The delimiters that are recognised in a header.
const USUAL: [u8; 4] = *b",;\t|";
/// How much of the header is examined for them.
const SAMPLE_BYTES: usize = 64 << 10;

/// Parses a delimiter: one ASCII character that has no other meaning.
pub(crate) fn delimiter(text: &str) -> Option<u8> {
    match text.as_bytes() {
        [byte] if !b"\"\r\n".contains(byte) => Some(*byte),
        _ => None,
    }
}

/// Returns the text after its first line.
pub(super) fn after_line(text: &str) -> &str {
    let rest = &text[memchr::memchr2(b'\r', b'\n', text.as_bytes()).unwrap_or(text.len())..];
    rest.strip_prefix("\r\n").or_else(|| rest.get(1..)).unwrap_or_default()
}

/// Reads Excel's `sep=;` line, if the text starts with one.
pub(super) fn declared_delimiter(text: &str) -> Option<u8> {
    let line = text[..text.len() - after_line(text).len()].trim_end_matches(['\r', '\n']);
    let line = line.strip_prefix('"').and_then(|line| line.strip_suffix('"')).unwrap_or(line);
    let (word, rest) = line.split_at_checked(4)?;
    delimiter(rest).filter(|_| word.eq_ignore_ascii_case("sep="))
}

/// Returns the most frequent of the usual delimiters in the header, outside quotes.
pub(super) fn detect_delimiter(header: &str) -> Result<u8, Halt> {
    let (mut counts, mut quoted) = (USUAL.map(|delimiter| (0, delimiter)), false);
    let mut is_blank = true;
    for byte in header.trim_start().bytes().take(SAMPLE_BYTES) {
        quoted ^= byte == b'"';
        is_blank &= byte == b'"' || byte.is_ascii_whitespace();
        if quoted {
            continue;
        }
        if matches!(byte, b'\r' | b'\n') && !is_blank {
            break;
        }
        if let Some((count, _)) = counts.iter_mut().find(|(_, usual)| *usual == byte) {
            *count += 1;
        }
    }
    counts.sort_unstable();
    match counts {
        [.., (0, _)] => Ok(b','),
        [.., (second, _), (most, delimiter)] if most > second => Ok(delimiter),
        _ => Err(invalid("the header has several possible delimiters; set the delimiter option")),
    }
}

/// Checks the record that starts at `start`, and returns its end.
pub(super) fn record_end(
    meter: &Meter<'_>,
    lines: &mut Lines<'_>,
    bytes: &[u8],
    start: usize,
    delimiter: u8,
    quotes: bool,
) -> Result<usize, Halt> {
    let mut at = start;
    for _ in 0..COLUMNS_MAX {
        let field = at;
        // A doubled quote reads as the end of one quoted part and the start of the next.
        while quotes && bytes.get(at) == Some(&b'"') {
            let Some(length) = memchr::memchr(b'"', &bytes[at + 1..]) else {
                let what = "a quoted field is never closed; the file may be truncated";
                return Err(lines.error(field, invalid(what)));
            };
            meter.step(length)?;
            at += length + 2;
        }
        let rest = &bytes[at..];
        let length = memchr::memchr3(delimiter, b'\r', b'\n', rest).unwrap_or(rest.len());
        if at > field && length > 0 {
            let what = "a quoted field has text after its closing quote; a quote is missing or \
                        not doubled, the delimiter is wrong, or the file needs quotes = false";
            return Err(lines.error(field, invalid(what)));
        }
        if quotes && rest[..length].trim_ascii_start().starts_with(b"\"") {
            let what = "a space precedes an opening quote; remove it, or set quotes = false";
            return Err(lines.error(field, invalid(what)));
        }
        meter.step(length)?;
        at += length;
        if bytes.get(at) != Some(&delimiter) {
            return Ok(at);
        }
        at += 1;
    }
    Err(lines.error(start, too_large(format!("the row has more than {COLUMNS_MAX} fields"))))
}
