//! Maps messages to stream entries or BabelQueue list elements, and back.

use std::sync::Arc;

use bytes::Bytes;
use redis::Cmd;
use sendoff_core::consumer::DeliveryContent;
use sendoff_core::{Message, Result};
use sendoff_formats::babelqueue::bindings::redis::{frame, unframe};

use super::address::{Address, Layout};
use crate::babelqueue::{ATTEMPTS, Envelope};
use crate::wire::{self, Received};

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
    layout: Layout,
    (key, id): (&str, &str),
    fields: Vec<Vec<u8>>,
    defect: Option<&str>,
) -> Result<DeliveryContent> {
    let (mut fields, mut headers, mut body) = (fields.into_iter(), Vec::new(), None);
    while let Some((name, value)) = fields.next().zip(fields.next()) {
        if name == BODY.as_bytes() && body.is_none() {
            body = Some(value);
        } else {
            headers.push((String::from_utf8_lossy(&name).into_owned(), value));
        }
    }
    let defect = defect.or(body.is_none().then_some("the entry has no field `body`"));
    let body = body.unwrap_or_else(|| as_json(&headers)).into();
    let source = format!("redis:{key}");
    let received = Received { source: &source, id, topic: key, key: None, headers, body };
    match (defect, layout) {
        (Some(defect), _) => received.undecodable(defect.to_owned()),
        (None, Layout::Stream { .. }) => received.decode(),
        (None, Layout::List) => decode_element(&received),
    }
}

fn as_json(fields: &[(String, Vec<u8>)]) -> Vec<u8> {
    let fields = fields.iter().map(|(name, value)| (name.as_str(), String::from_utf8_lossy(value)));
    fields.collect::<serde_json::Value>().to_string().into_bytes()
}

fn decode_element(received: &Received<'_>) -> Result<DeliveryContent> {
    let element = unframe(&received.body);
    let Some(envelope) = Envelope::parse(&element.body) else {
        return received.undecodable("the list element is not a BabelQueue envelope".to_owned());
    };
    let id = envelope.meta.id.as_deref().unwrap_or(received.id);
    let headers = element.headers.into_iter().map(|(name, value)| (name, value.into())).collect();
    Received { id, headers, body: element.body, ..*received }.decode()
}
