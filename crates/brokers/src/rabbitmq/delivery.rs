//! Maps a message to AMQP properties and back.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use bytes::Bytes;
use lapin::BasicProperties;
use lapin::message::Delivery;
use lapin::types::{AMQPValue, ShortString};
use sendoff_core::consumer::DeliveryContent;
use sendoff_core::store::clean_error;
use sendoff_core::{Message, PublishError, Result};
use sha2::{Digest, Sha256};

use super::address::short;
use super::frames::UNDECODABLE;
use crate::babelqueue::Envelope;
use crate::wire::{self, Received};

const PERSISTENT: u8 = 2;
/// Room in the header frame for the other properties, and for headers that the server adds.
const FRAME_RESERVE: usize = 2 << 10;
/// A table entry's two lengths and type tag.
const ENTRY_OVERHEAD: usize = 6;
const CONTENT_TYPE: &str = "content-type";

type Table = BTreeMap<ShortString, AMQPValue>;

pub(super) struct Encoded {
    pub(super) routing_key: ShortString,
    pub(super) properties: BasicProperties,
    pub(super) body: Bytes,
}

/// Headers that the server interprets or overwrites.
fn is_reserved(name: &str) -> bool {
    matches!(name, "CC" | "BCC" | "x-death" | "x-delivery-count" | "x-acquired-count")
}

pub(super) fn encode(message: &Message, frame_max: usize) -> Result<Encoded, PublishError> {
    let routing_key = short("topic", message.topic()).map_err(PublishError::permanent)?;
    let (mut headers, mut bytes) = (Table::new(), 0);
    for (name, value) in wire::headers(message, is_reserved) {
        bytes += name.len() + value.len() + ENTRY_OVERHEAD;
        let name = short("name of a header", &name).map_err(PublishError::permanent)?;
        headers.insert(name, AMQPValue::LongString(value.as_bytes().into()));
    }
    // An oversize frame would fail the whole connection.
    let bytes_max = frame_max.saturating_sub(FRAME_RESERVE);
    if bytes > bytes_max {
        let detail =
            format!("the headers are {bytes} bytes; RabbitMQ's frame_max allows {bytes_max}");
        return Err(PublishError::too_large(detail));
    }
    let id = ShortString::try_new(message.dedup_id()).unwrap_or_else(|_| {
        BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(message.dedup_id())).into()
    });
    let mut properties =
        BasicProperties::default().with_delivery_mode(PERSISTENT).with_message_id(id);
    let content_type =
        message.headers().iter().find(|(name, _)| name.eq_ignore_ascii_case(CONTENT_TYPE));
    if let Some(Ok(content_type)) = content_type.map(|(_, value)| ShortString::try_new(value)) {
        properties = properties.with_content_type(content_type);
    }
    if let Some(envelope) = Envelope::of(message) {
        properties = bind(envelope, properties, &mut headers).map_err(PublishError::permanent)?;
    }
    let properties = properties.with_headers(headers.into());
    Ok(Encoded { routing_key, properties, body: message.body().clone() })
}

/// Applies BabelQueue's RabbitMQ binding.
fn bind(
    envelope: Envelope,
    mut properties: BasicProperties,
    headers: &mut Table,
) -> Result<BasicProperties, String> {
    let Envelope { job, trace_id, attempts, meta, .. } = envelope;
    if let Some(job) = job {
        properties = properties.with_type(short("envelope's job", &job)?);
    }
    if let Some(id) = trace_id {
        properties = properties.with_correlation_id(short("envelope's trace_id", &id)?);
    }
    if let Some(id) = meta.id {
        properties = properties.with_message_id(short("envelope's meta.id", &id)?);
    }
    if let Some(ms) = meta.created_at {
        properties = properties.with_timestamp(ms.unsigned_abs() / 1000);
    }
    if let Some(lang) = meta.lang {
        short("envelope's meta.lang", &lang)?;
        headers.insert("x-source-lang".into(), AMQPValue::LongString(lang.into()));
    }
    let integer = |n| i32::try_from(n).map_or(AMQPValue::LongLongInt(n), AMQPValue::LongInt);
    headers
        .extend(meta.schema_version.map(|version| ("x-schema-version".into(), integer(version))));
    headers.insert("x-attempts".into(), integer(attempts));
    Ok(properties
        .with_app_id("babelqueue".into())
        .with_content_type("application/json".into())
        .with_content_encoding("utf-8".into()))
}

/// Identifies a message that Sendoff published.
pub(super) fn source_and_id(delivery: &Delivery) -> Option<(&[u8], &[u8])> {
    let headers = delivery.properties.headers().as_ref()?.inner();
    let text = |name: &str| Some(headers.get(name)?.as_long_string()?.as_bytes());
    text(wire::SOURCE).zip(text(wire::ID))
}

/// How often a quorum queue has delivered the message before. A classic queue does not count.
pub(super) fn delivery_count(delivery: &Delivery) -> Option<u64> {
    // On a first delivery, the header is a copy from a message that someone published again.
    if !delivery.redelivered {
        return None;
    }

    let headers = delivery.properties.headers().as_ref()?;
    let count = scalar(headers.inner().get("x-delivery-count")?)?;
    std::str::from_utf8(&count).ok()?.parse().ok()
}

/// Decodes a delivery from `queue`.
///
/// For another producer's message, the source is its `app_id` and the topic its routing key, or else
/// the queue's name. The id is its `message_id`; without one, every delivery gets a new id.
///
/// # Errors
/// None that depend on the delivery: an invalid one is [`DeliveryContent::Undecodable`].
pub fn read_delivery(queue: &str, delivery: Delivery) -> Result<DeliveryContent> {
    let is_foreign = source_and_id(&delivery).is_none();
    let Delivery { properties, routing_key, data, .. } = delivery;
    let mut headers = Vec::new();
    if is_foreign {
        for (name, value) in [
            (CONTENT_TYPE, properties.content_type()),
            ("content-encoding", properties.content_encoding()),
            ("amqp-type", properties.kind()),
            ("amqp-correlation-id", properties.correlation_id()),
            ("amqp-reply-to", properties.reply_to()),
        ] {
            headers.extend(non_empty(value.as_ref()).map(|value| (name.to_owned(), value.into())));
        }
    }
    let table =
        properties.headers().iter().flatten().filter(|(name, _)| !is_reserved(name.as_str()));
    headers.extend(table.filter_map(|(name, value)| Some((name.to_string(), scalar(value)?))));
    // A hash of the content would make the inbox drop distinct messages that look alike.
    let id = match non_empty(properties.message_id().as_ref()) {
        Some(id) => id.to_owned(),
        None => uuid::Uuid::now_v7().to_string(),
    };
    let source = non_empty(properties.app_id().as_ref()).unwrap_or(queue);
    let topic = non_empty(Some(&routing_key)).unwrap_or(queue);
    let received = Received { source, id: &id, topic, key: None, headers, body: data.into() };
    match received.headers.iter().find(|(name, _)| name == UNDECODABLE) {
        Some((_, reason)) => received.undecodable(clean_error(&String::from_utf8_lossy(reason))),
        None => received.decode(),
    }
}

fn non_empty(text: Option<&ShortString>) -> Option<&str> {
    text.map(ShortString::as_str).filter(|text| !text.is_empty())
}

fn scalar(value: &AMQPValue) -> Option<Vec<u8>> {
    let text: &dyn ToString = match value {
        AMQPValue::LongString(bytes) => return Some(bytes.as_bytes().to_vec()),
        AMQPValue::ByteArray(bytes) => return Some(bytes.as_slice().to_vec()),
        AMQPValue::ShortString(text) => text,
        AMQPValue::Boolean(flag) => flag,
        AMQPValue::ShortShortInt(n) => n,
        AMQPValue::ShortShortUInt(n) => n,
        AMQPValue::ShortInt(n) => n,
        AMQPValue::ShortUInt(n) => n,
        AMQPValue::LongInt(n) => n,
        AMQPValue::LongUInt(n) => n,
        AMQPValue::LongLongInt(n) => n,
        AMQPValue::Timestamp(n) => n,
        AMQPValue::Float(n) => n,
        AMQPValue::Double(n) => n,
        AMQPValue::DecimalValue(n) => &format!("{}e-{}", n.value, n.scale),
        AMQPValue::FieldArray(_) | AMQPValue::FieldTable(_) | AMQPValue::Void => return None,
    };
    Some(text.to_string().into_bytes())
}
