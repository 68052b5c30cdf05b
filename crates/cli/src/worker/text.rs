//! Makes an application's text safe to parse. The fuzzer includes this file.

use std::io::{BufRead, Read};

const LINE_BYTES_MAX: usize = 1 << 20;
const STRING_BYTES_MAX: usize = 64 << 10;

#[derive(Debug)]
pub(super) struct TooLong;

/// Reads a line of JSON and cuts its long strings. Returns `None` at the end of the input, where a
/// parent that was killed may leave half a line.
pub(super) fn read_line(input: impl BufRead) -> Result<Option<String>, TooLong> {
    let mut line = Vec::new();
    // Where the open string began, and how many bytes are left of its current escape.
    let (mut string_at, mut escape, mut is_kept) = (None, 0, true);
    let mut previous = 0;
    for byte in Read::bytes(input).map_while(Result::ok) {
        match (byte, string_at) {
            (b'\n', _) => return Ok(Some(well_formed(&line))),
            (b'u', _) if escape == 1 && previous == b'\\' => escape = 4,
            _ if escape > 0 => escape -= 1,
            (b'"', _) => (string_at, is_kept) = (string_at.xor(Some(line.len())), true),
            (_, Some(at)) => {
                (escape, is_kept) = (u8::from(byte == b'\\'), line.len() - at <= STRING_BYTES_MAX);
            }
            (_, None) => {}
        }
        previous = byte;
        line.extend(is_kept.then_some(byte));
        if line.len() >= LINE_BYTES_MAX {
            return Err(TooLong);
        }
    }
    Ok(None)
}

/// Replaces invalid UTF-8 and lone surrogates, which cutting a string leaves.
fn well_formed(line: &[u8]) -> String {
    let mut line = String::from_utf8_lossy(line).into_owned();
    let mut from = 0;
    while let Some(at) = line.get(from..).and_then(|rest| Some(from + rest.find('\\')?)) {
        let unit = |at| u16::from_str_radix(line.get(at..at + 6)?.strip_prefix("\\u")?, 16).ok();
        from = at + 2;
        match (unit(at), unit(at + 6)) {
            (Some(0xd800..=0xdbff), Some(0xdc00..=0xdfff)) => from = at + 12,
            (Some(0xd800..=0xdfff), _) => line.replace_range(from..at + 6, "fffd"),
            _ => {}
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_string_is_cut_between_escapes() {
        for unit in ["a", "\\\\", "\\\\u", "\\\"", "\\u00e9", "\\ud83d\\ude00", "é"] {
            for start in 0..12 {
                let text = "x".repeat(start) + &unit.repeat(70_000);
                let line = read_line(format!("[\"{text}\", 7]\n").as_bytes()).unwrap().unwrap();
                assert!(line.len().abs_diff(STRING_BYTES_MAX) < 20, "{unit}");
                assert_eq!(serde_json::from_str::<(String, u8)>(&line).unwrap().1, 7);
            }
        }
        let whole = format!("\"{}\"", "a".repeat(STRING_BYTES_MAX));
        assert_eq!(read_line(format!("{whole}\n").as_bytes()).unwrap().unwrap(), whole);
    }

    #[test]
    fn a_line_has_a_limit() {
        let line = |bytes| read_line((" ".repeat(bytes - 1) + "\n").as_bytes());
        assert!(line(LINE_BYTES_MAX).is_ok() && line(LINE_BYTES_MAX + 1).is_err());
    }
}
