//! Reads a Kafka Connect configuration, as JSON or as Java properties.

use std::collections::BTreeMap;
use std::fmt;

use sendoff_core::{Error, Result};
use serde_json::Value;

/// The options of a connector or a worker.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Properties(pub(super) BTreeMap<String, String>);

impl Properties {
    /// Parses Java properties, or the JSON of Connect's REST API with or without `config` around it.
    ///
    /// # Errors
    /// The text is malformed. The error quotes no value.
    pub fn parse(text: &str) -> Result<Self> {
        if text.trim().is_empty() {
            return Err(invalid("it is empty"));
        }
        let is_json = text.trim_start().starts_with(['{', '[']);
        let options = if is_json { json(text) } else { java(text) };
        options.map(Self).map_err(invalid)
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Removes the options with a prefix, and returns them without it.
    pub(super) fn take_prefixed(&mut self, prefix: &str) -> BTreeMap<String, String> {
        let taken = self.0.extract_if(.., |name, _| name.starts_with(prefix));
        taken.map(|(name, value)| (name[prefix.len()..].to_owned(), value)).collect()
    }
}

impl fmt::Debug for Properties {
    /// Names only, because of passwords.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

pub(super) fn invalid(why: impl Into<String>) -> Error {
    Error::invalid("reading a Kafka Connect configuration", why)
}

/// These are the parsers' own limits.
pub(super) const TOO_DEEP: &str = "it is nested too deeply: JSON can have 127 levels, and YAML 128";

/// Neither parser has a code for this error.
pub(super) fn is_too_deep(error: &impl ToString) -> bool {
    error.to_string().starts_with("recursion limit exceeded")
}

pub(super) fn invalid_json(error: &serde_json::Error) -> String {
    if is_too_deep(error) { TOO_DEEP.to_owned() } else { format!("invalid JSON: {error}") }
}

fn json(text: &str) -> Result<BTreeMap<String, String>, String> {
    let root: Value = serde_json::from_str(text).map_err(|why| invalid_json(&why))?;
    options(root.get("config").unwrap_or(&root))
}

/// The options in a JSON object.
pub(super) fn options(object: &Value) -> Result<BTreeMap<String, String>, String> {
    let options = object.as_object().ok_or("expected an object with one connector's options")?;
    let option = |(name, value): (&String, &Value)| match value {
        Value::Null => None,
        Value::String(text) => Some(Ok((name.clone(), text.trim().to_owned()))),
        Value::Bool(_) | Value::Number(_) => Some(Ok((name.clone(), value.to_string()))),
        _ => Some(Err(format!("{name:?} is not a string, number or boolean"))),
    };
    options.iter().filter_map(option).collect()
}

/// Adds the scalars within a value, with their paths as names. A null key names its parent.
pub(super) fn flatten(path: &str, value: &Value, all: &mut BTreeMap<String, String>) {
    match value {
        Value::Null | Value::Array(_) => {}
        Value::String(text) => drop(all.insert(path.to_owned(), text.trim().to_owned())),
        Value::Object(members) => members.iter().for_each(|(name, member)| {
            flatten(format!("{path}.{name}").trim_end_matches('.'), member, all);
        }),
        other => drop(all.insert(path.to_owned(), other.to_string())),
    }
}

pub(super) fn java(text: &str) -> Result<BTreeMap<String, String>, String> {
    let continues = |line: &str| (line.len() - line.trim_end_matches('\\').len()) % 2 == 1;
    let mut options = BTreeMap::new();
    let mut lines = text.lines().map(str::trim_start).zip(1..);
    while let Some((mut part, number)) = lines.next() {
        if part.is_empty() || part.starts_with(['#', '!']) {
            continue;
        }
        let mut line = part.strip_prefix("export ").unwrap_or(part).to_owned();
        while continues(part) {
            part = lines.next().map_or("", |(next, _)| next);
            line.pop();
            line.push_str(part);
        }
        // Java accepts a name alone, but that could be the rest of a wrapped password.
        let end = line.find(['=', ':', ' ', '\t']);
        let malformed =
            || format!("line {number} is not name=value, and JSON must start with `{{`");
        let (name, rest) = line.split_at(end.ok_or_else(malformed)?);
        let rest = rest.trim_start();
        let value = unescape(rest.strip_prefix(['=', ':']).unwrap_or(rest));
        let value = value.ok_or_else(|| format!("line {number} has an invalid \\u escape"))?;
        let mut value = value.trim();
        let is_variable = name.starts_with("DEBEZIUM_") || !name.contains(char::is_lowercase);
        // Quotes in Debezium Server's other options cannot have shaped a record.
        let is_incidental = ["debezium.sink.", "quarkus."].iter().any(|part| name.contains(part));
        if is_variable {
            value = of_variable(value);
        } else if is_incidental {
            value = unquoted(value).unwrap_or(value);
        } else if value.starts_with(['"', '\'']) && !name.contains("password") {
            return Err(format!("line {number} has quotes, which Java reads as part of the value"));
        }
        options.insert(name.to_owned(), value.to_owned());
    }
    Ok(options)
}

fn unquoted(value: &str) -> Option<&str> {
    ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote))
}

/// A value in an env file, without its quotes or comment.
fn of_variable(value: &str) -> &str {
    let before_comments = value.match_indices('#').map(|(at, _)| &value[..at]);
    let mut values = before_comments.filter(|it| it.ends_with([' ', '\t'])).map(str::trim_end);
    match value.starts_with(['"', '\'']) {
        true => values.chain([value]).find_map(unquoted).unwrap_or(value),
        false => values.next().unwrap_or(value),
    }
}

fn unescape(text: &str) -> Option<String> {
    let mut units = Vec::new();
    let mut chars = text.chars();
    while let Some(mut c) = chars.next() {
        if c == '\\' {
            c = match chars.next()? {
                'u' => {
                    let (digits, rest) = chars.as_str().split_at_checked(4)?;
                    units.push(u16::from_str_radix(digits, 16).ok()?);
                    chars = rest.chars();
                    continue;
                }
                't' => '\t',
                'n' => '\n',
                'r' => '\r',
                'f' => '\u{c}',
                other => other,
            };
        }
        units.extend_from_slice(c.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16(&units).ok()
}
