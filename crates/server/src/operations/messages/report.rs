//! The result of an action, and the words for it.

use sendoff_core::store::{ActionOutcome, MessageAction, MessageStatus, Place};
use sendoff_core::text::{counted, grouped, plural};
use serde::Serialize;
use utoipa::ToSchema;

/// The result of an action, or of its dry run.
#[derive(Debug, Default, Serialize, ToSchema)]
#[schema(as = MessagesChanged)]
pub struct Changed {
    /// The selected messages that the action applies to.
    pub matched: u64,
    pub changed: u64,
    /// Not changed, because a relay was still publishing them. Repeat the action with `seqs` alone.
    pub in_flight: u64,
    /// Selected, but gone or in a state that the action does not apply to.
    pub skipped: u64,
    /// Held messages that can now be published. In a dry run, an estimate.
    pub released: u64,
    /// At least this many more match than the limit allowed.
    pub left: u64,
    /// If not null, more may match: repeat the request with this as `after`.
    pub next_after: Option<String>,
    /// Present if retried delayed messages may not be published at once, or if messages are in
    /// flight and a relay runs another version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<&'static str>,
    /// In a dry run, exactly the matches. Otherwise the messages in flight.
    pub seqs: Vec<i64>,
    /// In a dry run, the state of each of the `seqs`.
    #[serde(skip)]
    pub states: Vec<Place>,
    /// Up to 100 of the selected messages: in a dry run the matches first, otherwise last.
    #[schema(inline)]
    pub messages: Vec<Affected>,
}

/// A selected message.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct Affected {
    pub seq: i64,
    pub id: String,
    pub source: String,
    pub topic: String,
    pub key: Option<String>,
    /// Its state when it was selected.
    #[schema(value_type = String)]
    pub state: Place,
    pub last_error: Option<String>,
    /// `done`, `in_flight`, `unchanged`, `gone`, `held`, `paused`, `not_delayed`, `internal` or
    /// `unsupported`. Null for a match in a dry run.
    #[schema(value_type = Option<String>)]
    pub outcome: Option<ActionOutcome>,
}

impl Affected {
    pub(super) fn new(status: MessageStatus, outcome: Option<ActionOutcome>) -> Self {
        Self {
            seq: status.seq.unwrap_or_default(),
            id: status.id,
            source: status.source,
            topic: status.topic,
            key: status.key,
            state: status.place,
            last_error: status.last_error,
            outcome,
        }
    }
}

impl Changed {
    /// How many messages a result names.
    pub(super) const NAMED_MAX: usize = 100;

    /// One line, in lower case.
    pub fn summary(&self, action: MessageAction, dry_run: bool) -> String {
        let (mut text, released) = if dry_run {
            (format!("would {} {}", action.as_str(), counted(self.matched, "message")), "releasing")
        } else {
            (format!("{} {}", past_tense(action), counted(self.changed, "message")), "released")
        };
        if self.released > 0 {
            text.push_str(&format!(", {released} {}", counted(self.released, "held one")));
        }
        if self.in_flight > 0 {
            let (count, are) = (grouped(self.in_flight), plural(self.in_flight, "is", "are"));
            text.push_str(&format!("; {count} {are} in flight"));
        }
        if self.skipped > 0 {
            text.push_str(&format!("; {} skipped", grouped(self.skipped)));
        }
        if self.left > 0 {
            let (count, are) = (grouped(self.left), plural(self.left, "is", "are"));
            text.push_str(&format!("; at least {count} more {are} left"));
        } else if self.next_after.is_some() {
            text.push_str("; the rest of the outbox was not searched");
        }
        text.extend(self.warning.map(|warning| format!("; {warning}")));
        text
    }
}

pub fn past_tense(action: MessageAction) -> &'static str {
    match action {
        MessageAction::Retry => "retried",
        MessageAction::Quarantine => "quarantined",
        MessageAction::Discard => "discarded",
        MessageAction::Cancel => "cancelled",
        _ => "changed",
    }
}

/// What an operator should know before confirming.
pub fn effect(action: MessageAction) -> &'static str {
    match action {
        MessageAction::Retry => {
            "They are tried at once, in key order. A delayed message is sent before its due time."
        }
        MessageAction::Quarantine => {
            "Quarantined messages are kept but not published, and their keys continue without them. \
             One that you retry later arrives out of order."
        }
        MessageAction::Cancel => "Cancelled messages are deleted and never delivered.",
        _ => {
            "Discarded messages are deleted and never delivered. Their keys continue without them."
        }
    }
}

/// What an outcome means for a message in this state.
pub fn explain(outcome: ActionOutcome, state: Place) -> &'static str {
    let is_delayed = state == Place::DueLater;
    match outcome {
        ActionOutcome::Held if is_delayed => "still delayed, because its key is blocked",
        ActionOutcome::Paused if is_delayed => "still delayed, because a pause applies to it",
        ActionOutcome::Unchanged if is_delayed => "still delayed; filter by that state to retry it",
        ActionOutcome::Done => "done",
        ActionOutcome::InFlight => "in flight, so it may still be delivered; try again",
        ActionOutcome::Gone => "already published or discarded",
        ActionOutcome::Held => "held behind an earlier message with its key; act on that one",
        ActionOutcome::Paused => "paused; end the pause instead",
        ActionOutcome::NotDelayed => "not delayed; discard it instead",
        ActionOutcome::Internal => "an internal task, which cannot be changed",
        ActionOutcome::Unsupported => "this store can only retry or discard quarantined messages",
        ActionOutcome::Unchanged => "already quarantined",
        _ => "left as it is",
    }
}
