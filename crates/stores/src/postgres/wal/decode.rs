//! Turns replication events into messages with their positions.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use sendoff_core::relay::with_plain_source;
use sendoff_core::time::Timestamp;
use sendoff_core::{Error, ErrorKind, Result};
use tokio_postgres::Row;

use super::connection::{Changes, OPERATION};
use super::logical::{Envelope, SOURCE};
use super::pgoutput::{Event, parse};
use super::project::Projection;
use super::queue::{Change, Position};
use super::relation::Table;
use super::source::Source;
use super::spill::{Payload, Record, Undecodable};
use crate::postgres::sql::wal as sql;
use crate::postgres::wire::Time;

/// The prefix whose messages are quarantined, and not ignored, if no prefix is set.
pub(super) const USUAL_PREFIX: &str = "sendoff";

/// The source under which they are stored, which keeps their ids apart from those of real messages.
pub(super) const UNTRUSTED_SOURCE: &str = "wal.prefix";

pub(super) struct Decoder<'a> {
    source: &'a Source,
    pub(super) table: Table,
    /// Of the logical messages to publish.
    prefix: Option<String>,
    /// Changes to other relations are ignored.
    projections: HashMap<u32, Projection<'a>>,
    /// Every change before this has been decoded.
    pub(super) next: Position,
    in_transaction: bool,
    xid: u32,
    committed_at: Time,
    /// An earlier commit's messages may have been published before the outbox had its id.
    id_made_at: Timestamp,
    age: Duration,
    warned: bool,
}

impl<'a> Decoder<'a> {
    pub(super) async fn new(source: &'a Source, facts: &Row, lsn: i64) -> Result<Self> {
        let identity = match source.writes.read(OPERATION, sql::ID_MADE_AT, &[]).await {
            // A dry run can read another program's slot before Sendoff's schema exists.
            Err(error) if error.kind() == ErrorKind::SchemaMissing => None,
            rows => rows?.pop(),
        };
        let id_made_at = identity.map_or(Timestamp::MIN, |row| row.get::<_, Time>(0).0);

        Ok(Self {
            prefix: source.prefix().await?,
            source,
            table: Box::pin(Table::new(source, facts)).await?,
            projections: HashMap::new(),
            next: Position::first(lsn),
            in_transaction: false,
            xid: 0,
            committed_at: Time(Timestamp::MAX),
            id_made_at,
            age: Duration::ZERO,
            warned: false,
        })
    }

    /// Decodes everything received so far.
    pub(super) async fn decode(&mut self, from: &mut Changes) -> Result<Vec<Change>> {
        let mut changes = Vec::new();
        let decoded = self.decode_into(from, &mut changes).await;
        if decoded.as_ref().is_err_and(lacks_publication) {
            self.source.record_gap(true).await;
        }
        decoded.map(|()| changes)
    }

    /// The same, but keeps what precedes an error.
    pub(super) async fn decode_into(
        &mut self,
        from: &mut Changes,
        changes: &mut Vec<Change>,
    ) -> Result<()> {
        while let Some(data) = from.next()? {
            match parse(&data) {
                None => {
                    return Err(self
                        .source
                        .error(ErrorKind::Corrupt, "malformed pgoutput message"));
                }
                Some(Event::Relation(relation)) => {
                    let projection = self.table.projection(self.source, &relation).await?;
                    self.projections.remove(&relation.id);
                    self.projections.extend(projection.map(|found| (relation.id, found)));
                }
                Some(event) => changes.extend(self.apply(event)),
            }
        }
        Ok(())
    }

    fn apply(&mut self, event: Event<'_>) -> Option<Change> {
        let wanted = self.prefix.as_deref().map(str::as_bytes);
        match event {
            Event::Keepalive { lsn } if !self.in_transaction => {
                self.next = self.next.max(Position::first(lsn));
            }
            Event::Begin { commit_lsn, committed_at, sent_at, xid } => {
                self.xid = xid;
                (self.next, self.in_transaction) = (Position::first(commit_lsn), true);
                self.committed_at = Time::from_micros(committed_at);
                self.age = Duration::from_micros(
                    sent_at.saturating_sub(committed_at).try_into().unwrap_or(0),
                );
            }
            Event::Commit { end_lsn } => {
                (self.next, self.in_transaction) = (Position::first(end_lsn), false)
            }
            Event::Insert { relation, values, is_partial } => {
                let projection = self.projections.get(&relation);
                return self.count(
                    projection
                        .and_then(|table| table.read(&values, is_partial, || self.default_id())),
                );
            }
            Event::Message { transactional: true, prefix, content } => {
                let is_untrusted = wanted.is_none()
                    && prefix == USUAL_PREFIX.as_bytes()
                    && !self.source.options.ignores_messages;

                return self.count(match is_untrusted {
                    true => Some(untrusted(content, self.default_id())),
                    false => {
                        (Some(prefix) == wanted).then(|| logical(content, || self.default_id()))
                    }
                });
            }
            Event::Message { prefix, .. } if Some(prefix) == wanted && !self.warned => {
                self.warned = true;
                tracing::warn!(
                    event = "wal_message_ignored",
                    "ignoring non-transactional messages; pass true to pg_logical_emit_message"
                );
            }
            _ => {}
        }
        None
    }

    /// Ignored changes count too, so that positions do not depend on the settings.
    fn count(&mut self, payload: Option<Payload>) -> Option<Change> {
        let position = self.next;
        self.next.ordinal += 1;

        let payload = match payload? {
            Payload::Message(message) if self.committed_at.0 < self.id_made_at => {
                Payload::Message(with_plain_source(&message))
            }
            payload => payload,
        };
        let record = Record::new(payload, self.committed_at);
        Some(Change { position, xid: self.xid, age: self.age, record })
    }

    /// Stays the same on replay. The time tells clusters and timelines apart.
    fn default_id(&self) -> String {
        format!("{:x}-{:x}-{}", self.committed_at.micros(), self.next.lsn, self.next.ordinal)
    }
}

/// Whether the server reached a change from a time when the publication did not exist.
pub(super) fn lacks_publication(error: &Error) -> bool {
    error.to_string().contains("(SQLSTATE 42704)")
}

/// Keeps a message that any login may have written. It gets no key, so that it cannot hold one back.
fn untrusted(content: &[u8], default_id: String) -> Payload {
    const REASON: &str = "any login can write a logical message: to publish it, set wal.prefix to \
                          `sendoff` and requeue it; to ignore such messages, set it to `none`";

    let envelope = Envelope::parse(content);
    let field = |name| Some(envelope.as_ref()?.text(name).ok()??.into_owned());
    let id = (field("id"), default_id);
    let raw = Bytes::copy_from_slice(content);

    let kept = Undecodable::new(REASON.to_owned(), UNTRUSTED_SOURCE, id, None, raw);
    Payload::Undecodable(Box::new(kept))
}

pub(super) fn logical(content: &[u8], default_id: impl Fn() -> String) -> Payload {
    let envelope = Envelope::parse(content);
    let message = match &envelope {
        Some(envelope) => envelope.message(&default_id),
        None => Err("the content does not start with a JSON object".to_owned()),
    };
    Payload::new(message, |reason| {
        let field = |name| Some(envelope.as_ref()?.text(name).ok()??.into_owned());
        Undecodable::new(
            reason,
            field("source").as_deref().unwrap_or(SOURCE),
            (field("id"), default_id()),
            field("key"),
            Bytes::copy_from_slice(content),
        )
        .with_topic(field("topic"))
    })
}
