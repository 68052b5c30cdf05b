//! Finds the words of an error that also occur in a body, whatever the body's format.
//!
//! Only the format's owner knows where a value starts and ends. So this looks each word of the error
//! up in the body, and extends a match for as long as both texts agree.

use std::ops::Range;

use encoding_rs::{UTF_8, UTF_16BE, UTF_16LE};
use percent_encoding::percent_decode_str;
use serde::de::IgnoredAny;

/// Shorter words and numbers appear in errors by chance, as an HTTP status does.
pub(super) const STRING_BYTES_MIN: usize = 3;
pub(super) const NUMBER_BYTES_MIN: usize = 4;
/// A word of this length is not a part of another word by chance.
const DISTINCT_BYTES_MIN: usize = 12;
/// These bound the work for a body that repeats itself.
const MATCHES_MAX: usize = 8;
const NAME_BYTES_MAX: usize = 64;
/// What joins the parts of an address, an id or a date.
const JOINERS: [char; 5] = ['@', '.', '_', '-', '+'];
/// Any prose has these, and an error is hard to read without them.
const COMMON_WORDS: [&str; 24] = [
    "after", "and", "are", "but", "can", "cannot", "could", "does", "for", "from", "has", "have",
    "into", "must", "not", "out", "that", "the", "this", "too", "was", "were", "while", "with",
];

/// Marks the bytes of `line` that repeat a part of `body`. The parts of `name` are not searched for.
pub(super) fn mark(line: &str, body: &[u8], name: Option<&str>, is_value: &mut [bool]) {
    let is_json = is_json(body);
    let is_binary = body.iter().any(|byte| byte.is_ascii_control() && !byte.is_ascii_whitespace());
    let readings = readings(body);

    for word in words(line) {
        let text = &line[word.clone()];
        // JSON's values are found whole. What remains is an address or id within a longer string.
        let is_candidate = !is_json || text.contains(|c: char| c == '@' || c.is_ascii_digit());
        let is_in_name = name.is_some_and(|name| name.contains(text));
        let is_marked = is_value[word.clone()].iter().all(|is_marked| *is_marked);
        if !is_candidate || is_in_name || is_marked || is_common(text) {
            continue;
        }

        // In a binary format, a tag or a length can look like one more letter.
        let may_split_word = is_binary || text.len() >= DISTINCT_BYTES_MIN;
        for body in &readings {
            let matches = body.match_indices(text).map(|(at, _)| at..at + text.len());
            let values = matches
                .filter(|found| may_split_word || is_whole_word(body, found))
                .filter(|found| !is_field_name(body, found));
            for found in values.take(MATCHES_MAX) {
                is_value[extended(line, &word, body, &found)].fill(true);
            }
        }
    }
}

/// Also true of JSON lines, and of JSON that was cut.
fn is_json(body: &[u8]) -> bool {
    let mut documents = serde_json::Deserializer::from_slice(body).into_iter::<IgnoredAny>();
    let is_structured = matches!(body.trim_ascii_start().first(), Some(b'{' | b'['));
    is_structured && documents.find_map(Result::err).is_none_or(|error| error.is_eof())
}

/// The body as it is, and as a handler may have decoded it.
fn readings(body: &[u8]) -> Vec<String> {
    let (text, encoding, is_malformed) = UTF_8.decode(body);

    let mut readings = Vec::new();
    if encoding == UTF_8 && body.contains(&0) {
        readings.extend([UTF_16LE, UTF_16BE].map(|wide| wide.decode(body).0.into_owned()));
    }
    if is_malformed {
        // Latin-1.
        readings.push(body.iter().copied().map(char::from).collect());
    }
    if text.contains(['%', '+']) {
        readings.push(percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned());
    }
    if text.contains('&') && text.contains(';') {
        readings.push(without_xml_references(&text));
    }

    readings.push(text.into_owned());
    readings
}

fn without_xml_references(text: &str) -> String {
    let character = |name: &str| match name {
        "amp" => Some('&'),
        "apos" => Some('\''),
        "gt" => Some('>'),
        "lt" => Some('<'),
        "quot" => Some('"'),
        _ => {
            let number = name.strip_prefix('#')?;
            let (digits, radix) = number.strip_prefix('x').map_or((number, 10), |hex| (hex, 16));
            char::from_u32(u32::from_str_radix(digits, radix).ok()?)
        }
    };

    let mut parts = text.split('&');
    let mut decoded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let reference =
            part.split_once(';').and_then(|(name, rest)| Some((character(name)?, rest)));
        let (first, rest) = reference.unwrap_or(('&', part));
        decoded.push(first);
        decoded.push_str(rest);
    }
    decoded
}

/// Each compound, such as `ada@example.com`, and then each simple word.
fn words(line: &str) -> impl Iterator<Item = Range<usize>> {
    let compounds = line.split(|c: char| !c.is_alphanumeric() && !JOINERS.contains(&c));
    let simple = line.split(|c: char| !c.is_alphanumeric());

    compounds.map(|word| word.trim_matches(JOINERS)).chain(simple).map(move |word| {
        let start = word.as_ptr().addr() - line.as_ptr().addr();
        start..start + word.len()
    })
}

fn is_common(word: &str) -> bool {
    let is_number = word.bytes().all(|byte| byte.is_ascii_digit());
    word.len() < if is_number { NUMBER_BYTES_MIN } else { STRING_BYTES_MIN }
        || COMMON_WORDS.contains(&word)
}

/// Whether the position is between two letters, or between two digits.
fn splits_word(text: &str, at: usize) -> bool {
    let before = at.checked_sub(1).and_then(|at| text.as_bytes().get(at));
    before.zip(text.as_bytes().get(at)).is_some_and(|(before, after)| {
        before.is_ascii_alphabetic() && after.is_ascii_alphabetic()
            || before.is_ascii_digit() && after.is_ascii_digit()
    })
}

fn is_whole_word(body: &str, found: &Range<usize>) -> bool {
    !splits_word(body, found.start) && !splits_word(body, found.end)
}

/// Whether the match is in the name of an XML element or attribute, or of a field of a form or of JSON.
fn is_field_name(body: &str, found: &Range<usize>) -> bool {
    let is_of_name = |c: char| c.is_ascii_alphanumeric() || "_-".contains(c);
    let text = &body[found.clone()];
    let start = body.floor_char_boundary(found.start.saturating_sub(NAME_BYTES_MAX));
    let end = body.ceil_char_boundary(found.end + NAME_BYTES_MAX);
    let before = body[start..found.start].trim_end_matches(is_of_name);
    let after = body[found.end..end].trim_start_matches(is_of_name);

    let is_element = before.ends_with('<') || before.ends_with("</");
    // Base64 also ends with `=`.
    let is_assigned = after.starts_with('=')
        && !after.starts_with("==")
        && !text.contains(|c: char| c.is_ascii_digit());
    text.chars().all(is_of_name) && (is_element || is_assigned || after.starts_with("\":"))
}

/// The word with those of its neighbours in the line that it also has in the body.
fn extended(line: &str, word: &Range<usize>, body: &str, found: &Range<usize>) -> Range<usize> {
    let before = line[..word.start].bytes().rev().zip(body[..found.start].bytes().rev());
    let after = line[word.end..].bytes().zip(body[found.end..].bytes());
    let first = word.start - before.take_while(|(ours, theirs)| ours == theirs).count();
    let last = word.end + after.take_while(|(ours, theirs)| ours == theirs).count();

    let is_edge = |at: usize| line.is_char_boundary(at) && !splits_word(line, at);
    let start = (first..word.start)
        .find(|at| is_edge(*at) && line[*at..].starts_with(char::is_alphanumeric));
    let end =
        (word.end..=last).rfind(|at| is_edge(*at) && line[..*at].ends_with(char::is_alphanumeric));
    start.unwrap_or(word.start)..end.unwrap_or(word.end)
}
