//! A subscriber's copy of a message. It has the same id, and `_subscriber.NAME.` before its source,
//! topic and key, so it is deduplicated, routed and ordered apart from other subscribers' copies.

use sendoff::message::{SUBSCRIBER_PREFIX, StoredMessage, TopicPattern};
use sendoff::{Limits, Message, Result};
use sha2::{Digest, Sha256};

/// Holds the source, topic and key as a JSON array, if one of them does not fit with the prefix.
const ORIGINAL: &str = "sendoff-original";

fn prefix(subscriber: &str) -> String {
    format!("{SUBSCRIBER_PREFIX}{subscriber}.")
}

/// The topics of a subscriber's copies. The name `*` stands for every subscriber.
pub(crate) fn topics_of(subscriber: &str) -> Result<TopicPattern> {
    format!("{}>", prefix(subscriber)).parse()
}

/// Identifies a copy in a few bytes.
pub(super) fn fingerprint(copy: &Message) -> u64 {
    hash(&copy.dedup_id())
}

pub(super) fn hash(text: &str) -> u64 {
    Sha256::digest(text)[..8].iter().fold(0, |hash, byte| (hash << 8) | u64::from(*byte))
}

pub(super) fn copy(message: &Message, subscriber: &str) -> Result<Message> {
    let prefix = prefix(subscriber);
    let mut needs_header = message.headers().get(ORIGINAL).is_some();
    let mut prefixed = |name: &str, bytes_max: usize| {
        if prefix.len() + name.len() <= bytes_max {
            return format!("{prefix}{name}");
        }
        needs_header = true;
        format!("{prefix}{:016x}", hash(name))
    };
    let source = prefixed(message.source(), Limits::NAME_BYTES_MAX);
    let topic = prefixed(message.topic(), Limits::NAME_BYTES_MAX);
    let key = message.key().map(|key| prefixed(key, Limits::KEY_BYTES_MAX));
    let mut headers = message.headers().clone();
    if needs_header {
        let own = message.headers().get(ORIGINAL);
        let names = serde_json::json!([message.source(), message.topic(), message.key(), own]);
        headers.set(ORIGINAL, names.to_string());
    }
    let (id, key, body) = (message.id(), key.as_deref(), message.body().clone());
    let (source, topic) = (source.as_str(), topic.as_str());
    Message::restore(StoredMessage { id, source, topic, key, headers, body, due_at: None })
}

pub(super) fn original(copy: &Message, subscriber: &str) -> Result<Message> {
    type Saved = (String, String, Option<String>, Option<String>);
    let prefix = prefix(subscriber);
    let plain = |name: &str| name.strip_prefix(&prefix).unwrap_or(name).to_owned();
    let saved = copy.headers().get(ORIGINAL).and_then(|text| serde_json::from_str(text).ok());
    let (source, topic, key, own): Saved = saved.unwrap_or_else(|| {
        (plain(copy.source()), plain(copy.topic()), copy.key().map(plain), None)
    });
    let others = copy.headers().iter().filter(|(name, _)| *name != ORIGINAL);
    let mut headers = sendoff::Headers::new();
    for (name, value) in others.chain(own.as_deref().map(|own| (ORIGINAL, own))) {
        headers.set(name, value);
    }
    let (id, key, body) = (copy.id(), key.as_deref(), copy.body().clone());
    let (source, topic) = (source.as_str(), topic.as_str());
    Message::restore(StoredMessage { id, source, topic, key, headers, body, due_at: None })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_gives_back_its_original_on_both_sides_of_each_limit() {
        let room = |limit: usize| limit - prefix("billing").len();
        let (name, key) = (room(Limits::NAME_BYTES_MAX), room(Limits::KEY_BYTES_MAX));
        for (source, topic, key, fits) in [
            (name, name, key, true),
            (name + 1, 1, 0, false),
            (1, name + 1, 1, false),
            (1, 1, key + 1, false),
        ] {
            let builder = Message::builder("s".repeat(source), "t".repeat(topic)).body("tent");
            let builder = builder.key("\n".repeat(key)).header("a", "b");
            let message = builder.clone().build().unwrap();
            let copied = copy(&message, "billing").unwrap();
            assert!(topics_of("billing").unwrap().matches(copied.topic()));
            assert_eq!(copied.headers().get(ORIGINAL).is_none(), fits);
            assert_eq!(original(&copied, "billing").unwrap(), message);

            let forged = builder.header(ORIGINAL, r#"["x","y",null,null]"#).build().unwrap();
            assert_eq!(original(&copy(&forged, "billing").unwrap(), "billing").unwrap(), forged);
        }
    }
}
