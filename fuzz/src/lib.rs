//! Fuzz targets for every decoder of untrusted input.
//!
//! A target decodes arbitrary bytes and panics if an invariant is violated: accepted input must
//! survive a round trip, and no error or log output may contain a secret or a payload. [`TARGETS`]
//! lists them. This crate's tests run each on its seeds and thousands of mutations; `fuzz/run NAME`
//! runs one under libFuzzer.

// The included modules' unit tests belong to their own crates, whose test dependencies they need.
#![cfg(not(test))]

mod amqp;
mod barrier;
mod constraint;
mod cron;
mod debezium;
mod delivery;
mod documents;
mod formats;
mod libpq;
mod message;
mod nats;
mod option_file;
mod script;
mod signature;
mod text;
mod url;
mod wal;
mod worker;

/// A decoder and its seed inputs.
#[derive(Debug, Clone, Copy)]
pub struct Target {
    /// The name that `fuzz/run` takes.
    pub name: &'static str,
    /// Decodes the bytes, and panics if an invariant is violated.
    pub run: fn(&[u8]),
    /// Initial inputs that reach deep into the decoder.
    pub seeds: &'static [&'static [u8]],
}

/// All targets.
pub const TARGETS: &[Target] = &[
    message::HEADERS,
    message::PATTERN,
    message::ERROR_TEXT,
    barrier::CONTINUATION,
    barrier::TASK,
    barrier::OUTCOME,
    barrier::NAMES,
    constraint::CONSTRAINT,
    cron::CRON,
    debezium::CONNECTOR,
    debezium::PAYLOAD,
    delivery::LINE,
    delivery::NATS,
    delivery::WEBHOOK,
    delivery::SUBJECT,
    formats::JSON,
    formats::ENVELOPE,
    formats::BINDINGS,
    formats::EVENT,
    formats::EVENT_HEADERS,
    script::SCRIPT_JSON,
    script::RESULT,
    signature::SIGNATURE,
    documents::CSV,
    documents::XML,
    text::TEXT,
    url::TARGET,
    url::STORE,
    libpq::LIBPQ,
    option_file::OPTION_FILE,
    wal::WAL,
    amqp::AMQP,
    nats::NATS_PULL,
    url::SECRETS,
    url::DSN,
    worker::LINE,
];

/// Finds a target by name.
#[must_use]
pub fn target(name: &str) -> Option<&'static Target> {
    TARGETS.iter().find(|target| target.name == name)
}

/// A stand-in for a password or body. It must never appear in errors or logs.
const SECRET: &str = "s3cReT-Qz7";

/// Asserts that neither the `Debug` output nor `text` contains the secret.
#[track_caller]
fn assert_no_secret(shown: &impl std::fmt::Debug, text: &str) {
    let shown = format!("{shown:?} {text}");
    assert!(!shown.contains(SECRET), "a secret is shown: {shown}");
}

/// Splits an input into fields, one per line.
fn lines(data: &[u8]) -> impl Iterator<Item = &str> {
    data.split(|byte| *byte == b'\n').map(|line| std::str::from_utf8(line).unwrap_or_default())
}
