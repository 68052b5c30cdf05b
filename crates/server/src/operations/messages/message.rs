//! A message as operators see it.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use sendoff_core::store::{ListedMessage, MessageStatus, Place, RetainedMessage};
use sendoff_core::time::Timestamp;
use serde::Serialize;
use utoipa::ToSchema;

use super::query::{PUBLISHED, RUNNING};
use crate::operations::display::subscriber_of;

/// A message's status. The fields from `waiting_for` on are set only in a lookup by id.
#[derive(Debug, Serialize, ToSchema)]
pub struct Message {
    pub id: String,
    pub source: String,
    /// Set for a delivery. Its source, topic and key then begin with `_subscriber.NAME.`.
    pub subscriber: Option<String>,
    /// `ready`, `due_later`, `retrying`, `postponed`, `paused`, `held`, `quarantined` or `gone`.
    #[schema(value_type = String)]
    pub state: Place,
    pub topic: String,
    /// The header `sendoff-task`. In a list, only deliveries have it.
    pub task: Option<String>,
    pub key: Option<String>,
    /// Its position in the outbox, which selects it for an action.
    pub seq: Option<i64>,
    pub attempts: u32,
    pub last_error: Option<String>,
    /// Why it is quarantined.
    pub reason: Option<String>,
    /// The messages held behind it, up to 1,000.
    pub held: u64,
    /// The id of the message it waits for.
    pub held_behind: Option<String>,
    /// The relay that leases its lane, or the worker that runs a delivery.
    pub relay: Option<String>,
    #[schema(value_type = Option<String>, format = DateTime)]
    pub sent_at: Option<Timestamp>,
    #[schema(value_type = Option<String>, format = DateTime)]
    pub due_at: Option<Timestamp>,
    #[schema(value_type = Option<String>, format = DateTime)]
    pub retry_at: Option<Timestamp>,
    /// Set if it is retained and can be sent again.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub published_at: Option<Timestamp>,
    /// Its position among the retained messages, which selects it for a resend.
    pub mark: Option<String>,
    pub body_bytes: Option<u64>,
    /// What has to happen before it is published, as a sentence.
    pub waiting_for: Option<String>,
    /// `nothing`, `operator`, `message`, `pause`, `due_time`, `backoff`, `target`, `stall`,
    /// `no_relay`, `relay`, `worker`, `handler` or `action`.
    pub waiting_cause: Option<&'static str>,
    #[schema(value_type = Option<String>, format = DateTime)]
    pub quarantined_at: Option<Timestamp>,
    /// Its last five failed attempts, newest first.
    #[schema(inline)]
    pub failures: Vec<Attempt>,
    /// Its headers, with credentials masked. Only for those who may see bodies.
    pub headers: Option<BTreeMap<String, String>>,
    /// The start of the receiver's last response, for those who may see bodies, or of a subscriber's
    /// stack trace.
    pub response: Option<String>,
    /// A handler's whole error with its causes, for those who may see bodies.
    pub error_detail: Option<String>,
    /// The first 16 KiB. Only for operators, and only if the server shows bodies.
    #[serde(rename = "body_base64", serialize_with = "base64")]
    #[schema(value_type = Option<String>)]
    pub body: Option<Vec<u8>>,
}

#[derive(Debug, Serialize, ToSchema)]
pub struct Attempt {
    #[schema(value_type = String, format = DateTime)]
    pub at: Timestamp,
    pub error: String,
}

fn base64<S: serde::Serializer>(body: &Option<Vec<u8>>, to: S) -> Result<S::Ok, S::Error> {
    body.as_ref().map(|bytes| STANDARD.encode(bytes)).serialize(to)
}

impl Message {
    /// Its state, for people.
    pub fn label(&self) -> &'static str {
        if self.published_at.is_some() {
            PUBLISHED
        } else if self.is_running() {
            RUNNING
        } else {
            self.state.name()
        }
    }

    /// Whether it is a delivery that a worker has claimed.
    pub fn is_running(&self) -> bool {
        self.subscriber.is_some() && self.relay.is_some()
    }
}

impl From<MessageStatus> for Message {
    fn from(status: MessageStatus) -> Self {
        Self {
            subscriber: subscriber_of(&status.source).map(str::to_owned),
            id: status.id,
            source: status.source,
            state: status.place,
            topic: status.topic,
            task: None,
            key: status.key,
            seq: status.seq,
            attempts: status.attempts,
            last_error: status.last_error,
            reason: None,
            held: 0,
            held_behind: status.held_behind,
            relay: status.owner,
            sent_at: status.sent_at,
            due_at: status.due_at,
            retry_at: status.retry_at,
            published_at: None,
            mark: None,
            body_bytes: status.body_bytes,
            waiting_for: None,
            waiting_cause: None,
            quarantined_at: None,
            failures: Vec::new(),
            headers: None,
            response: None,
            error_detail: None,
            body: None,
        }
    }
}

impl From<ListedMessage> for Message {
    fn from(listed: ListedMessage) -> Self {
        Self { reason: listed.reason, held: listed.held, task: listed.task, ..listed.status.into() }
    }
}

impl From<RetainedMessage> for Message {
    fn from(retained: RetainedMessage) -> Self {
        Self {
            topic: retained.topic,
            key: retained.key,
            attempts: retained.attempts,
            sent_at: Some(retained.sent_at),
            published_at: Some(retained.published_at),
            mark: Some(retained.mark.to_string()),
            body_bytes: Some(retained.body_bytes),
            ..MessageStatus::new(retained.id, retained.source, Place::Gone).into()
        }
    }
}
