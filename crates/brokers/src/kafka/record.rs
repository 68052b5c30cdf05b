//! Maps a message to a record and back, with the CloudEvents and BabelQueue bindings.

use std::borrow::Cow;
use std::panic::{AssertUnwindSafe, catch_unwind};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use rdkafka::message::{Header, Headers, OwnedHeaders};
use sendoff_core::consumer::DeliveryContent;
use sendoff_core::message::{BrokerRecord, cloudevents};
use sendoff_core::{Limits, Message, PublishError, Result};
use serde::Deserialize;
use sha2::{Digest, Sha256};

use super::topic::{Partitions, check_name};
use crate::babelqueue::Envelope;
use crate::naming::Naming;
use crate::raw;
use crate::wire::{self, Received};

/// With `true`, the record's value is null. The body must be empty. Also set on consumed tombstones.
pub const TOMBSTONE: &str = "kafka-tombstone";
/// The record's partition, instead of the one that its key hashes to.
pub const PARTITION: &str = "kafka-partition";
/// The record's timestamp in Unix milliseconds. 0 is the time of the publish.
pub const TIMESTAMP: &str = "kafka-timestamp";
/// The record's key in Base64, for binary keys. The message's key still orders it in the outbox.
pub const KEY_BASE64: &str = "kafka-key-base64";
/// Exactly the record's headers, as a JSON array of `[name, value]` pairs. A value is a string or
/// null. Neither Sendoff's headers nor the message's are added, and a listed `Sendoff-Source`,
/// `Sendoff-Id` or `Sendoff-Delivery-Id` gets the message's own value.
pub const HEADERS: &str = "kafka-headers";
/// With `partition`, the message's key is not sent, and only the order within a partition matters,
/// so an ordered run may span a topic's partitions. [`KEY_BASE64`] has the record's key, if any.
pub const ORDER: &str = "kafka-order";

const BROKER: &str = "kafka";
const DELIVERY_ID: &str = "Sendoff-Delivery-Id";
/// Ties Sendoff's headers to the record's key and value. Stream processors copy headers onto the
/// records that they derive, which are other messages.
const CHECKSUM: &str = "Sendoff-Checksum";

/// A message whose topic and control headers are valid.
pub(super) struct Record<'a> {
    message: &'a Message,
    pub(super) topic: &'a str,
    pub(super) key: Option<Cow<'a, [u8]>>,
    pub(super) value: Option<&'a [u8]>,
    pub(super) spans_partitions: bool,
    partition: Option<i32>,
    timestamp_ms: Option<i64>,
    exact_headers: Option<Vec<(Text<'a>, Option<Text<'a>>)>>,
}

/// A JSON string, borrowed unless it has escapes.
#[derive(Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'a> Record<'a> {
    pub(super) fn new(message: &'a Message, topic: &'a str) -> Result<Self, PublishError> {
        check_name(topic).map_err(PublishError::permanent)?;
        let tombstone = control(message, TOMBSTONE, "false, or true with an empty body", |text| {
            text.parse::<bool>().ok().filter(|null| !null || message.body().is_empty())
        })?;
        let key = control(message, KEY_BASE64, "Base64", |text| BASE64_STANDARD.decode(text).ok())?;
        let order =
            control(message, ORDER, "partition", |text| (text == "partition").then_some(()))?;
        let own_key = message.key().filter(|_| order.is_none());
        Ok(Self {
            message,
            topic,
            spans_partitions: order.is_some(),
            key: key.map(Cow::Owned).or(own_key.map(|key| key.as_bytes().into())),
            value: (tombstone != Some(true)).then(|| &message.body()[..]),
            partition: control(message, PARTITION, "a partition number", |text| {
                text.parse::<i32>().ok().filter(|partition| *partition >= 0)
            })?,
            timestamp_ms: control(message, TIMESTAMP, "Unix milliseconds", |text| {
                text.parse::<i64>().ok().filter(|timestamp| *timestamp >= 0)
            })?,
            exact_headers: control(message, HEADERS, "a JSON array of [name, value]", |text| {
                serde_json::from_str(text).ok()
            })?,
        })
    }

    /// `None` leaves the choice to librdkafka.
    pub(super) fn partition(&self, partitions: &Partitions) -> Option<i32> {
        // Without a key, a retry could land in another partition, behind later records.
        let id = self.spans_partitions.then(|| self.message.id().as_bytes());
        self.partition.or_else(|| partitions.for_key(self.key.as_deref().or(id)))
    }

    /// `None` is the time of the publish, so that a late record does not expire at once.
    pub(super) fn timestamp_ms(&self) -> Option<i64> {
        self.timestamp_ms.or_else(|| Envelope::of(self.message)?.meta.created_at)
    }

    pub(super) fn headers(&self) -> OwnedHeaders {
        let mut headers = OwnedHeaders::new_with_capacity(6 + self.message.headers().len());
        if let Some(exact) = &self.exact_headers {
            for (Text(key), value) in exact {
                // Another message's identity would make an inbox drop one of the two.
                let value = value.as_ref().map(|Text(value)| match &**key {
                    wire::SOURCE => Cow::Borrowed(self.message.source()),
                    wire::ID => Cow::Borrowed(self.message.id()),
                    DELIVERY_ID => Cow::Owned(self.message.dedup_id()),
                    _ => Cow::Borrowed(&**value),
                });
                headers = headers.insert(Header { key, value: value.as_deref() });
            }
            return headers;
        }
        let is_event = cloudevents::is_event(self.message.headers());
        for (mut name, value) in wire::headers(self.message, |_| false) {
            if is_event && cloudevents::is_attribute(&name) {
                name = format!("ce_{}", name[3..].to_ascii_lowercase()).into();
            }
            if ![TOMBSTONE, PARTITION, TIMESTAMP, KEY_BASE64, ORDER].contains(&&*name) {
                headers = headers.insert(Header { key: &name, value: Some(&*value) });
            }
        }
        let checksum = checksum(&[self.key.as_deref(), self.value]);
        headers
            .insert(Header { key: DELIVERY_ID, value: Some(&self.message.dedup_id()) })
            .insert(Header { key: CHECKSUM, value: Some(&checksum) })
    }
}

/// The first 64 bits of the SHA-256 of the parts, each after its length, or -1 if it is null.
fn checksum(parts: &[Option<&[u8]>]) -> String {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update(part.map_or(u64::MAX, |part| part.len() as u64).to_be_bytes());
        hash.update(part.unwrap_or_default());
    }
    let start =
        hash.finalize().iter().take(8).fold(0, |start, byte| (start << 8) | u64::from(*byte));
    format!("{start:016x}")
}

/// Appends `~HASH` to the id of a record whose headers were copied from another. The hash is of
/// its content, not its position, so that records derived from duplicates are duplicates too.
fn rename_derived(
    record: &mut BrokerRecord,
    value: Option<&[u8]>,
    headers: &mut [(String, Vec<u8>)],
) {
    let key = record.key.as_deref();
    let written = headers.iter().rfind(|(name, _)| name == CHECKSUM);
    if written.is_none_or(|(_, written)| written == checksum(&[key, value]).as_bytes()) {
        return;
    }

    // The copied headers name the original's topic and key.
    record.notes.other_topic = Some(record.topic.clone());
    record.notes.other_key = key.map(wire::message_key);

    if let Some((_, id)) = headers.iter_mut().rfind(|(name, _)| name == wire::ID)
        && let Ok(whole) = std::str::from_utf8(id)
    {
        let hash = checksum(&[Some(whole.as_bytes()), Some(record.topic.as_bytes()), key, value]);
        let start = &whole[..whole.floor_char_boundary(Limits::NAME_BYTES_MAX - 1 - hash.len())];
        *id = format!("{start}~{hash}").into_bytes();
    }
}

fn control<'a, T>(
    message: &'a Message,
    name: &str,
    expected: &str,
    parse: impl FnOnce(&'a str) -> Option<T>,
) -> Result<Option<T>, PublishError> {
    let invalid = || PublishError::permanent(format!("header {name} must be {expected}"));
    message.headers().get(name).map(|text| parse(text).ok_or_else(invalid)).transpose()
}

/// Decodes a consumed record. One from another producer gets the source `kafka:TOPIC` and the id
/// `PARTITION-OFFSET-TIMESTAMP`. One that has Sendoff's headers, but not the key and value that they
/// were published with, gets the id `ID~HASH`. Headers with a null value are omitted.
///
/// # Errors
/// Never because of the record's content, which gives [`DeliveryContent::Undecodable`] instead.
pub fn read_delivery(record: &impl rdkafka::Message) -> Result<DeliveryContent> {
    decode(&mut capture(record), body_of(record))
}

/// Decodes a subscription's record, and keeps it with the message.
pub(super) fn receive(record: &impl rdkafka::Message, naming: &Naming) -> Result<DeliveryContent> {
    read(capture(record), body_of(record), naming)
}

pub(super) fn decode_again(placeholder: &Message, naming: &Naming) -> Result<Message> {
    let record = raw::quarantined(BROKER, placeholder)?;
    raw::decoded(read(record, placeholder.body().clone(), naming)?)
}

fn read(mut record: BrokerRecord, body: Bytes, naming: &Naming) -> Result<DeliveryContent> {
    let content = decode(&mut record, body)?;
    let content = naming.apply_to_source("kafka:", &record, content);
    Ok(raw::attach(&record, content))
}

fn body_of(record: &impl rdkafka::Message) -> Bytes {
    Bytes::copy_from_slice(record.payload().unwrap_or_default())
}

fn capture(consumed: &impl rdkafka::Message) -> BrokerRecord {
    let mut record = BrokerRecord::new(BROKER, consumed.topic());
    record.partition = Some(consumed.partition());
    record.offset = consumed.offset().try_into().ok();
    record.key = consumed.key().map(<[u8]>::to_vec);
    record.notes.lacks_body = consumed.payload().is_none();

    // The timestamp tells a recreated topic's offsets from the old ones.
    let time_ms = consumed.timestamp().to_millis();
    let id = format!("{}-{}-{}", consumed.partition(), consumed.offset(), time_ms.unwrap_or(0));
    record.id = Some(id);
    record.set_time_ms(time_ms);

    let headers = consumed.headers().into_iter().flat_map(Headers::iter);
    let headers = headers.map(|header| (header.key.to_owned(), header.value.map(<[u8]>::to_vec)));
    // rdkafka panics on such a name, and has no other way to read headers.
    if catch_unwind(AssertUnwindSafe(|| record.headers.extend(headers))).is_err() {
        record.notes.defect = Some("a header name is not UTF-8".to_owned());
    }
    record
}

fn decode(record: &mut BrokerRecord, body: Bytes) -> Result<DeliveryContent> {
    let mut headers = Vec::from_iter(raw::headers(record));
    let is_tombstone = record.notes.lacks_body;
    rename_derived(record, (!is_tombstone).then_some(&body[..]), &mut headers);

    if headers.iter().any(|(name, _)| name == "ce_specversion") {
        for (name, _) in headers.iter_mut().filter(|(name, _)| name.starts_with("ce_")) {
            name.replace_range(..3, "ce-");
        }
    }
    if is_tombstone {
        headers.push((TOMBSTONE.to_owned(), b"true".to_vec()));
    }

    let received = Received {
        source: &format!("kafka:{}", record.topic),
        id: record.id.as_deref().unwrap_or_default(),
        topic: &record.topic,
        key: record.key.as_deref(),
        headers,
        body,
    };
    match &record.notes.defect {
        Some(defect) => received.undecodable(defect.clone()),
        None => received.decode(),
    }
}
