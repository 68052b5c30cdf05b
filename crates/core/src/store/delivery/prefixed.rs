//! The names `_subscriber.NAME.…`, under which commands and logs show a delivery among messages.
//! Release 0.1.3 stored deliveries as copies in the outbox with these names.

use sha2::{Digest, Sha256};

use crate::error::Result;
use crate::message::{Headers, Limits, Message, SUBSCRIBER_PREFIX, StoredMessage};

/// Added to a delivery's seq where it is shown among messages. JavaScript still reads the sum exactly.
pub(crate) const SEQ_OFFSET: i64 = 1_000_000_000_000_000;

/// A copy whose source, topic or key did not fit with the prefix has them in this header.
pub(crate) const ORIGINAL: &str = "sendoff-original";

pub(crate) fn hash(text: &str) -> i64 {
    Sha256::digest(text)[..8].iter().fold(0, |hash, byte| (hash << 8) | i64::from(*byte))
}

/// A source or topic.
pub(crate) fn name(subscriber: &str, name: &str) -> String {
    within(subscriber, name, Limits::NAME_BYTES_MAX)
}

pub(crate) fn key(subscriber: &str, key: &str) -> String {
    within(subscriber, key, Limits::KEY_BYTES_MAX)
}

fn within(subscriber: &str, name: &str, bytes_max: usize) -> String {
    let whole = format!("{SUBSCRIBER_PREFIX}{subscriber}.{name}");
    if whole.len() <= bytes_max {
        return whole;
    }
    format!("{SUBSCRIBER_PREFIX}{subscriber}.{:016x}", hash(name))
}

type Names = (String, String, Option<String>);

fn names(subscriber: &str, message: &Message) -> Names {
    let key = message.key().map(|own| key(subscriber, own));
    (name(subscriber, message.source()), name(subscriber, message.topic()), key)
}

fn renamed(message: &Message, (source, topic, key): &Names, headers: Headers) -> Result<Message> {
    let (id, key, body) = (message.id(), key.as_deref(), message.body().clone());
    Message::restore(StoredMessage { id, source, topic, key, headers, body, due_at: None })
}

/// The message as reports show it.
pub(crate) fn message(subscriber: &str, message: &Message) -> Message {
    renamed(message, &names(subscriber, message), message.headers().clone())
        .unwrap_or_else(|_| message.clone())
}

/// The original of a copy whose names were shortened. `None` for any other message.
pub(super) fn original(subscriber: &str, copy: &Message) -> Option<Message> {
    let (source, topic, key, own): (_, _, _, Option<String>) =
        serde_json::from_str(copy.headers().get(ORIGINAL)?).ok()?;
    let others = copy.headers().iter().filter(|(name, _)| *name != ORIGINAL);
    let headers = others.chain(own.as_deref().map(|own| (ORIGINAL, own))).collect();
    let original = renamed(copy, &(source, topic, key), headers).ok()?;
    // Any sender can set the header.
    (names(subscriber, &original) == names(subscriber, copy)).then_some(original)
}
