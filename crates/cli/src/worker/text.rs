//! Makes an application's text safe to parse and to show. The fuzzer includes this file.

use std::io::{BufRead, Read};

const LINE_BYTES_MAX: usize = 1 << 20;
const STRING_BYTES_MAX: usize = 64 << 10;
/// What is quoted after one of these words is a name, not a value.
const NAMING: [&str; 11] = [
    "class",
    "column",
    "constraint",
    "field",
    "key",
    "parameter",
    "property",
    "relation",
    "schema",
    "table",
    "type",
];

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

/// Returns an error's first line, without the values that it and its causes quote.
pub(super) fn without_values(error: &str) -> String {
    const CAUSED_BY: &str = "; caused by ";
    let line = error.trim_start().lines().next().unwrap_or_default();
    Vec::from_iter(line.split(CAUSED_BY).map(without_quoted)).join(CAUSED_BY)
}

/// A value may itself contain quotes, so this drops everything from the first value to the last
/// quote, apart from a final name.
fn without_quoted(line: &str) -> String {
    let mut quotes = line.match_indices(['"', '\'']).map(|(at, _)| at).filter(|at| {
        let is_apostrophe = line[*at..].starts_with('\'')
            && line[..*at].ends_with(char::is_alphabetic)
            && line[at + 1..].starts_with(char::is_alphabetic);
        !is_apostrophe
    });
    let is_name = |open: usize, close: usize| {
        let word = line[..open].trim_end().rsplit(' ').next().unwrap_or_default();
        NAMING.iter().any(|naming| word.eq_ignore_ascii_case(naming))
            && line[open + 1..close].chars().all(|c| c.is_alphanumeric() || "_.$".contains(c))
    };
    while let Some(open) = quotes.next() {
        let Some(close) = quotes.next() else { return format!("{}...", &line[..open]) };
        if !is_name(open, close) {
            let mut rest = Vec::from_iter([close].into_iter().chain(quotes));
            while let [_, .., name, end] = rest[..]
                && is_name(name, end)
            {
                rest.truncate(rest.len() - 2);
            }
            // If the last quote is of another kind, the line ends inside the value.
            let end = rest.last().filter(|at| line.as_bytes()[**at] == line.as_bytes()[open]);
            return format!("{}...{}", &line[..open], end.map_or("", |at| &line[at + 1..]));
        }
    }
    line.to_owned()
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

    #[test]
    fn values_are_dropped_and_names_stay() {
        for (error, expected) in [
            ("can't reach the mailer\nDetail: (a)=(b)", "can't reach the mailer"),
            (r#"relation "orders" does not exist"#, r#"relation "orders" does not exist"#),
            (r#"bad integer: "a"b" (SQLSTATE 22P02)"#, "bad integer: ... (SQLSTATE 22P02)"),
            ("Duplicate entry 'O'Brien' for key 'u.name'", "Duplicate entry ... for key 'u.name'"),
            (r#"Post "https://a/?token=b": refused"#, "Post ...: refused"),
            (r#"column "a" refuses "b"#, r#"column "a" refuses ..."#),
            ("For input string: \"it' s\nmine\"", "For input string: ..."),
            ("A: bad 'a'; caused by B: no 'a' here", "A: bad ...; caused by B: no ... here"),
            (r#"no key "ada@example.com""#, "no key ..."),
        ] {
            assert_eq!(without_values(error), expected);
        }
    }
}
