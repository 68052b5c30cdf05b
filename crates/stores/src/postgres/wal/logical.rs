//! The format of `pg_logical_emit_message` content: a JSON object, optionally followed by a line
//! feed and a binary body. `sendoff.emit` writes it too.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use sendoff_core::Message;
use sendoff_core::message::{Headers, StoredMessage};
use serde_json::value::RawValue;

const FIELDS: [&str; 6] = ["topic", "key", "id", "source", "headers", "body"];

/// The default source, as for the SQL send functions.
pub(super) const SOURCE: &str = "sql";

pub(super) struct Envelope<'a> {
    fields: BTreeMap<String, &'a RawValue>,
    rest: &'a [u8],
}

impl<'a> Envelope<'a> {
    pub(super) fn parse(content: &'a [u8]) -> Option<Self> {
        let mut values = serde_json::Deserializer::from_slice(content).into_iter();
        let fields = values.next()?.ok()?;
        Some(Self { fields, rest: content.get(values.byte_offset()..)? })
    }

    /// A string's content, or the JSON text of any other value except null.
    pub(super) fn text(&self, name: &str) -> Result<Option<Cow<'a, str>>, String> {
        match self.fields.get(name).copied().map(RawValue::get) {
            None | Some("null") => Ok(None),
            Some(json) if !json.starts_with('"') => Ok(Some(json.into())),
            Some(json) if !json.contains('\\') => Ok(Some(json.trim_matches('"').into())),
            Some(json) => {
                serde_json::from_str(json).map_err(|_| format!("the {name} is not valid Unicode"))
            }
        }
    }

    pub(super) fn message(&self, default_id: impl Fn() -> String) -> Result<Message, String> {
        if self.fields.keys().any(|name| !FIELDS.contains(&name.as_str())) {
            return Err(format!("the only fields allowed are {}", FIELDS.join(", ")));
        }
        let body = match (self.text("body")?, self.rest) {
            (None, [b'\n', body @ ..]) => Bytes::copy_from_slice(body),
            (body, rest) if rest.trim_ascii().is_empty() => {
                body.unwrap_or_default().into_owned().into()
            }
            _ => return Err("unexpected data after the JSON object".to_owned()),
        };
        let headers = self.text("headers")?.map(|json| Headers::from_json(json.as_bytes()));
        Message::restore(StoredMessage {
            id: &self.text("id")?.unwrap_or_else(|| default_id().into()),
            source: self.text("source")?.as_deref().unwrap_or(SOURCE),
            topic: &self.text("topic")?.ok_or("the topic is missing")?,
            key: self.text("key")?.as_deref(),
            headers: headers.transpose().map_err(|error| error.to_string())?.unwrap_or_default(),
            body,
            due_at: None,
        })
        .map_err(|error| error.to_string())
    }
}
