//! Parses an acknowledgement file. Ambiguity is an error: a rejection must never count as success.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Read};

use serde::de::{self, Deserializer, MapAccess, Visitor};

use super::json::Json;
use super::outcome::Outcome;
use crate::text::{self, FILE_BYTES_MAX};

/// ISO 20022 writes `RJCT`.
const FAILURES: [&str; 10] = [
    "error", "fail", "failed", "failure", "rejected", "declined", "denied", "refused", "nack",
    "rjct",
];
/// How the name of a field ends whose value may be one of those, as in `paymentStatus`.
const STATUS_ENDINGS: [&str; 6] = ["status", "sts", "state", "result", "resultcode", "outcome"];
const ERROR_NAMES: [&str; 10] = [
    "err",
    "error",
    "errors",
    "errorcode",
    "error_code",
    "errormessage",
    "error_message",
    "errormsg",
    "error_description",
    "failure_message",
];
/// The words with which a field says that there is no error.
const NO_ERRORS: [&str; 5] = ["null", "nil", "none", "false", "0"];
/// The words that deny a failure that follows them, as in `0 failed`.
const DENIALS: [&str; 6] = ["0", "no", "none", "not", "nothing", "without"];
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
const FIELDS: [&str; 4] = ["ok", "error", "result", "run"];

/// Reads the outcome that an acknowledgement file reports, for a [`super::KeySource`].
///
/// A JSON object with `ok` or an `error`, and optionally `result` and `run`, is the outcome. Any
/// other content means success, unless it suggests a failure or has an unknown status.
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
                .filter(|fields| outcome(fields, &ascii).is_ok_and(|outcome| !outcome.is_ok()))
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
    let ok = match fields.get("ok").map(Json::as_str) {
        Some("true") => Some(true),
        Some("false") => Some(false),
        Some(_) => return Err("ok must be true or false, without quotes".to_owned()),
        None => None,
    };
    let mut outcome = Outcome::from_fields(ok, field("error"), field("result").cloned())
        .map_err(|refusal| refusal.to_string())?;

    if ok.is_none() && outcome.is_ok() {
        if suggests_failure(ascii) {
            return Err("it seems to report a failure, but is not a JSON object with ok".to_owned());
        }
        if has_unknown_status(ascii) {
            return Err("it has an unknown status, and is not a JSON object with ok".to_owned());
        }
    }

    if let Some(run) = field("run") {
        outcome = outcome.for_run(run.to_text());
    }
    let outcome = outcome.truncate_error();
    outcome.encode().map_err(|refusal| refusal.to_string())?;
    Ok(outcome)
}

/// Finds `ok: false`, an error and their usual synonyms in any syntax: nested JSON, YAML, XML, `key=value`.
fn suggests_failure(ascii: &str) -> bool {
    let mut word_pairs = words(ascii).zip(words(ascii).skip(1));
    let statuses = STATUS_ENDINGS.iter().flat_map(|ending| fields_ending_in(ascii, ending));
    let mut statuses = statuses.filter_map(|(_, value)| first_word_of(value));
    let mut errors = ERROR_NAMES.iter().flat_map(|name| values_of(ascii, name));

    word_pairs.any(is_negative_flag)
        || statuses.any(|status| FAILURES.contains(&status))
        || errors.any(|value| !is_empty(value))
        || starts_with_failure(ascii)
        || ends_with_failure(ascii)
        || has_failed_row(ascii)
        || is_xml_rejection(ascii)
}

/// Whether two words are a field such as `approved: false`, `isSuccess: false` or `hasError: true`.
fn is_negative_flag((name, value): (&str, &str)) -> bool {
    let name = name.strip_prefix("is").or(name.strip_prefix("has")).unwrap_or(name);

    match value {
        "false" => name != "true" && SUCCESSES.contains(&name),
        "true" => FAILURES.contains(&name),
        _ => false,
    }
}

/// Finds plain text such as `DECLINED by the bank`. In `failed: 0`, the word only names a field.
fn starts_with_failure(ascii: &str) -> bool {
    let text = ascii.trim_start().trim_start_matches('"');
    let rest = text.trim_start_matches(is_in_name);
    let first_word = &text[..text.len() - rest.len()];

    FAILURES.contains(&first_word) && !rest.strip_prefix([':', '=']).is_some_and(is_empty)
}

/// Finds one line of plain text such as `Payment declined`.
fn ends_with_failure(ascii: &str) -> bool {
    let line = ascii.trim();
    if line.contains(['\n', '{', '<']) {
        return false;
    }

    let mut from_end = words(line).rev();
    let (Some(last), Some(before)) = (from_end.next(), from_end.next()) else { return false };
    FAILURES.contains(&last) && !DENIALS.contains(&before)
}

/// Finds a row of CSV such as `7,rejected,no stock`. In the first of several lines, the word may name a column.
fn has_failed_row(ascii: &str) -> bool {
    let text = ascii.trim();
    if text.starts_with(['{', '[', '<', '%']) {
        return false;
    }

    let (first, rest) = text.split_once('\n').unwrap_or(("", text));
    let is_header = !first.contains(|c: char| c.is_ascii_digit());
    let rows = if is_header { rest } else { text };

    let mut cells = rows.split([',', ';', '|', '\t', '\n']);
    cells.any(|cell| FAILURES.contains(&cell.trim().trim_matches('"')))
}

/// Checks what follows the first word `status`, whatever the syntax, and every field whose name ends with it.
fn has_unknown_status(ascii: &str) -> bool {
    let mut from_first = words(ascii).skip_while(|word| !["status", "statuscode"].contains(word));
    let is_first_unknown = from_first.next().is_some() && !is_success(from_first);

    is_first_unknown
        || fields_ending_in(ascii, "status").any(|(_, value)| !is_success(words(value)))
}

fn is_success<'a>(mut status: impl Iterator<Item = &'a str>) -> bool {
    status.find(|word| *word != "code").is_some_and(|word| {
        SUCCESSES.contains(&word) || word.parse::<u16>().is_ok_and(|code| code / 100 == 2)
    })
}

fn words(ascii: &str) -> impl DoubleEndedIterator<Item = &str> {
    ascii.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty())
}

/// The rest of the text after each `name:`, `"name":`, `name=` and `<name>`.
fn values_of<'a>(ascii: &'a str, name: &'static str) -> impl Iterator<Item = &'a str> {
    fields_ending_in(ascii, name)
        .filter(|(before, _)| !before.ends_with(is_in_name))
        .map(|(_, value)| value)
}

/// For each field whose name has this ending, the text before the ending and the text from the value on.
fn fields_ending_in<'a>(
    ascii: &'a str,
    ending: &'static str,
) -> impl Iterator<Item = (&'a str, &'a str)> {
    ascii.match_indices(ending).filter_map(move |(at, _)| {
        let before = &ascii[..at];
        let after = &ascii[at + ending.len()..];

        if let Some(content) = after.strip_prefix('>') {
            let tag_start = before.trim_end_matches(|c: char| is_in_name(c) || c == ':');
            return tag_start.ends_with('<').then_some((before, content));
        }
        Some((before, after.trim_start_matches(['"', '\'', ' ']).strip_prefix([':', '='])?))
    })
}

/// The first word of the value at the start of the text, unless that is empty, an object or a list.
fn first_word_of(text: &str) -> Option<&str> {
    let value = text.trim_start().trim_start_matches(['"', '\'']);
    value.split(|c: char| !c.is_ascii_alphanumeric()).next().filter(|word| !word.is_empty())
}

fn is_in_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// Whether the value at the start of the text is empty.
fn is_empty(text: &str) -> bool {
    let value = text.trim_start();
    let bare_value = value.split([',', ';', '&', '<', '}', ']', '\n']).next().unwrap_or_default();

    value.is_empty()
        || NO_ERRORS.contains(&bare_value.trim_end().trim_matches('"'))
        || ["\"\"", "''", "</"].iter().any(|start| value.starts_with(start))
        || value
            .strip_prefix(['[', '{'])
            .is_some_and(|rest| rest.trim_start().starts_with([']', '}']))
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
            (br#"{"error":{}}"#, "ok is required"),
            (br#"{"errors":["no"]}"#, "failure"),
            (br#"{"answer":{"error":"no"}}"#, "failure"),
            (b"<r><p:error>no</p:error></r>", "failure"),
            (b"id: 7\nerror: no", "failure"),
            (b"DECLINED by the bank", "failure"),
            (b"Payment declined.\r\n", "failure"),
            (br#"{"status":"declined"}"#, "failure"),
            (br#"{"paymentStatus":"declined"}"#, "failure"),
            (br#"{"paymentStatus":"pending"}"#, "unknown status"),
            (br#"{"resultCode":"Refused"}"#, "failure"),
            (br#"{"isSuccess":false}"#, "failure"),
            (br#"{"approved":false}"#, "failure"),
            (br#"{"hasError":true}"#, "failure"),
            (br#"{"state":"failed"}"#, "failure"),
            (br#"{"result":"declined"}"#, "failure"),
            (br#"{"errorMessage":"card declined","errorType":"Error"}"#, "failure"),
            (br#"{"error_code":"card_declined"}"#, "failure"),
            (b"<r><status>held</status></r>", "unknown status"),
            (b"status: 402", "unknown status"),
            (br#"{"status_code":402}"#, "unknown status"),
            (br#"[{"status":"ok"},{"status":"held"}]"#, "unknown status"),
            (br#"{"status":"Rejected"}"#, "failure"),
            (b"ok: False", "failure"),
            (b"7,REJECTED,no stock", "failure"),
            (b"7;declined;no stock\r\n8;ok;\r\n", "failure"),
            (b"id,answer\r\n7,ok\r\n8,\"failed\"\r\n", "failure"),
            (b"<Document><TxSts>RJCT</TxSts></Document>", "failure"),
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
    fn an_error_is_a_failure_unless_ok_decides() {
        let declined = read(&br#"{"error":"card declined"}"#[..]).unwrap();
        assert_eq!(declined, Outcome::failed().with_error("card declined"));
        assert!(!read(&b"{\"error\":\"ung\xfcltig\"}"[..]).unwrap().is_ok());

        assert!(read(&br#"{"ok":true,"status":"held","error":"late"}"#[..]).unwrap().is_ok());
    }

    #[test]
    fn a_known_status_or_an_empty_error_is_a_success() {
        for text in [
            r#"{"status":201,"error":""}"#,
            r#"{"statusCode":200,"answer":{"error":null,"errors":[ ]}}"#,
            "<r><status>ok</status><error></error><id>7</id></r>",
            "failed: 0\nerrors: 0",
            r#"{"errorCode":"0","hasError":false}"#,
            r#"{"state":"CA","errorCode":0,"result":{"failed":0}}"#,
            "thanks, no error was found",
            "12 processed, 0 failed",
            "done without error",
            "id,answer,error\r\n7,ok,\r\n",
            "<Document><TxSts>ACSC</TxSts></Document>",
        ] {
            assert!(read(text.as_bytes()).unwrap().is_ok(), "{text}");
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
