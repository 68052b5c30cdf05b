//! Formats the result of a dry run.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use sendoff_core::Message;
use sendoff_core::relay::TARGET_DEFAULT;
use sendoff_core::text::escape;
use serde::Serialize;
use serde_json::{Value, json};

use super::routing::Target;
use crate::output::counted;

/// How much of a body is shown as text.
const BODY_CHARS: usize = 1_000;

/// What a relay would do with a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Outcome {
    Publish,
    Quarantine,
    /// It cannot be published, and the table cannot record that.
    Block,
    Wait,
    Task,
}

pub(super) struct Planned<'a> {
    pub(super) row: &'a str,
    pub(super) message: Option<&'a Message>,
    pub(super) target: Option<&'a Target>,
    pub(super) outcome: Outcome,
    /// Why it would not be published.
    pub(super) reason: Option<String>,
    /// How the row would change.
    pub(super) mark: Option<&'a str>,
}

impl Planned<'_> {
    /// The message's topic, unless the target's URL replaces or prefixes it.
    fn topic(&self) -> Option<String> {
        let message = self.message?;
        let replaced = self.target.and_then(|target| target.destination(message));
        Some(replaced.unwrap_or_else(|| message.topic().to_owned()))
    }
}

pub(super) fn json(plan: &[Planned<'_>]) -> Value {
    let row = |planned: &Planned<'_>| {
        json!({
            "row": planned.row, "outcome": planned.outcome, "reason": planned.reason,
            "target": planned.target.map(|target| &target.name),
            "to": planned.target.map(|target| &target.address), "topic": planned.topic(),
            "message": planned.message.map(message_json), "mark": planned.mark,
        })
    };
    json!({ "dry_run": true, "rows": plan.iter().map(row).collect::<Vec<_>>() })
}

/// The fields that the file target writes.
fn message_json(message: &Message) -> Value {
    let mut value = json!({
        "id": message.id(), "source": message.source(), "topic": message.topic(),
        "key": message.key(), "headers": message.headers().iter().collect::<Value>(),
    });
    match str::from_utf8(message.body()) {
        Ok(body) => value["body"] = body.into(),
        Err(_) => value["body_base64"] = BASE64_STANDARD.encode(message.body()).into(),
    }
    if let Some(due_at) = message.due_at() {
        value["due_at"] = json!(due_at);
    }
    value
}

pub(super) fn text(plan: &[Planned<'_>]) -> String {
    let found = match plan.len() {
        0 => "no row is due".to_owned(),
        count => format!("{} shown", counted(count as u64, "row")),
    };
    let rows: String = plan.iter().map(row_text).collect();
    format!("{rows}dry run: {found}; nothing was published or changed")
}

fn row_text(planned: &Planned<'_>) -> String {
    let reason = planned.reason.as_deref().unwrap_or_default();
    let outcome = match (planned.outcome, planned.target) {
        (Outcome::Publish, None) => "publish".to_owned(),
        (Outcome::Publish, Some(Target { name, address, .. })) if name == TARGET_DEFAULT => {
            format!("publish to {address}")
        }
        (Outcome::Publish, Some(to)) => format!("publish to {} ({})", to.name, to.address),
        (Outcome::Quarantine, _) => format!("quarantine: {reason}"),
        (Outcome::Block, _) => format!("block later rows, as no column marks quarantine: {reason}"),
        (Outcome::Wait, _) => format!("wait: {reason}"),
        (Outcome::Task, _) => "run an internal task".to_owned(),
    };
    let mut text = escape(&format!("row {}: {outcome}", planned.row)) + "\n";
    let mut field = |name: &str, value: &str| text += &format!("  {name:<8}{}\n", escape(value));
    if let Some(message) = planned.message {
        field("id", message.id());
        field("source", message.source());
        match planned.topic().filter(|topic| topic != message.topic()) {
            Some(topic) => {
                field("topic", &format!("{topic} (the message has {})", message.topic()))
            }
            None => field("topic", message.topic()),
        }
        field("key", message.key().unwrap_or("-"));
        for (name, value) in message.headers().iter() {
            field("header", &format!("{name}: {value}"));
        }
        field("body", &body_text(message.body()));
    }
    if let Some(mark) = planned.mark {
        field("then", mark);
    }
    text + "\n"
}

fn body_text(body: &[u8]) -> String {
    let size = counted(body.len() as u64, "byte");
    let Ok(text) = str::from_utf8(body) else { return format!("({size}, not UTF-8)") };
    match text.char_indices().nth(BODY_CHARS) {
        Some((end, _)) => format!("{}... ({size})", &text[..end]),
        None => text.to_owned(),
    }
}
