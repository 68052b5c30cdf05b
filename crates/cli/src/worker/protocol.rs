//! The lines exchanged with the parent process, as in `docs/reference/worker-protocol.md`.

use std::collections::BTreeMap;
use std::io::{BufRead, Read, Write};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use sendoff::publisher::PublishClass;
use sendoff::worker::{self, Delivery, GiveUp};
use sendoff::{Error, PublishError, Result};
use serde::{Deserialize, Serialize};

const VERSION: u32 = 1;
const LINE_BYTES_MAX: u64 = 1 << 20;
const OPERATION: &str = "reading from the application";

#[derive(Debug, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum Incoming {
    Start(serde_json::Value),
    Result(Answer),
    Overdue {
        id: u64,
    },
    Sent,
    Stop,
    #[serde(other)]
    Unknown,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Start {
    pub(crate) concurrency: usize,
    pub(crate) subscribers: Vec<Subscription>,
}

#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Subscription {
    pub(crate) name: String,
    pub(super) topics: Vec<String>,
    pub(super) timeout_ms: u64,
    pub(super) attempts_max: Option<u32>,
    pub(super) batch_max: Option<usize>,
    pub(super) transaction: Option<bool>,
    pub(super) concurrency: Option<usize>,
    pub(super) backoff_first_ms: Option<u64>,
    pub(super) backoff_max_ms: Option<u64>,
    pub(super) give_up: Option<bool>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Answer {
    pub(super) id: u64,
    outcome: Outcome,
    error: Option<String>,
    stack: Option<String>,
    detail: Option<String>,
    after_ms: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Outcome {
    Applied,
    Failed,
    Rejected,
    Unavailable,
    Disconnected,
    Postponed,
    Throttled,
}

#[derive(Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum Outgoing<'a> {
    Ready,
    Deliver { id: u64, subscriber: &'a str, consumer: &'a str, messages: Vec<Delivered<'a>> },
    Error { error: String },
}

#[derive(Serialize)]
pub(super) struct Delivered<'a> {
    id: &'a str,
    source: &'a str,
    topic: &'a str,
    key: Option<&'a str>,
    headers: BTreeMap<&'a str, &'a str>,
    body: String,
    seq: i64,
    claim: i64,
    attempt: u32,
    last_attempt: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    give_up: Option<&'a GiveUp>,
}

impl<'a> Delivered<'a> {
    pub(super) fn of(delivery: &'a Delivery) -> Self {
        let Delivery { message, claim, .. } = delivery;
        Self {
            id: message.id(),
            source: message.source(),
            topic: message.topic(),
            key: message.key(),
            headers: message.headers().iter().collect(),
            body: STANDARD.encode(message.body()),
            seq: claim.seq,
            claim: claim.token,
            attempt: delivery.attempt,
            last_attempt: delivery.is_last_attempt,
            give_up: delivery.give_up.as_ref(),
        }
    }
}

impl Outgoing<'_> {
    pub(super) fn line(&self) -> Vec<u8> {
        // These types have no map key or value that JSON could refuse.
        let mut line = serde_json::to_string(self).unwrap_or_default();
        // JSON allows these, but some readers end a line at them, such as readline in Node.js 24.
        if !line.is_ascii() {
            for separator in ['\u{85}', '\u{2028}', '\u{2029}'] {
                line = line.replace(separator, &format!("\\u{:04x}", u32::from(separator)));
            }
        }
        line.push('\n');
        line.into_bytes()
    }
}

impl Answer {
    pub(super) fn outcome(&self) -> worker::Outcome {
        let error = self.error.as_deref().unwrap_or("the handler failed");
        let wait = Duration::from_millis(self.after_ms.unwrap_or(1_000));
        let failure = match self.outcome {
            Outcome::Applied => return worker::Outcome::Applied,
            Outcome::Failed => PublishError::failed(error),
            Outcome::Rejected => PublishError::permanent(error),
            Outcome::Disconnected => PublishError::new(PublishClass::Lost, error),
            Outcome::Postponed => PublishError::new(PublishClass::Postponed { wait }, error),
            Outcome::Throttled => PublishError::new(PublishClass::Throttled { wait }, error),
            Outcome::Unavailable => PublishError::unreachable(error),
        };
        worker::Outcome::Failed(
            failure
                .with_response(self.stack.as_deref().unwrap_or_default().as_bytes())
                .with_full_text(self.detail.as_deref().unwrap_or_default()),
        )
    }
}

/// Blocks until the next line. Returns `None` at the end of the input.
pub(super) fn read() -> Result<Option<Incoming>> {
    let mut line = Vec::new();
    let read = std::io::stdin().lock().take(LINE_BYTES_MAX + 1).read_until(b'\n', &mut line);
    if read.is_ok_and(|bytes| bytes as u64 > LINE_BYTES_MAX) {
        return Err(Error::invalid(OPERATION, "a line is longer than 1 MiB"));
    }
    // A parent that was killed may leave half a line.
    if !line.ends_with(b"\n") {
        return Ok(None);
    }
    // The parser's own text could quote the line.
    serde_json::from_str(&well_formed(&line)).map(Some).map_err(|error| {
        Error::invalid(OPERATION, format!("a line is malformed at column {}", error.column()))
    })
}

/// Replaces invalid UTF-8 and lone surrogates, which a client makes when it truncates an error.
fn well_formed(line: &[u8]) -> String {
    let mut line = String::from_utf8_lossy(line).into_owned();
    let mut from = 0;
    while let Some(at) = line.get(from..).and_then(|rest| Some(from + rest.find('\\')?)) {
        let unit = |at| u16::from_str_radix(line.get(at..at + 6)?.strip_prefix("\\u")?, 16).ok();
        from = at + 2;
        match (unit(at), unit(at + 6)) {
            (Some(0xd800..=0xdbff), Some(0xdc00..=0xdfff)) => from = at + 12,
            (Some(0xd800..=0xdfff), _) => line.replace_range(from..at + 6, "fffd"),
            _ => {}
        }
    }
    line
}

/// Blocks until the first line, and checks its version.
pub(crate) fn read_start() -> Result<Start> {
    let refuse = |what: String| Error::invalid(OPERATION, what);
    let Some(Incoming::Start(start)) = read()? else {
        return Err(refuse("the first line must have the type `start`".to_owned()));
    };
    if start["protocol"] != VERSION {
        let (asked, own) = (&start["protocol"], env!("CARGO_PKG_VERSION"));
        return Err(refuse(format!("it needs protocol {asked}, and sendoff {own} has {VERSION}"))
            .advice("install the same version of the client and of sendoff-cli"));
    }
    Start::deserialize(start).map_err(|error| refuse(error.to_string()))
}

pub(super) fn write(line: &[u8]) -> std::io::Result<()> {
    std::io::stdout().lock().write_all(line)
}

/// Tells the application why the relay ends, so that it can raise that as its own error.
pub(crate) fn report_to_parent(error: &Error) {
    let error = sendoff::text::escape(&error.to_string()).to_string();
    // There is no one to tell if the application is gone.
    let _ = write(&Outgoing::Error { error }.line());
}
