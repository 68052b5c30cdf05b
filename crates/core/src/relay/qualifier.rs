//! Adds the outbox's id to a default source when a message leaves the database.
//!
//! Source and id identify a message at every broker and inbox. Two services that keep a default source
//! and choose the same id would otherwise be taken for each other's duplicates. No form of id is exempt,
//! because a service may reuse the UUID of an order, or of the message that it has received.

use std::sync::{Arc, OnceLock};

use super::Routes;
use super::subscribers::NO_TARGET;
use crate::error::Result;
use crate::message::{Headers, Message, StoredMessage};
use crate::publisher::Publisher;
use crate::store::delivery::DeliveryStore;
use crate::store::{Content, OutboxStore};

/// The defaults of the clients, the SQL functions and the command.
const DEFAULT_SOURCES: [&str; 3] = ["app", "sql", "sendoff"];

/// Marks a message that is older than the outbox's id, but has a later seq because it was resent or
/// read from the WAL. The header is not published.
const PLAIN_SOURCE_HEADER: &str = "sendoff-plain-source";

/// Gives messages the source under which they leave their outbox.
#[derive(Debug, Default)]
pub struct Qualifier {
    /// Read when the first message needs it. `None` if the store has no id.
    outbox: OnceLock<Option<Outbox>>,
}

#[derive(Debug)]
struct Outbox {
    id: String,
    /// A row up to this seq may have been published already, so it keeps its source.
    last_earlier_seq: i64,
}

impl Qualifier {
    /// Reads the outbox's id.
    ///
    /// # Errors
    /// Database errors.
    pub async fn of(outbox: &dyn OutboxStore) -> Result<Self> {
        let qualifier = Self::default();
        qualifier.load(outbox.member_store()).await?;
        Ok(qualifier)
    }

    /// Whether [`Self::load`] must succeed before any of these rows is published.
    pub(super) fn must_load<'a>(
        &self,
        routes: &Routes,
        mut rows: impl Iterator<Item = &'a Content>,
    ) -> bool {
        self.outbox.get().is_none()
            && routes.list().iter().any(|target| is_outside(&*target.publisher))
            && rows
                .any(|row| matches!(row, Content::Message(message) if has_default_source(message)))
    }

    pub(super) async fn load(&self, store: Option<Arc<dyn DeliveryStore>>) -> Result<()> {
        let mut outbox = None;
        if let Some(store) = store
            && let Some(id) = store.outbox_id().await?
        {
            outbox = Some(Outbox { id, last_earlier_seq: store.last_seq_before_id().await? });
        }

        self.outbox.get_or_init(|| outbox);
        Ok(())
    }

    /// The stored message as `publisher` must get it.
    pub(super) fn outgoing(
        &self,
        publisher: &dyn Publisher,
        seq: i64,
        message: &Arc<Message>,
    ) -> Arc<Message> {
        self.leaving(seq, message, || is_outside(publisher))
    }

    /// The stored message as a target outside the database gets it.
    #[must_use]
    pub fn qualified(&self, seq: i64, message: &Arc<Message>) -> Arc<Message> {
        self.leaving(seq, message, || true)
    }

    fn leaving(
        &self,
        seq: i64,
        message: &Arc<Message>,
        goes_outside: impl FnOnce() -> bool,
    ) -> Arc<Message> {
        if message.headers().get(PLAIN_SOURCE_HEADER).is_some() {
            let headers = message.headers().iter().filter(|(name, _)| *name != PLAIN_SOURCE_HEADER);
            return Arc::new(message.with_headers(headers.collect()));
        }

        match self.outbox.get() {
            Some(Some(outbox))
                if seq > outbox.last_earlier_seq
                    && has_default_source(message)
                    && goes_outside() =>
            {
                let source = format!("{}-{}", message.source(), outbox.id);
                changed(message, &source, message.headers().clone())
            }
            _ => Arc::clone(message),
        }
    }
}

/// Marks the message if a relay would otherwise qualify its source.
#[must_use]
pub fn with_plain_source(message: &Arc<Message>) -> Arc<Message> {
    if !has_default_source(message) {
        return Arc::clone(message);
    }

    let mut headers = message.headers().clone();
    headers.set(PLAIN_SOURCE_HEADER, "true");
    changed(message, message.source(), headers)
}

/// The default source and the outbox's id, if the message's source has that form.
pub(crate) fn split_qualified(message: &Message) -> Option<(&str, &str)> {
    message.source().split_once('-').filter(|(source, _)| DEFAULT_SOURCES.contains(source))
}

/// The message as this outbox stored it, if it has come back through a broker.
pub(crate) fn unqualified(message: &Arc<Message>, outbox_id: &str) -> Arc<Message> {
    match split_qualified(message) {
        Some((source, id)) if id == outbox_id => {
            changed(message, source, message.headers().clone())
        }
        _ => Arc::clone(message),
    }
}

fn is_outside(publisher: &dyn Publisher) -> bool {
    !publisher.is_local() && publisher.address() != NO_TARGET
}

fn has_default_source(message: &Message) -> bool {
    DEFAULT_SOURCES.contains(&message.source())
}

fn changed(message: &Arc<Message>, source: &str, headers: Headers) -> Arc<Message> {
    let restored = Message::restore(StoredMessage {
        id: message.id(),
        source,
        topic: message.topic(),
        key: message.key(),
        headers,
        body: message.body().clone(),
        due_at: message.due_at(),
    });

    // The message was valid, and the new source is short.
    restored.map_or_else(|_| Arc::clone(message), Arc::new)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::MemoryPublisher;

    fn message(source: &str, id: &str) -> Arc<Message> {
        Arc::new(Message::builder(source, "orders").id(id).build().unwrap())
    }

    fn outgoing(seq: i64, message: &Arc<Message>) -> Arc<Message> {
        let outbox = Outbox { id: "0a".to_owned(), last_earlier_seq: 5 };
        let qualifier = Qualifier { outbox: OnceLock::from(Some(outbox)) };
        qualifier.outgoing(&MemoryPublisher::new(), seq, message)
    }

    #[test]
    fn only_a_later_message_with_a_default_source_is_qualified() {
        for (seq, source, id, expected) in [
            (6, "app", "17", "app-0a"),
            (6, "sql", "2027-01-09", "sql-0a"),
            (6, "sendoff", "3f2c1a9e-5b7d-4c1e-9a2b-6d8e0f1a2b3c", "sendoff-0a"),
            (5, "app", "17", "app"),
            (6, "shop", "17", "shop"),
            (6, "app", "01a2fc74-fa0f-71e1-8fdb-bec2eb216769", "app-0a"),
        ] {
            assert_eq!(outgoing(seq, &message(source, id)).source(), expected, "{id}");
        }
    }

    #[test]
    fn a_marked_message_leaves_as_it_was_stored() {
        let stored = message("sql", "17");
        assert_eq!(outgoing(6, &with_plain_source(&stored)), stored);
    }

    #[test]
    fn only_its_own_outbox_takes_the_id_off() {
        let stored = message("app", "17");
        let published = outgoing(6, &stored);

        assert_eq!(unqualified(&published, "0a"), stored);
        assert_eq!(unqualified(&published, "0b"), published);
    }
}
