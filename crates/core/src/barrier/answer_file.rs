//! Parses an acknowledgement file. Ambiguity is an error: a rejection must never count as success.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Read};

use serde::de::{self, Deserializer, MapAccess, Visitor};

use super::json::Json;
use super::outcome::Outcome;
use crate::text::{self, FILE_BYTES_MAX};

const FAILURES: [&str; 4] = ["error", "failed", "failure", "rejected"];
const SUCCESSES: [&str; 12] = [
    "ok",
    "success",
    "successful",
    "succeeded",
    "accepted",
    "approved",
    "complete",
    "completed",
    "done",
    "processed",
    "received",
    "true",
];
const FIELDS: [&str; 5] = ["ok", "error", "errors", "result", "run"];

/// Reads the outcome that an acknowledgement file reports, for a [`super::KeySource`].
///
/// A JSON object with `ok`, and optionally `error`, `result` and `run`, is the outcome. Any other
/// content means success, unless it suggests a failure.
///
/// # Errors
/// If the file cannot be read or is ambiguous. The error gives the reason and never quotes the file.
pub fn read_answer_file(file: impl Read) -> io::Result<Outcome> {
    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    // Dropping NULs and non-ASCII bytes gives the same text in every common encoding.
    let ascii = bytes.iter().filter(|byte| (1..0x80).contains(*byte));
    let ascii: String = ascii.map(|byte| char::from(byte.to_ascii_lowercase())).collect();
    let start = ascii.trim_start();
    let mut fields = BTreeMap::new();
    if start.starts_with('{') && !start.starts_with("{\\rtf") {
        fields = match text::read(&bytes[..], FILE_BYTES_MAX) {
            Ok(text) => parse(&text)?,
            // A rejection counts even if its error is in a legacy encoding.
            Err(error) => parse(&String::from_utf8_lossy(&bytes))
                .ok()
                .filter(|fields| fields.get("ok").is_some_and(|ok| ok.as_str() == "false"))
                .ok_or(error)?,
        };
    } else if ascii.contains("\"ok\":") {
        return Err(io::Error::other("it has an ok field but is not a single JSON object"));
    }
    outcome(&fields, &ascii).map_err(io::Error::other)
}

fn parse(text: &str) -> io::Result<BTreeMap<String, Json>> {
    let mut json = serde_json::Deserializer::from_str(text);
    let read = json.deserialize_map(Fields).and_then(|fields| json.end().map(|()| fields));
    read.map_err(|error| io::Error::other(format!("invalid JSON: {error}")))
}

fn outcome(fields: &BTreeMap<String, Json>, ascii: &str) -> Result<Outcome, String> {
    let field = |name: &str| fields.get(name).filter(|value| value.as_str() != "null");
    let is_set = |name: &str| {
        field(name)
            .is_some_and(|value| !["\"\"", "false", "0", "[]", "{}"].contains(&value.as_str()))
    };
    let mut outcome = match fields.get("ok").map(Json::as_str) {
        Some("true") => Outcome::ok(),
        Some("false") => Outcome::failed(),
        Some(_) => return Err("ok must be true or false, without quotes".to_owned()),
        None if is_set("error") || is_set("errors") || suggests_failure(ascii) => {
            return Err("it seems to report a failure, but is not a JSON object with ok".to_owned());
        }
        None => {
            if has_unknown_status(ascii) {
                tracing::warn!(
                    event = "probe_status_unknown",
                    "an answer has an unknown status and counts as a success; give it an `ok` field"
                );
            }
            Outcome::ok()
        }
    };
    if let Some(error) = field("error") {
        outcome = outcome.with_error(error.to_text());
    }
    if let Some(result) = field("result") {
        outcome = outcome.with_result(result.clone());
    }
    if let Some(run) = field("run") {
        outcome = outcome.for_run(run.to_text());
    }
    let outcome = outcome.truncate_error();
    outcome.encode().map_err(|refusal| refusal.to_string())?;
    Ok(outcome)
}

/// Finds `ok: false` and its usual synonyms in any syntax: nested JSON, YAML, XML, `key=value`.
fn suggests_failure(ascii: &str) -> bool {
    word_pairs(ascii).any(|pair| match pair {
        ("ok" | "success", value) => value == "false",
        ("status", value) => FAILURES.contains(&value),
        _ => false,
    }) || is_xml_rejection(ascii)
}

/// Only the first `status` counts, because in XML the second one closes the element.
fn has_unknown_status(ascii: &str) -> bool {
    word_pairs(ascii).find(|(name, _)| *name == "status").is_some_and(|(_, value)| {
        let is_code = value == "code" || value.parse::<u16>().is_ok_and(|code| code / 100 == 2);
        !is_code && !SUCCESSES.contains(&value)
    })
}

fn word_pairs(ascii: &str) -> impl Iterator<Item = (&str, &str)> {
    let words = ascii.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    words.clone().zip(words.skip(1))
}

/// Finds a SOAP fault, or a status element with a failure in an attribute, as in cXML.
fn is_xml_rejection(ascii: &str) -> bool {
    let is_failure = |value: &str| {
        FAILURES.contains(&value)
            || value.parse::<u16>().is_ok_and(|code| (400..600).contains(&code))
    };
    let mut tags = ascii.split('<').filter_map(|rest| Some(rest.split_once('>')?.0));
    ascii.trim_start().starts_with('<')
        && tags.any(|tag| {
            let name = tag.split_whitespace().next().unwrap_or_default();
            let mut values = tag.split(['"', '\'']).skip(1).step_by(2);
            name.rsplit(':').next() == Some("fault")
                || name.ends_with("status") && values.any(is_failure)
        })
}

/// Collects the [`FIELDS`] of an object, in any letter case, and ignores the others.
struct Fields;

impl<'de> Visitor<'de> for Fields {
    type Value = BTreeMap<String, Json>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut from: A) -> Result<Self::Value, A::Error> {
        let mut fields = BTreeMap::new();
        while let Some((name, value)) = from.next_entry::<String, Json>()? {
            let name = name.trim().to_ascii_lowercase();
            if FIELDS.contains(&name.as_str()) && fields.insert(name.clone(), value).is_some() {
                return Err(de::Error::custom(format!("duplicate field `{name}`")));
            }
        }
        Ok(fields)
    }
}

#[cfg(test)]
mod tests {
    use super::read_answer_file as read;
    use super::{FILE_BYTES_MAX, Outcome};

    const REJECTION: &str = r#"{"ok":false,"error":"422"}"#;

    #[test]
    fn ordinary_variations_of_a_rejection_are_the_same_failure() {
        let marked = format!("\u{feff}{REJECTION}\r\n");
        let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for file in [marked.as_bytes(), &utf16, br#"{"Ok":false,"Error":422,"sent":"today"}"#] {
            assert_eq!(read(file).unwrap(), Outcome::failed().with_error("422"));
        }
    }

    #[test]
    fn a_rejection_counts_whatever_its_error_is() {
        let latin = read(&b"{\"ok\":false,\"error\":\"ung\xfcltig\"}"[..]).unwrap();
        assert_eq!(latin, Outcome::failed().with_error("ung\u{fffd}ltig"));
        let long = format!(r#"{{"ok":false,"error":"{}"}}"#, "x".repeat(100_000));
        assert!(read(long.as_bytes()).unwrap().error().unwrap().ends_with("x..."));
    }

    #[test]
    fn a_doubtful_answer_is_unreadable() {
        let huge = format!(r#"{{"pad":"{}","ok":false}}"#, "x".repeat(FILE_BYTES_MAX));
        for (file, why) in [
            (&b"{\"ok\":true,\"result\":\"ung\xfcltig\"}"[..], "not UTF-8"),
            (br#"{"ok":"false"}"#, "true or false"),
            (br#"{"ok":null}"#, "true or false"),
            (br#"{"ok":false,"ok":true}"#, "duplicate"),
            (br#"{"ok":true} {"ok":false}"#, "trailing"),
            (br#"[{"ok":false}]"#, "single JSON object"),
            (br#"{"answer":{"ok":false}}"#, "failure"),
            (br#"{"error":"no"}"#, "failure"),
            (br#"{"status":"Rejected"}"#, "failure"),
            (b"ok: False", "failure"),
            (br#"<R><Status code="500" text="Oops"/></R>"#, "failure"),
            (b"<s:Body><s:Fault></s:Fault></s:Body>", "failure"),
            (br#"{"ok":true,"result":1e999}"#, "64-bit float"),
            (huge.as_bytes(), "limit"),
        ] {
            let error = read(file).unwrap_err().to_string();
            assert!(error.contains(why), "{why}: {error}");
        }
        for end in 1..REJECTION.len() {
            assert!(read(&REJECTION.as_bytes()[..end]).is_err(), "cut at {end}");
        }
    }

    #[test]
    fn only_an_unknown_status_gets_a_warning() {
        for text in [r#"{"status":"declined"}"#, "<r><status>held</status></r>", "status: 402"] {
            assert!(
                super::has_unknown_status(text) && read(text.as_bytes()).unwrap().is_ok(),
                "{text}"
            );
        }
        for text in [r#"{"status":201}"#, "<r><status>ok</status></r>", "thanks"] {
            assert!(!super::has_unknown_status(text), "{text}");
        }
    }

    #[test]
    fn a_receipt_is_a_success() {
        let xml = br#"<R n="500"><Status code="200" text="OK"/></R>"#;
        for file in [&b""[..], b"ok\n", b"%PDF\xff\0", br#"{"status":"ok","errors":[]}"#, xml] {
            assert_eq!(read(file).unwrap(), Outcome::ok());
        }
    }
}
