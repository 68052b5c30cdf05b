//! Formats a quarantined message as text, for both the relay's and the consumers' quarantine.

use sendoff_core::inbox::QuarantinedDelivery;
use sendoff_core::message::Headers;
use sendoff_core::time::Timestamp;
use sendoff_server::operations::headers::masked_headers;

use crate::output::{cell, counted, shown};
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
        field("key", &cell(self.key));
        for (name, value) in masked_headers(self.topic, self.headers).iter() {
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
        let mut flags = vec![("source", self.source)];
        flags.extend(self.consumer.map(|consumer| ("consumer", consumer)));
        let inbox = if self.consumer.is_some() { " --inbox" } else { "" };
        let next = |action: &str| command(&format!("messages {action}{inbox}"), self.id, &flags);
        field("next", &format!("{} or {}", next("requeue"), next("discard")));
        text
    }
}

/// A message that a consumer has quarantined.
pub(super) fn delivery_text(message: &QuarantinedDelivery) -> String {
    let requeued_at = message.requeued_at.filter(|_| message.reason != sendoff_core::inbox::HELD);
    let requeued = requeued_at.map(|at| format!("{at}; its consumer handles it next"));
    let view = QuarantineView {
        id: &message.id,
        consumer: Some(&message.consumer),
        source: &message.source,
        topic: &message.topic,
        key: message.key.as_deref(),
        headers: &message.headers,
        body_bytes: message.body_bytes,
        reason: &message.reason,
        error: message.error.as_deref().unwrap_or("-"),
        attempts: message.attempts,
        quarantined_at: message.quarantined_at,
        more: requeued.map(|requeued| ("requeued", requeued)),
    };
    view.text()
}

/// A command for one message, in backticks, that can be pasted whatever its id and flags hold.
pub(super) fn command(subcommand: &str, id: &str, flags: &[(&str, &str)]) -> String {
    let flags = flags.iter().map(|(name, value)| {
        let separator = if value.starts_with('-') { '=' } else { ' ' };
        format!(" --{name}{separator}{}", quoted(&shown(value)))
    });
    let (flags, word) = (flags.collect::<String>(), quoted(&shown(id)));
    if id.starts_with('-') {
        format!("`sendoff {subcommand}{flags} -- {word}`")
    } else {
        format!("`sendoff {subcommand} {word}{flags}`")
    }
}
