//! Decodes an AMQP delivery.

use bytes::Bytes;
use lapin::BasicProperties;
use lapin::message::Delivery;
use lapin::types::{AMQPValue, ShortString};
use sendoff_core::consumer::DeliveryContent;
use sendoff_core::message::BrokerRecord;
use sendoff_core::store::clean_error;
use sendoff_core::{Limits, Message, Result};
use serde_json::Value;

use super::delivery::is_reserved;
use super::frames::{BINARY_PREFIX, UNDECODABLE};
use crate::naming::Naming;
use crate::wire::{self, Received};
use crate::{percent, raw};

const BROKER: &str = "rabbitmq";

/// Decodes a delivery from `queue`.
///
/// For another producer's message, the source is its `app_id` and the topic its routing key, or else
/// the queue's name. The id is its `message_id`; without one, every delivery gets a new id.
///
/// # Errors
/// None that depend on the delivery: an invalid one is [`DeliveryContent::Undecodable`].
pub fn read_delivery(queue: &str, delivery: Delivery) -> Result<DeliveryContent> {
    let record = capture(&delivery);
    decode(queue, &record, delivery)
}

/// Decodes a subscription's delivery, and keeps its record with the message.
pub(super) fn receive(queue: &str, delivery: Delivery, naming: &Naming) -> Result<DeliveryContent> {
    let record = capture(&delivery);
    let content = decode(queue, &record, delivery)?;
    Ok(complete(record, content, naming))
}

pub(super) fn decode_again(queue: &str, placeholder: &Message, naming: &Naming) -> Result<Message> {
    let mut record = raw::quarantined(BROKER, placeholder)?;
    if placeholder.record().is_none() {
        record.topic = unescape(&record.topic);
    }

    let received = Received {
        source: &unescape(placeholder.source()),
        id: record.id.as_deref().unwrap_or(placeholder.id()),
        topic: if record.topic.is_empty() { queue } else { &record.topic },
        key: None,
        headers: raw::headers(&record).filter(|(name, _)| !is_reserved(name)).collect(),
        body: placeholder.body().clone(),
    };
    let content = received.decode()?;
    raw::decoded(complete(record, content, naming))
}

/// A placeholder's names are percent-encoded.
fn unescape(name: &str) -> String {
    percent::decode(name).as_deref().unwrap_or(name).to_owned()
}

fn complete(
    mut record: BrokerRecord,
    content: DeliveryContent,
    naming: &Naming,
) -> DeliveryContent {
    let is_foreign = record.header(wire::SOURCE).zip(record.header(wire::ID)).is_none();
    let content = if is_foreign { naming.apply(&record, content) } else { content };

    if let DeliveryContent::Message(message) = &content
        && record.notes.other_topic.is_some()
    {
        record.notes.other_key = message.key().map(str::to_owned);
    }
    raw::attach(&record, content)
}

/// Identifies a message that Sendoff published.
pub(super) fn source_and_id(properties: &BasicProperties) -> Option<(&[u8], &[u8])> {
    let text = |name: &str| Some(header(properties, name)?.as_long_string()?.as_bytes());
    text(wire::SOURCE).zip(text(wire::ID))
}

/// How often a quorum queue has delivered the message before. A classic queue does not count.
pub(super) fn delivery_count(delivery: &Delivery) -> Option<u64> {
    // On a first delivery, the header is a copy from a message that someone published again.
    if !delivery.redelivered {
        return None;
    }

    let count = scalar(header(&delivery.properties, "x-delivery-count")?)?;
    std::str::from_utf8(&count).ok()?.parse().ok()
}

fn capture(delivery: &Delivery) -> BrokerRecord {
    let properties = &delivery.properties;
    let mut record = BrokerRecord::new(BROKER, delivery.routing_key.as_str());
    record.id = property(properties, "message-id", properties.message_id().as_ref()).map(name_of);

    let seconds = properties.timestamp().and_then(|seconds| i64::try_from(seconds).ok());
    record.set_time_ms(seconds.and_then(|seconds| seconds.checked_mul(1000)));

    let own = property_headers(properties).into_iter().map(|(name, value)| (name, Some(value)));
    record.headers.extend(own);
    for (name, value) in table(properties) {
        let nested = || Some(as_json(value).to_string().into_bytes());
        let value = if *value == AMQPValue::Void { None } else { scalar(value).or_else(nested) };
        record.headers.push((name.to_owned(), value));
    }

    let defect = record.header(UNDECODABLE);
    record.notes.defect = defect.map(|reason| clean_error(&String::from_utf8_lossy(reason)));

    // Sendoff's own message keeps its topic in a header, whatever route it takes.
    if header(properties, wire::TOPIC).is_none() {
        record.notes.other_topic = original_routing_key(properties);
    }
    record
}

fn decode(queue: &str, record: &BrokerRecord, delivery: Delivery) -> Result<DeliveryContent> {
    let Delivery { properties, data, .. } = delivery;

    let mut headers = property_headers(&properties);
    let own = table(&properties).filter(|(name, _)| !is_reserved(name));
    headers.extend(own.filter_map(|(name, value)| Some((name.to_owned(), scalar(value)?))));

    // A hash of the content would make the inbox drop distinct messages that look alike.
    let id = record.id.clone().unwrap_or_else(|| uuid::Uuid::now_v7().to_string());
    let app_id = property(&properties, "app-id", properties.app_id().as_ref()).map(name_of);

    let received = Received {
        source: app_id.as_deref().unwrap_or(queue),
        id: &id,
        topic: if record.topic.is_empty() { queue } else { &record.topic },
        key: None,
        headers,
        body: Bytes::from(data),
    };
    match &record.notes.defect {
        Some(defect) => received.undecodable(defect.clone()),
        None => received.decode(),
    }
}

/// The routing key with which a dead-lettered message was first published.
fn original_routing_key(properties: &BasicProperties) -> Option<String> {
    let deaths = as_json(header(properties, "x-death")?);
    let deaths = deaths.as_array()?;

    // The list starts with the latest death, but a repeated one moves to the front.
    let first_queue = header(properties, "x-first-death-queue").map(as_json);
    let first = deaths.iter().rfind(|death| death.get("queue") == first_queue.as_ref());

    let routing_key = first.or(deaths.last())?.get("routing-keys")?.get(0)?;
    routing_key.as_str().map(str::to_owned)
}

/// The properties of another producer's message that become headers.
fn property_headers(properties: &BasicProperties) -> Vec<(String, Vec<u8>)> {
    if source_and_id(properties).is_some() {
        return Vec::new();
    }

    let named = [
        ("", "content-type", properties.content_type()),
        ("", "content-encoding", properties.content_encoding()),
        ("amqp-", "type", properties.kind()),
        ("amqp-", "correlation-id", properties.correlation_id()),
        ("amqp-", "reply-to", properties.reply_to()),
    ];
    let present = named.into_iter().filter_map(|(prefix, name, text)| {
        Some((format!("{prefix}{name}"), property(properties, name, text.as_ref())?.to_vec()))
    });
    present.collect()
}

/// A property that is not empty. If it is not UTF-8, the frame's repair has moved it to a header.
fn property<'p>(
    properties: &'p BasicProperties,
    name: &str,
    text: Option<&'p ShortString>,
) -> Option<&'p [u8]> {
    let value = match text {
        Some(text) => text.as_str().as_bytes(),
        None => header(properties, &format!("{BINARY_PREFIX}{name}"))?.as_long_string()?.as_bytes(),
    };
    (!value.is_empty()).then_some(value)
}

/// A property as an id or a source, which cannot hold control characters.
fn name_of(bytes: &[u8]) -> String {
    let text = wire::text(bytes);
    wire::shorten(&percent::encode(&text, char::is_control), Limits::NAME_BYTES_MAX).into_owned()
}

fn header<'p>(properties: &'p BasicProperties, name: &str) -> Option<&'p AMQPValue> {
    properties.headers().as_ref()?.inner().get(name)
}

/// The headers that the producer or the server set.
fn table(properties: &BasicProperties) -> impl Iterator<Item = (&str, &AMQPValue)> {
    let all = properties.headers().iter().flatten().map(|(name, value)| (name.as_str(), value));
    all.filter(|(name, _)| !name.starts_with(BINARY_PREFIX))
}

fn as_json(value: &AMQPValue) -> Value {
    let bytes = scalar(value).unwrap_or_default();
    match value {
        AMQPValue::FieldArray(items) => items.as_slice().iter().map(as_json).collect(),
        AMQPValue::FieldTable(table) => {
            table.inner().iter().map(|(name, value)| (name.as_str(), as_json(value))).collect()
        }
        AMQPValue::LongString(_) | AMQPValue::ShortString(_) | AMQPValue::ByteArray(_) => {
            wire::text(&bytes).into()
        }
        _ => serde_json::from_slice(&bytes).unwrap_or(Value::Null),
    }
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
