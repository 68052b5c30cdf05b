//! Encodes a message for SQS. [`crate::sqs`] specifies the mapping.
//!
//! SQS accepts only non-empty text from a restricted character set, and at most ten attributes.
//! Anything else goes into one overflow attribute, as JSON.

use std::collections::{BTreeMap, HashMap};

use aws_sdk_sqs::types::{MessageAttributeValue, SendMessageBatchRequestEntry};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use sendoff_core::{Message, PublishError};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::babelqueue;

pub(super) const ID: &str = "sendoff-id";
pub(super) const SOURCE: &str = "sendoff-source";
pub(super) const TOPIC: &str = "sendoff-topic";
pub(super) const KEY: &str = "sendoff-key";
/// The overflow attribute.
pub(super) const MORE: &str = "sendoff-more";
/// The reserved prefix of Sendoff's attributes, matched case-insensitively.
const RESERVED_PREFIX: &str = "sendoff-";

/// Maximum size of a message with its attributes, and of a batch. A queue's limit may be lower.
pub(super) const BYTES_MAX: usize = 1 << 20;
const ATTRIBUTES_MAX: usize = 10;
const TEXT: &str = "String";
/// As long as [`TEXT`], so both count the same towards the size.
const NUMBER: &str = "Number";
/// Maximum lengths of an attribute name, and of a group or deduplication id.
const ATTRIBUTE_NAME_MAX: usize = 256;
const NAME_MAX: usize = 128;

/// The contents of [`MORE`].
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct More {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) source: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) topic: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) key: Option<String>,
    /// The message has no key, so its group id must not be read as one.
    #[serde(skip_serializing_if = "is_false")]
    pub(super) keyless: bool,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) headers: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) body: Option<Body>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde gives a reference")]
fn is_false(value: &bool) -> bool {
    !value
}

/// The encoding of a body that SQS would reject.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Body {
    /// An empty body, sent as one space.
    Empty,
    /// Standard Base64.
    Base64,
}

impl More {
    /// Serializes to JSON, escaping the characters that SQS rejects.
    fn to_json(&self) -> Result<String, PublishError> {
        let json = serde_json::to_string(self).map_err(|error| {
            PublishError::permanent(format!(
                "cannot encode the message attributes as JSON: {error}"
            ))
        })?;
        Ok(json.replace('\u{fffe}', "\\ufffe").replace('\u{ffff}', "\\uffff"))
    }
}

/// An encoded message.
#[derive(Debug, Clone)]
pub(super) struct Encoded {
    body: String,
    attributes: Vec<(String, String)>,
    /// For a FIFO queue: the group id and the deduplication id.
    fifo: Option<(String, String)>,
    /// The size as SQS counts it.
    pub(super) bytes: usize,
}

impl Encoded {
    /// Encodes a message.
    ///
    /// # Errors
    /// [`sendoff_core::publisher::PublishClass::TooLarge`] if it exceeds the SQS limit.
    pub(super) fn of(message: &Message, is_fifo: bool) -> Result<Self, PublishError> {
        let mut more = More { keyless: is_fifo && message.key().is_none(), ..More::default() };
        let mut attributes = Vec::new();
        for (name, value, beyond) in [
            (ID, Some(message.id()), &mut more.id),
            (SOURCE, Some(message.source()), &mut more.source),
            (TOPIC, Some(message.topic()), &mut more.topic),
            (KEY, message.key(), &mut more.key),
        ] {
            match value {
                Some(value) if is_text(value) => {
                    attributes.push((name.to_owned(), value.to_owned()))
                }
                value => *beyond = value.map(str::to_owned),
            }
        }
        let body = match std::str::from_utf8(message.body()) {
            Ok(text) if is_text(text) => text.to_owned(),
            Ok("") => {
                more.body = Some(Body::Empty);
                " ".to_owned()
            }
            _ => {
                more.body = Some(Body::Base64);
                STANDARD.encode(message.body())
            }
        };
        add_headers(message, &mut attributes, &mut more);
        if more != More::default() {
            attributes.push((MORE.to_owned(), more.to_json()?));
        }
        let of_attributes =
            attributes.iter().map(|(name, value)| name.len() + TEXT.len() + value.len());
        let bytes = body.len() + of_attributes.sum::<usize>();
        if bytes > BYTES_MAX {
            return Err(PublishError::too_large(format!(
                "the message is {bytes} bytes including attributes, but the SQS limit is \
                 {BYTES_MAX}: store the body in a bucket and send its key"
            )));
        }
        let fifo = is_fifo.then(|| {
            let repeats = name_of(&message.dedup_id());
            (message.key().map_or_else(|| repeats.clone(), name_of), repeats)
        });
        Ok(Self { body, attributes, fifo, bytes })
    }

    /// Builds a batch entry. `number` identifies its result in the response.
    pub(super) fn entry(
        &self,
        number: usize,
    ) -> Result<SendMessageBatchRequestEntry, PublishError> {
        let invalid =
            |error| PublishError::permanent(format!("cannot build the SQS request: {error}"));
        let mut attributes = HashMap::new();
        for (name, value) in &self.attributes {
            let kind = if babelqueue::is_number(name, value) { NUMBER } else { TEXT };
            let value = MessageAttributeValue::builder().data_type(kind).string_value(value);
            attributes.insert(name.clone(), value.build().map_err(invalid)?);
        }
        let (group, repeats) = self.fifo.clone().unzip();
        SendMessageBatchRequestEntry::builder()
            .id(number.to_string())
            .message_body(&self.body)
            .set_message_attributes(Some(attributes))
            .set_message_group_id(group)
            .set_message_deduplication_id(repeats)
            .build()
            .map_err(invalid)
    }
}

/// Adds headers as attributes while there is room, and the rest to `more`.
fn add_headers(message: &Message, attributes: &mut Vec<(String, String)>, more: &mut More) {
    let created_at = babelqueue::created_at(message);
    let is_envelope = created_at.is_some();
    let (mut plain, beyond): (Vec<_>, Vec<_>) = message
        .headers()
        .iter()
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .chain(created_at)
        .partition(|(name, value)| is_attribute_name(name) && is_text(value));
    more.headers.extend(beyond);
    let capacity = ATTRIBUTES_MAX - attributes.len() - usize::from(*more != More::default());
    if is_envelope && plain.len() > capacity {
        // The body has it too.
        plain.retain(|(name, _)| name != babelqueue::ATTEMPTS);
    }
    if plain.len() > capacity {
        // BabelQueue's consumers cannot read `more`, so their attributes displace even the key.
        plain.sort_by_key(|(name, _)| !babelqueue::is_required(name));
        let required = plain.partition_point(|(name, _)| babelqueue::is_required(name));
        if attributes.len() + required >= ATTRIBUTES_MAX {
            more.key = attributes.pop().map(|(_, key)| key);
        }
        more.headers.extend(plain.drain(ATTRIBUTES_MAX - 1 - attributes.len()..));
    }
    attributes.extend(plain);
}

/// Whether SQS accepts `value` as a body or an attribute value.
fn is_text(value: &str) -> bool {
    let takes = |c: char| {
        matches!(c, '\t' | '\n' | '\r') || (c >= ' ' && !matches!(c, '\u{fffe}' | '\u{ffff}'))
    };
    !value.is_empty() && value.chars().all(takes)
}

/// Whether `name` is a valid attribute name and not reserved.
fn is_attribute_name(name: &str) -> bool {
    let lower = name.to_ascii_lowercase();
    (1..=ATTRIBUTE_NAME_MAX).contains(&name.len())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
        && !name.starts_with('.')
        && !name.ends_with('.')
        && !name.contains("..")
        && !["aws.", "amazon.", RESERVED_PREFIX].iter().any(|reserved| lower.starts_with(reserved))
}

/// Returns `text` if it is a valid group or deduplication id, otherwise its SHA-256.
fn name_of(text: &str) -> String {
    if (1..=NAME_MAX).contains(&text.len()) && text.chars().all(|c| c.is_ascii_graphic()) {
        return text.to_owned();
    }
    hex::encode(Sha256::digest(text))
}

#[cfg(test)]
mod tests {
    use aws_sdk_sqs::types::{Message as Received, MessageSystemAttributeName};
    use proptest::prelude::*;
    use sendoff_core::consumer::DeliveryContent;
    use sendoff_core::publisher::PublishClass;
    use sendoff_core::{Headers, Message};

    use super::{ATTRIBUTES_MAX, BYTES_MAX, Encoded, is_text};
    use crate::sqs::consume::delivery;

    /// Encodes a message and returns it as SQS would deliver it.
    fn received(message: &Message, is_fifo: bool) -> Received {
        let entry = Encoded::of(message, is_fifo).unwrap().entry(0).unwrap();
        let attributes = entry.message_attributes().cloned().unwrap_or_default();
        assert!(attributes.len() <= ATTRIBUTES_MAX && is_text(entry.message_body()));
        for (name, value) in &attributes {
            let plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
            assert!(name.chars().all(plain) && is_text(value.string_value().unwrap()), "{name}");
        }
        let group = entry.message_group_id().map(str::to_owned);
        assert_eq!(group.is_some(), is_fifo);
        let mut received = Received::builder()
            .message_id("m-1")
            .body(entry.message_body())
            .set_message_attributes(Some(attributes));
        if let Some(group) = group {
            received = received.attributes(MessageSystemAttributeName::MessageGroupId, group);
        }
        received.build()
    }

    fn queue(is_fifo: bool) -> &'static str {
        if is_fifo { "orders.fifo" } else { "orders" }
    }

    #[test]
    fn an_envelope_has_the_attributes_of_babelqueues_sqs_binding() {
        let expected = [
            ("bq-job", "String", "urn:babel:orders:created"),
            ("bq-trace-id", "String", "t-1"),
            ("bq-message-id", "String", "m-1"),
            ("bq-schema-version", "Number", "1"),
            ("bq-source-lang", "String", "php"),
            ("bq-created-at", "Number", "1749132727000"),
        ];
        for case in 0..8 {
            let [is_fifo, has_key, has_header] = [1, 2, 4].map(|bit| case & bit != 0);
            let mut builder = Message::builder("babelqueue", "orders")
                .header("bq-attempts", "0")
                .body(r#"{"meta":{"created_at":1749132727000}}"#);
            if has_key {
                builder = builder.key("a key");
            }
            if has_header {
                builder = builder.header("a", "b");
            }
            for (name, _, value) in &expected[..5] {
                builder = builder.header(*name, *value);
            }
            let sent = builder.build().unwrap();
            let received = received(&sent, is_fifo);
            for (name, kind, value) in expected {
                let found = &received.message_attributes().unwrap()[name];
                assert_eq!((found.data_type(), found.string_value()), (kind, Some(value)));
            }
            let content = delivery(queue(is_fifo), &received).unwrap().content;
            let DeliveryContent::Message(read) = content else { panic!("{content:?}") };
            assert_eq!(
                (read.key(), read.headers().get("a")),
                (sent.key(), sent.headers().get("a"))
            );
        }
    }

    fn name() -> impl Strategy<Value = String> {
        prop_oneof!["[a-zA-Z.]{1,5}", "aws\\.[a-z]", "Sendoff-(id|more)", "[ -~]{0,3}x\\PC{0,3}"]
            .prop_filter("white space and colons are refused before", |name| {
                !name.contains(|c: char| c.is_whitespace() || c.is_control() || c == ':')
            })
    }

    prop_compose! {
        fn message()(
            id in "\\PC{0,4}i\\PC{0,4}",
            source in "\\PC{0,4}s",
            key in proptest::option::of("(?s)[^\0]{0,6}"),
            headers in proptest::collection::btree_map(name(), "[^\0\r\n]{0,6}", 0..14),
            body in prop_oneof![".{0,9}".prop_map(String::into_bytes), any::<Vec<u8>>()],
        ) -> Message {
            let headers: Headers = headers.into_iter().collect();
            let mut message = Message::builder(source, "t").id(id).headers(headers).body(body);
            if let Some(key) = key {
                message = message.key(key);
            }
            message.build().expect("the strategies keep the rules")
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2_000))]

        #[test]
        fn every_message_comes_back_as_it_was(message in message(), is_fifo: bool) {
            let delivery = delivery(queue(is_fifo), &received(&message, is_fifo)).unwrap();
            let DeliveryContent::Message(read) = delivery.content else {
                panic!("it decodes: {delivery:?}")
            };
            prop_assert_eq!(read, message);
        }
    }

    #[test]
    fn the_size_check_counts_attributes() {
        let of = |size: usize| {
            let message =
                Message::builder("s", "t").id("i").body(vec![b'x'; size]).build().unwrap();
            Encoded::of(&message, false)
        };
        let attributes = of(1).unwrap().bytes - 1;
        assert_eq!(of(BYTES_MAX - attributes).unwrap().bytes, BYTES_MAX);
        let error = of(BYTES_MAX - attributes + 1).unwrap_err();
        assert_eq!(error.class(), PublishClass::TooLarge);
        assert!(error.detail().contains("1048577 bytes"), "{error}");
    }
}
