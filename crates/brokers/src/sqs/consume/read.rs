//! Decodes an SQS message. [`crate::sqs`] specifies the mapping.

use std::hash::{DefaultHasher, Hasher};

use aws_sdk_sqs::primitives::Blob;
use aws_sdk_sqs::types::{Message as Received, MessageAttributeValue, MessageSystemAttributeName};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use sendoff_core::consumer::{Delivery, DeliveryContent, Receipt};
use sendoff_core::message::BrokerRecord;
use sendoff_core::{Error, Headers, Message, Result};

use crate::naming::Naming;
use crate::raw;
use crate::sqs::delivery::{Body, ID, KEY, MORE, More, SOURCE, TOPIC};
use crate::wire::{header_value, placeholder};

const BROKER: &str = "sqs";

/// Decodes a subscription's message, and keeps its record with it.
pub(super) fn receive(queue: &str, received: &Received, naming: &Naming) -> Result<Delivery> {
    let mut delivery = delivery(queue, received)?;
    let record = capture(queue, received);
    let content = naming.apply_to_source("sqs:", &record, delivery.content);
    delivery.content = raw::attach(&record, content);
    Ok(delivery)
}

pub(super) fn decode_again(placeholder: &Message, naming: &Naming) -> Result<Message> {
    let record = raw::quarantined(BROKER, placeholder)?;
    let id = record.id.as_deref().unwrap_or_default();

    let mut received = Received::builder().body(String::from_utf8_lossy(placeholder.body()));
    if let Some(group) = &record.key {
        let group = String::from_utf8_lossy(group);
        received = received.attributes(MessageSystemAttributeName::MessageGroupId, group);
    }
    for (name, value) in raw::headers(&record) {
        let attribute = MessageAttributeValue::builder();
        let attribute = match String::from_utf8(value) {
            Ok(text) => attribute.data_type("String").string_value(text),
            Err(binary) => {
                attribute.data_type("Binary").binary_value(Blob::new(binary.into_bytes()))
            }
        };
        let attribute = attribute.build().map_err(|_| malformed("an attribute"))?;
        received = received.message_attributes(name, attribute);
    }

    let content = DeliveryContent::Message(message(&record.topic, id, &received.build())?);
    raw::decoded(raw::attach(&record, naming.apply_to_source("sqs:", &record, content)))
}

fn capture(queue: &str, received: &Received) -> BrokerRecord {
    let mut record = BrokerRecord::new(BROKER, queue);
    record.id = received.message_id().map(str::to_owned);
    record.key = system(received, &MessageSystemAttributeName::MessageGroupId).map(Vec::from);

    let sent_ms = system(received, &MessageSystemAttributeName::SentTimestamp);
    record.set_time_ms(sent_ms.and_then(|sent_ms| sent_ms.parse().ok()));

    for (name, value) in received.message_attributes().into_iter().flatten() {
        let binary = || value.binary_value().map(|binary| binary.as_ref().to_vec());
        record.headers.push((name.clone(), value.string_value().map(Vec::from).or_else(binary)));
    }
    record.headers.sort();
    record
}

/// Converts a received message to a delivery.
pub(in crate::sqs) fn delivery(queue: &str, received: &Received) -> Result<Delivery> {
    let id = received.message_id().unwrap_or_default();
    let content = match message(queue, id, received) {
        Ok(message) => DeliveryContent::Message(message),
        Err(error) => DeliveryContent::Undecodable {
            stands_for: placeholder(&format!("sqs:{queue}"), id, queue, body(received).into())?,
            error: error.to_string(),
        },
    };
    // SQS has no positions. Without ordering, a stable number per message is enough.
    let mut hasher = DefaultHasher::new();
    hasher.write(id.as_bytes());
    Ok(Delivery {
        position: hasher.finish(),
        delivered: system(received, &MessageSystemAttributeName::ApproximateReceiveCount)
            .and_then(|count| count.parse().ok())
            .unwrap_or(1),
        receipt: Receipt(received.receipt_handle().unwrap_or_default().to_owned()),
        content,
    })
}

fn message(queue: &str, id: &str, received: &Received) -> Result<Message> {
    let own = format!("sqs:{queue}");
    let attribute = |name: &str| {
        let value = received.message_attributes().and_then(|all| all.get(name));
        value.and_then(MessageAttributeValue::string_value)
    };
    let more: More = match attribute(MORE) {
        Some(json) => serde_json::from_str(json).map_err(|_| malformed(MORE))?,
        None => More::default(),
    };
    let mut headers = Headers::new();
    for (name, value) in received.message_attributes().into_iter().flatten() {
        if [ID, SOURCE, TOPIC, KEY, MORE].contains(&name.as_str()) {
            continue;
        }
        match (value.string_value(), value.binary_value()) {
            (Some(text), _) => headers.set(name.as_str(), header_value(text.as_bytes())),
            (None, Some(binary)) => headers.set(name.as_str(), STANDARD.encode(binary.as_ref())),
            (None, None) => continue,
        };
    }
    for (name, value) in &more.headers {
        headers.set(name.as_str(), value.as_str());
    }
    let of = |name: &str, beyond: &Option<String>| {
        beyond.clone().or_else(|| attribute(name).map(str::to_owned))
    };
    let source = of(SOURCE, &more.source).unwrap_or(own);
    let topic = of(TOPIC, &more.topic).unwrap_or_else(|| queue.to_owned());
    let body = match more.body {
        None => body(received),
        Some(Body::Empty) => Vec::new(),
        Some(Body::Base64) => STANDARD.decode(body(received)).map_err(|_| malformed("the body"))?,
    };
    let mut message = Message::builder(source, topic)
        .id(of(ID, &more.id).unwrap_or_else(|| id.to_owned()))
        .headers(headers)
        .body(body);
    let group = fifo_group(queue, received).filter(|_| !more.keyless).map(str::to_owned);
    if let Some(key) = of(KEY, &more.key).or(group) {
        message = message.key(key);
    }
    message.build()
}

/// On a standard queue, a group names a tenant for fair queuing and implies no order.
pub(super) fn fifo_group<'r>(queue: &str, received: &'r Received) -> Option<&'r str> {
    system(received, &MessageSystemAttributeName::MessageGroupId)
        .filter(|_| queue.ends_with(".fifo"))
}

/// Omits the parser's error message, which could quote the message.
fn malformed(what: &str) -> Error {
    Error::invalid("reading an SQS message", format!("cannot decode {what}"))
}

fn body(received: &Received) -> Vec<u8> {
    received.body().unwrap_or_default().as_bytes().to_vec()
}

fn system<'r>(received: &'r Received, name: &MessageSystemAttributeName) -> Option<&'r str> {
    received.attributes()?.get(name).map(String::as_str)
}

#[cfg(test)]
mod tests {
    use aws_sdk_sqs::primitives::Blob;
    use aws_sdk_sqs::types::{Message as Received, MessageAttributeValue};
    use sendoff_core::consumer::DeliveryContent;

    use super::delivery;

    fn text(value: &str) -> MessageAttributeValue {
        MessageAttributeValue::builder().data_type("String").string_value(value).build().unwrap()
    }

    fn received() -> aws_sdk_sqs::types::builders::MessageBuilder {
        Received::builder().message_id("m-1").receipt_handle("r").body("{}")
    }

    #[test]
    fn reserved_attributes_become_fields_and_the_rest_headers() {
        let binary = MessageAttributeValue::builder()
            .data_type("Binary")
            .binary_value(Blob::new([0, 255]))
            .build()
            .unwrap();
        let whole = received()
            .message_attributes("sendoff-id", text("order-1"))
            .message_attributes("sendoff-source", text("shop"))
            .message_attributes("sendoff-topic", text("acme.orders"))
            .message_attributes("sendoff-key", text("ada"))
            .message_attributes("tenant", text("acme"))
            .message_attributes("trace", text("a\nb"))
            .message_attributes("seal", binary)
            .build();
        let DeliveryContent::Message(message) = delivery("orders", &whole).unwrap().content else {
            panic!("it decodes")
        };
        assert_eq!((message.source(), message.id()), ("shop", "order-1"));
        assert_eq!((message.topic(), message.key()), ("acme.orders", Some("ada")));
        assert_eq!(message.headers().get("tenant"), Some("acme"));
        assert_eq!(message.headers().get("seal"), Some("AP8="));
        assert_eq!(message.headers().get("trace"), Some("a%0Ab"));
    }

    #[test]
    fn a_group_is_a_key_only_on_a_fifo_queue() {
        let grouped = received().attributes("MessageGroupId".into(), "acme").build();
        for (queue, key) in [("orders", None), ("orders.fifo", Some("acme"))] {
            let content = delivery(queue, &grouped).unwrap().content;
            assert!(matches!(content, DeliveryContent::Message(message) if message.key() == key));
        }
    }

    #[test]
    fn a_message_without_attributes_is_named_after_its_queue() {
        let of = delivery("orders", &received().build()).unwrap();
        let DeliveryContent::Message(message) = of.content else { panic!("it decodes") };
        assert_eq!((message.source(), message.id()), ("sqs:orders", "m-1"));
        assert_eq!((message.topic(), message.body().as_ref()), ("orders", b"{}".as_slice()));
    }

    #[test]
    fn an_undecodable_message_keeps_its_body_and_id() {
        let wrong = received().message_attributes("sendoff-topic", text("")).build();
        let of = delivery("orders", &wrong).unwrap();
        let DeliveryContent::Undecodable { stands_for, error } = of.content else {
            panic!("a topic is not empty")
        };
        assert_eq!((stands_for.id(), stands_for.body().as_ref()), ("m-1", b"{}".as_slice()));
        assert!(error.contains("topic"), "{error}");
    }
}
