//! Kafka Connect's converters, which serialize a key, value or header.

use std::borrow::Cow;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use super::data::{Schema, Type, Value};

/// A converter whose output is text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    /// SimpleHeaderConverter: like `String`, with bytes in Base64.
    Simple,
    String,
    Json,
    JsonWithSchema,
}

impl Format {
    pub(super) fn parse(name: &str) -> Option<Self> {
        Some(match name {
            "simple" => Self::Simple,
            "string" => Self::String,
            "json" => Self::Json,
            "json-with-schema" => Self::JsonWithSchema,
            _ => return None,
        })
    }

    /// For bytes, StringConverter writes a description of a Java object instead of the content.
    pub(super) fn accepts(self, schema: &Schema) -> bool {
        match &schema.kind {
            Type::Struct(fields) => fields.values().all(|field| self.accepts(field)),
            _ => self != Self::String || !schema.is("bytes"),
        }
    }

    pub(super) fn write<'a>(self, schema: &Schema, value: Value<'a>) -> Option<Cow<'a, str>> {
        let mut out = String::new();
        match self {
            Self::Simple | Self::String => return plain(value),
            Self::Json => json(&mut out, &value),
            Self::JsonWithSchema => {
                let members = vec![("schema", schema.describe(None)), ("payload", value)];
                json(&mut out, &Value::Struct(members));
            }
        }
        Some(out.into())
    }
}

/// A key or value converter.
#[derive(Debug, Clone, Copy)]
pub(super) struct Converter {
    /// Whether a `bytea` is written unchanged.
    raw_bytes: bool,
    /// For everything else.
    pub(super) format: Option<Format>,
}

impl Converter {
    pub(super) fn parse(name: &str) -> Option<Self> {
        let format = match name.strip_prefix("bytes-or-").unwrap_or(name) {
            "bytes" => None,
            other => Some(Format::parse(other)?),
        };
        Some(Self { raw_bytes: name.starts_with("bytes"), format })
    }

    pub(super) fn accepts(self, schema: &Schema) -> bool {
        (self.raw_bytes && schema.is("bytes"))
            || self.format.is_some_and(|format| format.accepts(schema))
    }

    pub(super) fn write<'a>(self, schema: &Schema, value: Value<'a>) -> Option<Cow<'a, [u8]>> {
        if self.raw_bytes && schema.is("bytes") {
            let Value::Bytes(bytes) = value else { return None };
            return Some(bytes.into());
        }
        Some(match self.format?.write(schema, value)? {
            Cow::Borrowed(text) => text.as_bytes().into(),
            Cow::Owned(text) => text.into_bytes().into(),
        })
    }
}

/// Java's `toString`, except that bytes are in Base64.
pub(super) fn plain(value: Value<'_>) -> Option<Cow<'_, str>> {
    Some(Cow::Owned(match value {
        Value::Null => return None,
        Value::Text(text) => return Some(text),
        Value::Bool(value) => value.to_string(),
        Value::Integer(number) => number.to_string(),
        Value::Double(number) => double(number),
        Value::Bytes(bytes) => BASE64_STANDARD.encode(bytes),
        Value::Array(items) => {
            let items = items.into_iter().map(|item| plain(item).unwrap_or("null".into()));
            format!("[{}]", items.collect::<Vec<_>>().join(", "))
        }
        Value::Struct(fields) => {
            let field = |(name, value)| Some(format!("{name}={}", plain(value)?));
            let fields: Vec<_> = fields.into_iter().filter_map(field).collect();
            format!("Struct{{{}}}", fields.join(","))
        }
    }))
}

/// Java's `Double.toString`.
fn double(number: f64) -> String {
    if !number.is_finite() {
        return number.to_string().replace("inf", "Infinity");
    }
    if number == 0.0 || (1e-3..1e7).contains(&number.abs()) {
        return format!("{number:?}");
    }
    let shortest = format!("{number:E}");
    if shortest.contains('.') { shortest } else { format!("{number:.1E}") }
}

/// JSON as Jackson writes it.
fn json(out: &mut String, value: &Value<'_>) {
    match value {
        Value::Null => out.push_str("null"),
        Value::Text(text) => quote(out, text),
        Value::Bytes(bytes) => quote(out, &BASE64_STANDARD.encode(bytes)),
        Value::Double(number) if !number.is_finite() => quote(out, &double(*number)),
        Value::Bool(_) | Value::Integer(_) | Value::Double(_) => out.extend(plain(value.clone())),
        Value::Array(items) => {
            out.push('[');
            for (index, item) in items.iter().enumerate() {
                out.extend((index > 0).then_some(','));
                json(out, item);
            }
            out.push(']');
        }
        Value::Struct(fields) => {
            out.push('{');
            for (index, (name, value)) in fields.iter().enumerate() {
                out.extend((index > 0).then_some(','));
                quote(out, name);
                out.push(':');
                json(out, value);
            }
            out.push('}');
        }
    }
}

/// Unlike serde_json, Jackson uses capital hex digits and escapes surrogate pairs.
fn quote(out: &mut String, text: &str) {
    out.reserve(text.len() + 2);
    out.push('"');
    for c in text.chars() {
        match c {
            '"' | '\\' => out.extend(['\\', c]),
            ' '..='\u{ffff}' => out.push(c),
            '\u{8}' => out.push_str("\\b"),
            '\t' => out.push_str("\\t"),
            '\n' => out.push_str("\\n"),
            '\u{c}' => out.push_str("\\f"),
            '\r' => out.push_str("\\r"),
            _ => {
                out.extend(c.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04X}")))
            }
        }
    }
    out.push('"');
}
