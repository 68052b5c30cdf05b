//! Messages from the WAL, and how they are stored in the outbox.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use sendoff_core::message::RESERVED_PREFIX;
use sendoff_core::store::{Content, Outcome, PublishFailure, clean_error};
use sendoff_core::{Limits, Message, Result};
use serde_json::json;
use tokio_postgres::types::ToSql;

use crate::postgres::fetch::UNDECODABLE;
use crate::postgres::history;
use crate::postgres::pool::Checkout;
use crate::postgres::sql::wal as sql;
use crate::postgres::wire::{Json, Time};
use crate::sql::time::micros;

/// Limits of one batch.
pub(super) const ROWS_MAX: usize = 2_000;
pub(super) const BYTES_MAX: usize = 4 << 20;

#[derive(Clone)]
pub(super) struct Record {
    pub(super) payload: Payload,
    pub(super) committed_at: Time,
    /// The relay's result, if it could not publish the message.
    pub(super) outcome: Option<Outcome>,
    /// Its failed attempt, for its history.
    pub(super) failure: Option<Box<PublishFailure>>,
    /// Whether it is ordered with its whole topic, instead of by its own key.
    pub(super) by_topic: bool,
}

impl Record {
    pub(super) fn new(payload: Payload, committed_at: Time) -> Self {
        // The Kafka publisher then keeps the order within each partition, and ignores the key.
        let by_topic =
            matches!(&payload, Payload::Message(it) if it.headers().get("kafka-order").is_some());
        Self { payload, committed_at, outcome: None, failure: None, by_topic }
    }

    /// The key that orders it, in the relay and in the outbox.
    pub(super) fn key(&self) -> Option<&str> {
        match &self.payload {
            Payload::Message(message) if self.by_topic => Some(message.topic()),
            payload => payload.key(),
        }
    }

    /// Its own key, if another orders it.
    pub(super) fn own_key(&self) -> Option<&str> {
        self.by_topic.then(|| self.payload.key()).flatten()
    }
}

#[derive(Clone)]
pub(super) enum Payload {
    Message(Arc<Message>),
    Undecodable(Box<Undecodable>),
}

/// A change that is not a valid message. The WAL may be its only copy, so `raw` preserves it.
#[derive(Clone)]
pub(super) struct Undecodable {
    reason: String,
    id: String,
    source: String,
    topic: Option<String>,
    key: Option<String>,
    raw: Bytes,
}

fn fits(text: &str, bytes_max: usize) -> bool {
    (1..=bytes_max).contains(&text.len()) && !text.contains('\0')
}

impl Undecodable {
    /// Keeps only names that the outbox accepts, so that storing it cannot fail.
    pub(super) fn new(
        reason: String,
        source: &str,
        (id, default_id): (Option<String>, String),
        key: Option<String>,
        raw: Bytes,
    ) -> Self {
        let id = id.filter(|id| fits(id, Limits::NAME_BYTES_MAX)).unwrap_or(default_id);
        let source = if fits(source, Limits::NAME_BYTES_MAX) { source } else { "wal" }.to_owned();
        let key = key.filter(|key| fits(key, Limits::KEY_BYTES_MAX));
        Self { reason, id, source, topic: None, key, raw }
    }

    /// Keeps the topic too, unless the row would then be taken for an internal task.
    pub(super) fn with_topic(self, topic: Option<String>) -> Self {
        let topic = topic
            .filter(|topic| fits(topic, Limits::NAME_BYTES_MAX))
            .filter(|topic| !topic.starts_with(RESERVED_PREFIX));
        Self { topic, ..self }
    }

    /// Names the message, because the relay knows only its sequence number.
    fn error(&self) -> String {
        clean_error(&format!("message {:?}: {}", self.id, self.reason))
    }
}

impl Payload {
    pub(super) fn new(
        message: Result<Message, String>,
        otherwise: impl FnOnce(String) -> Undecodable,
    ) -> Self {
        let reason = match message {
            Ok(message) if message.is_reserved() => {
                "the topic is reserved for internal tasks".to_owned()
            }
            Ok(message) => return Self::Message(Arc::new(message)),
            Err(reason) => reason,
        };
        Self::Undecodable(Box::new(otherwise(reason)))
    }

    pub(super) fn key(&self) -> Option<&str> {
        match self {
            Self::Message(message) => message.key(),
            Self::Undecodable(change) => change.key.as_deref(),
        }
    }

    pub(super) fn due_at(&self) -> Option<Time> {
        match self {
            Self::Message(message) => message.due_at().map(Time),
            Self::Undecodable(_) => None,
        }
    }

    pub(super) fn size_bytes(&self) -> usize {
        match self {
            Self::Message(message) => message.size_bytes(),
            Self::Undecodable(change) => change.raw.len(),
        }
    }

    pub(super) fn content(&self) -> Content {
        match self {
            Self::Message(message) => Content::Message(Arc::clone(message)),
            Self::Undecodable(change) => Content::Undecodable(change.error()),
        }
    }

    fn id_and_source(&self) -> (&str, &str) {
        match self {
            Self::Message(message) => (message.id(), message.source()),
            Self::Undecodable(change) => (&change.id, &change.source),
        }
    }
}

/// The parameters of [`sql::STORE`].
#[derive(Default)]
struct Columns<'a> {
    id: Vec<&'a str>,
    source: Vec<&'a str>,
    topic: Vec<&'a str>,
    key: Vec<Option<&'a str>>,
    headers: Vec<Json<String>>,
    body: Vec<&'a [u8]>,
    due_at: Vec<Option<Time>>,
    attempts: Vec<i32>,
    error: Vec<Option<String>>,
    reason: Vec<Option<&'a str>>,
    parked: Vec<Option<&'a str>>,
    holds: Vec<bool>,
    committed_at: Vec<Time>,
    wait: Vec<Option<i64>>,
}

impl<'a> Columns<'a> {
    fn push(&mut self, record: &'a Record) {
        let Record { payload, committed_at, outcome, .. } = record;
        let (id, source) = payload.id_and_source();
        let (topic, headers, body) = match payload {
            Payload::Message(message) => {
                (message.topic(), message.headers().to_json(), message.body())
            }
            Payload::Undecodable(change) => {
                let topic = change.topic.as_deref().unwrap_or("undecodable");
                (topic, json!({ UNDECODABLE: change.error() }).to_string(), &change.raw)
            }
        };
        let (attempts, error, reason, parked, holds, wait) = match outcome {
            Some(Outcome::Retry { after, error, attempts, holds }) => {
                (*attempts, Some(error), None, None, *holds, Some(*after))
            }
            Some(Outcome::Quarantined { reason, error, holds }) => {
                (0, Some(error), Some(reason.as_str()), None, *holds, None)
            }
            Some(Outcome::Parked { mark }) => (0, None, None, Some(&**mark), true, None),
            _ => (0, None, None, None, true, None),
        };
        self.id.push(id);
        self.source.push(source);
        self.topic.push(topic);
        self.key.push(record.key());
        self.headers.push(Json(headers));
        self.body.push(body);
        self.due_at.push(payload.due_at());
        self.attempts.push(attempts.try_into().unwrap_or(i32::MAX));
        self.error.push(error.map(|error| clean_error(error)));
        self.reason.push(reason);
        self.parked.push(parked);
        self.holds.push(holds);
        self.committed_at.push(*committed_at);
        self.wait.push(wait.map(micros));
    }

    fn parameters(&self) -> [&(dyn ToSql + Sync); 14] {
        [
            &self.id,
            &self.source,
            &self.topic,
            &self.key,
            &self.headers,
            &self.body,
            &self.due_at,
            &self.attempts,
            &self.error,
            &self.reason,
            &self.parked,
            &self.holds,
            &self.committed_at,
            &self.wait,
        ]
    }
}

/// Inserts records in order, in the checkout's open transaction.
pub(super) async fn store(checkout: &mut Checkout<'_>, mut records: &[Record]) -> Result<()> {
    while !records.is_empty() {
        // One statement cannot insert an id twice.
        let (mut columns, mut ids) = (Columns::default(), HashSet::new());
        for record in records.iter().take_while(|record| ids.insert(record.payload.id_and_source()))
        {
            columns.push(record);
        }
        let batch;
        (batch, records) = records.split_at(ids.len());
        let parameters = columns.parameters();
        checkout.query_in_transaction(sql::FREE_IDS, &parameters[..2]).await?;
        let rows = checkout.query_in_transaction(sql::STORE, &parameters).await?;
        let mut failures = Vec::new();
        for (record, row) in batch.iter().zip(&rows) {
            let Some(mut failure) = record.failure.as_deref().cloned() else { continue };
            failure.seq = row.get(0);
            failures.push(failure);
        }
        if !failures.is_empty() {
            history::record_in(checkout, &failures).await?;
        }
    }
    Ok(())
}
