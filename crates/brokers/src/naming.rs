//! Takes the id and key of another producer's message from the headers that the URL names.

use std::borrow::Cow;
use std::sync::Once;

use sendoff_core::consumer::DeliveryContent;
use sendoff_core::message::{BrokerRecord, StoredMessage};
use sendoff_core::{Limits, Message, Result};

use crate::broker_url::Parameters;
use crate::wire::{header_name, header_value, placeholder, shorten};

/// Debezium's, and those of the CloudEvents bindings.
const KNOWN_ID_HEADERS: [&str; 4] = ["id", "ce_id", "cloudEvents_id", "cloudEvents:id"];

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Naming {
    id_header: Option<String>,
    key_header: Option<String>,
}

impl Naming {
    pub(crate) fn new(
        id_header: Option<String>,
        key_header: Option<String>,
    ) -> Result<Self, String> {
        if id_header.iter().chain(&key_header).any(String::is_empty) {
            return Err("`id_header` and `key_header` need a header's name".to_owned());
        }
        Ok(Self { id_header, key_header })
    }

    pub(crate) fn take(parameters: &mut Parameters) -> Result<Self, String> {
        Self::new(parameters.take("id_header"), parameters.take("key_header"))
    }

    /// A text that is equal for equal settings. Workers store it, so it must never change.
    pub(crate) fn describe(&self) -> String {
        let headers = [&self.id_header, &self.key_header];
        headers.map(|name| name.as_deref().unwrap_or_default().to_ascii_lowercase()).join("\0")
    }

    /// Whether the message's id, source or key can come from this header.
    pub(crate) fn uses(&self, name: &str) -> bool {
        let id_header = self.id_header.as_deref().map(str::to_ascii_lowercase);
        let event_prefix = id_header.as_deref().and_then(|header| header.strip_suffix("id"));
        let is_of_event = event_prefix.is_some_and(|prefix| {
            ["specversion", "source"].iter().any(|end| is_same(name, &format!("{prefix}{end}")))
        });

        is_of_event || id_header.iter().chain(&self.key_header).any(|named| is_same(name, named))
    }

    /// For brokers that give other producers' messages a source with this prefix.
    pub(crate) fn apply_to_source(
        &self,
        prefix: &str,
        record: &BrokerRecord,
        content: DeliveryContent,
    ) -> DeliveryContent {
        match &content {
            DeliveryContent::Message(message) if message.source().starts_with(prefix) => {
                self.apply(record, content)
            }
            _ => content,
        }
    }

    /// The content must be another producer's. Without a header, the broker's id or key remains.
    pub(crate) fn apply(&self, record: &BrokerRecord, content: DeliveryContent) -> DeliveryContent {
        let DeliveryContent::Message(message) = content else { return content };
        if self.id_header.is_none() {
            suggest_id_header(&message);
        }
        if *self == Self::default() {
            return DeliveryContent::Message(message);
        }

        match self.rename(record, &message) {
            Ok(renamed) => DeliveryContent::Message(renamed),
            Err(error) => {
                let body = message.body().clone();
                let stands_for = placeholder(message.source(), message.id(), message.topic(), body)
                    .unwrap_or(message);
                DeliveryContent::Undecodable { stands_for, error: error.to_string() }
            }
        }
    }

    fn rename(&self, record: &BrokerRecord, message: &Message) -> Result<Message> {
        // Decoding leaves out the names that a broker or Sendoff reserves, such as `Nats-Msg-Id`.
        let find = |name: &str| {
            header(message, name)
                .map(Cow::Borrowed)
                .or_else(|| raw_header(record, name).map(Cow::Owned))
        };

        let id_header = self.id_header.as_deref();
        let id = id_header.and_then(find);
        let source = id.as_ref().and(id_header).and_then(|name| event_source(message, name));

        let key = self.key_header.as_deref().and_then(find);
        let key = key.as_deref().map(|key| shorten(key, Limits::KEY_BYTES_MAX));

        Message::restore(StoredMessage {
            id: &shorten(id.as_deref().unwrap_or(message.id()), Limits::NAME_BYTES_MAX),
            source: &shorten(source.unwrap_or(message.source()), Limits::NAME_BYTES_MAX),
            topic: message.topic(),
            key: key.as_deref().or(message.key()),
            headers: message.headers().clone(),
            body: message.body().clone(),
            due_at: None,
        })
    }
}

/// Ignores case, and takes `_` for `-`, because decoding turns Kafka's `ce_id` into `ce-id`.
fn is_same(name: &str, wanted: &str) -> bool {
    let fold = |byte: u8| if byte == b'_' { b'-' } else { byte.to_ascii_lowercase() };
    name.bytes().map(fold).eq(wanted.bytes().map(fold))
}

fn header<'m>(message: &'m Message, wanted: &str) -> Option<&'m str> {
    let wanted = header_name(wanted);
    let (_, value) = message.headers().iter().find(|(name, _)| is_same(name, &wanted))?;
    Some(value).filter(|value| !value.is_empty())
}

fn raw_header(record: &BrokerRecord, wanted: &str) -> Option<String> {
    let (_, value) = record.headers.iter().find(|(name, _)| is_same(name, wanted))?;
    value.as_deref().filter(|value| !value.is_empty()).map(header_value)
}

/// A CloudEvent's id is unique only together with its source.
fn event_source<'m>(message: &'m Message, id_header: &str) -> Option<&'m str> {
    let id_header = id_header.to_ascii_lowercase();
    let prefix = id_header.strip_suffix("id")?;

    header(message, &format!("{prefix}specversion"))?;
    header(message, &format!("{prefix}source"))
}

/// The header cannot become the default, because an inbox holds the ids that releases gave.
fn suggest_id_header(message: &Message) {
    static SUGGESTED: Once = Once::new();
    if SUGGESTED.is_completed() {
        return;
    }

    let has_other_id = |name: &&str| header(message, name).is_some_and(|id| id != message.id());
    let Some(name) = KNOWN_ID_HEADERS.into_iter().find(has_other_id) else { return };
    SUGGESTED.call_once(|| {
        tracing::warn!(
            event = "id_header_unused",
            source = message.source(),
            "a message that this producer publishes twice is applied twice; if its header \
             `{name}` identifies it, add id_header={name} to the URL"
        );
    });
}

#[cfg(test)]
mod tests {
    use super::{BrokerRecord, DeliveryContent, Message, Naming};

    fn names(id_header: &str, source: &str, headers: &[(&str, &str)]) -> String {
        let naming = Naming::new(Some(id_header.to_owned()), Some("Tenant".to_owned())).unwrap();
        let message = Message::builder(source, "t").id("0-7").key("k");
        let message = message.headers(headers.iter().copied().collect()).build().unwrap();

        let mut record = BrokerRecord::new("kafka", "t");
        record.headers.push(("Nats-Msg-Id".to_owned(), Some(b"order-1".to_vec())));

        match naming.apply_to_source("kafka:", &record, DeliveryContent::Message(message)) {
            DeliveryContent::Message(named) => {
                [named.source(), named.id(), named.key().unwrap()].join(" ")
            }
            DeliveryContent::Undecodable { error, .. } => panic!("{error}"),
        }
    }

    #[test]
    fn only_another_producers_message_with_the_header_is_renamed() {
        let headers = [("id", "1"), ("tenant", "acme"), ("source", "unrelated")];
        assert_eq!(names("id", "kafka:t", &headers), "kafka:t 1 acme");
        assert_eq!(names("id", "shop", &headers), "shop 0-7 k");
        assert_eq!(names("id", "kafka:t", &[("id", "")]), "kafka:t 0-7 k");
    }

    #[test]
    fn a_header_that_decoding_leaves_out_is_found_in_the_record() {
        assert_eq!(names("nats-msg-id", "kafka:t", &[]), "kafka:t order-1 k");
    }

    #[test]
    fn a_cloudevent_keeps_its_source() {
        let headers = [("ce-specversion", "1.0"), ("ce-id", "1"), ("ce-source", "/shop")];
        assert_eq!(names("ce_id", "kafka:t", &headers), "/shop 1 k");
    }

    #[test]
    fn long_ids_stay_distinct() {
        let with_length = |bytes| names("id", "kafka:t", &[("id", &"x".repeat(bytes))]);
        assert!(with_length(255).contains(&"x".repeat(255)));
        assert_ne!(with_length(256), with_length(257));
    }
}
