//! Maps messages to stream entries or BabelQueue list elements, and back.

use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use redis::Cmd;
use sendoff_core::consumer::DeliveryContent;
use sendoff_core::message::BrokerRecord;
use sendoff_core::{Message, Result};
use sendoff_formats::babelqueue::bindings::redis::{frame, unframe};
use serde_json::{Value, json};

use super::address::{Address, Layout};
use crate::babelqueue::{ATTEMPTS, Envelope};
use crate::raw;
use crate::wire::{self, Received};

const BROKER: &str = "redis";
const BODY: &str = "body";

/// Headers that repeat the envelope. The binding stores an envelope without others unframed.
const PROJECTED: [&str; 8] = [
    ATTEMPTS,
    "bq-created-at",
    "bq-job",
    "bq-message-id",
    "bq-schema-version",
    "bq-source-lang",
    "bq-trace-id",
    "content-type",
];

pub(super) fn key<'a>(address: &'a Address, message: &'a Message) -> &'a str {
    address.key.as_deref().unwrap_or(message.topic())
}

/// The command that appends one message.
pub(super) fn append(address: &Address, message: &Message) -> Cmd {
    let mut command =
        Cmd::with_capacity(16 + 2 * message.headers().len(), message.size_bytes() + 128);
    command.arg(command_name(address.layout)).arg(key(address, message));
    arguments(address.layout, message, |argument| _ = command.arg(argument));
    command
}

/// The command that appends messages until one fails, and returns how many it stored.
pub(super) fn append_run(address: &Address, messages: &[Arc<Message>]) -> Cmd {
    let mut command = redis::cmd("EVAL");
    command.arg(include_str!("run.lua")).arg(messages.len());
    for message in messages {
        command.arg(key(address, message));
    }
    command.arg(command_name(address.layout));
    let mut counts = vec![0_usize; messages.len()];
    for (message, count) in messages.iter().zip(&mut counts) {
        arguments(address.layout, message, |argument| {
            command.arg(argument);
            *count += 1;
        });
    }
    command.arg(counts);
    command
}

/// The size that the server's limits apply to. A frame can be much larger than its body.
pub(super) fn size_bytes(layout: Layout, message: &Message) -> usize {
    if layout == Layout::List { element(message).len() } else { message.size_bytes() }
}

fn command_name(layout: Layout) -> &'static str {
    if layout == Layout::List { "RPUSH" } else { "XADD" }
}

/// Emits the arguments that follow the key.
fn arguments(layout: Layout, message: &Message, mut emit: impl FnMut(&[u8])) {
    let Layout::Stream { maxlen } = layout else { return emit(&element(message)) };
    if let Some(maxlen) = maxlen {
        emit(b"MAXLEN");
        emit(b"~");
        emit(maxlen.to_string().as_bytes());
    }
    emit(b"*");
    emit(BODY.as_bytes());
    emit(message.body());
    for (name, value) in wire::headers(message, |name| name == BODY) {
        emit(name.as_bytes());
        emit(value.as_bytes());
    }
}

fn element(message: &Message) -> Bytes {
    let is_own = |name: &str| !PROJECTED.iter().any(|other| other.eq_ignore_ascii_case(name));
    let own = message.headers().iter().filter(|(name, _)| is_own(name));
    frame(message.body(), &own.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
}

/// Decodes the entry `id` of `key`, given as alternating names and values. With a `defect`, the
/// entry is undecodable for that reason.
pub(super) fn decode(
    address: &Address,
    (key, id): (&str, &str),
    fields: Vec<Vec<u8>>,
    defect: Option<&str>,
) -> Result<DeliveryContent> {
    let mut record = BrokerRecord::new(BROKER, key);
    record.id = Some(id.to_owned());
    record.set_time_ms(id.split('-').next().and_then(|time_ms| time_ms.parse().ok()));

    let mut fields = fields.into_iter();
    let mut headers = Vec::new();
    let mut body = None;
    while let Some((name, value)) = fields.next().zip(fields.next()) {
        if name == BODY.as_bytes() && body.is_none() {
            body = Some(value);
        } else {
            record.headers.push((wire::text(&name), Some(value.clone())));
            headers.push((String::from_utf8_lossy(&name).into_owned(), value));
        }
    }

    record.notes.lacks_body = body.is_none();
    let body = body.unwrap_or_else(|| as_json(&record));
    read(address, &record, headers, body.into(), defect)
}

/// An entry id that is out of range does not matter here, because a retry needs no position.
pub(super) fn decode_again(address: &Address, key: &str, placeholder: &Message) -> Result<Message> {
    let mut record = raw::quarantined(BROKER, placeholder)?;
    if placeholder.record().is_none() {
        // The placeholder has the stream's name percent-encoded, and perhaps cut.
        key.clone_into(&mut record.topic);
    }

    let headers = raw::headers(&record).collect();
    raw::decoded(read(address, &record, headers, placeholder.body().clone(), None)?)
}

fn read(
    address: &Address,
    record: &BrokerRecord,
    mut headers: Vec<(String, Vec<u8>)>,
    body: Bytes,
    defect: Option<&str>,
) -> Result<DeliveryContent> {
    if record.notes.lacks_body {
        // The fields are the payload, which can be far larger than an HTTP server allows headers to be.
        headers.retain(|(name, _)| wire::is_ours(name) || address.naming.uses(name));
        headers.push(("content-type".to_owned(), b"application/json".to_vec()));
    }

    let received = Received {
        source: &format!("redis:{}", record.topic),
        id: record.id.as_deref().unwrap_or_default(),
        topic: &record.topic,
        key: None,
        headers,
        body,
    };
    let content = match (defect, address.layout) {
        (Some(defect), _) => received.undecodable(defect.to_owned()),
        (None, Layout::Stream { .. }) => received.decode(),
        (None, Layout::List) => decode_element(&received),
    };
    Ok(raw::attach(record, address.naming.apply_to_source("redis:", record, content?)))
}

/// The body of an entry that has none: an object of its fields.
fn as_json(record: &BrokerRecord) -> Vec<u8> {
    let fields = raw::headers(record).map(|(name, value)| match String::from_utf8(value) {
        Ok(text) => (name, Value::String(text)),
        Err(binary) => (name, json!({ "base64": BASE64_STANDARD.encode(binary.as_bytes()) })),
    });
    fields.collect::<Value>().to_string().into_bytes()
}

fn decode_element(received: &Received<'_>) -> Result<DeliveryContent> {
    let element = unframe(&received.body);
    let Some(envelope) = Envelope::parse(&element.body) else {
        return received.undecodable("the list element is not a BabelQueue envelope".to_owned());
    };

    // Each group reserves elements in a stream of its own, and two streams can assign the same id.
    let group = received.headers.iter().find(|(name, _)| name == "group");
    let entry_id = match group {
        Some((_, group)) => format!("{}-{}", received.id, wire::text(group)),
        None => received.id.to_owned(),
    };

    let id = envelope.meta.id.as_deref().unwrap_or(&entry_id);
    let headers = element.headers.into_iter().map(|(name, value)| (name, value.into())).collect();
    Received { id, headers, body: element.body, ..*received }.decode()
}
