//! Formats a quarantined message as text, for both the relay's and the consumers' quarantine.

use sendoff::message::Headers;
use sendoff::time::Timestamp;

use crate::output::{counted, shown};
use crate::store::quoted;

/// The fields to show.
pub(super) struct QuarantineView<'a> {
    pub(super) id: &'a str,
    /// The consumer that quarantined it, if any.
    pub(super) consumer: Option<&'a str>,
    pub(super) source: &'a str,
    pub(super) topic: &'a str,
    pub(super) key: Option<&'a str>,
    pub(super) headers: &'a Headers,
    pub(super) body_bytes: u64,
    pub(super) reason: &'a str,
    pub(super) error: &'a str,
    pub(super) attempts: u32,
    pub(super) quarantined_at: Timestamp,
    /// An extra label and value.
    pub(super) more: Option<(&'static str, String)>,
}

impl QuarantineView<'_> {
    /// Formats one field per line, followed by the commands that resolve it.
    pub(super) fn text(&self) -> String {
        let mut text = String::new();
        let mut field = |name: &str, value: &str| text.push_str(&format!("{name:<13}{value}\n"));
        field("message", &shown(self.id));
        if let Some(consumer) = self.consumer {
            field("consumer", &shown(consumer));
        }
        field("source", &shown(self.source));
        field("topic", &shown(self.topic));
        field("key", &self.key.map_or("-".to_owned(), shown));
        for (name, value) in self.headers.iter() {
            field("header", &format!("{}={}", shown(name), shown(value)));
        }
        field("body", &counted(self.body_bytes, "byte"));
        field("reason", &shown(self.reason));
        field("error", &shown(self.error));
        field("attempts", &self.attempts.to_string());
        field("quarantined", &self.quarantined_at.to_string());
        if let Some((name, value)) = &self.more {
            field(name, value);
        }
        let inbox = if self.consumer.is_some() { "--inbox " } else { "" };
        let id = quoted(&shown(self.id));
        let next = |command: &str| format!("`sendoff quarantine {command} {inbox}{id}`");
        field("next", &format!("{} or {}", next("requeue"), next("discard")));
        text
    }
}
