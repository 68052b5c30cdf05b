//! The BabelQueue envelope (schema version 1) and the features of its SDKs.
//!
//! - [`Envelope`] creates, decodes, validates and encodes envelopes. [`gate`] checks the version
//!   first.
//! - [`bindings`] maps envelopes to broker properties and reconciles attempt counts.
//! - [`outbox`] is the SDK-compatible outbox.
//! - [`app`] dispatches messages from a [`transport`] to handlers by URN.
//! - [`DeadLetter`], [`redrive`] and [`replay`] handle failed messages.
//! - [`idempotency`] and [`claiming`] skip duplicates.
//! - [`payload`] validates data against schemas from a [`registry`], and [`gdpr`] encrypts fields.
//! - [`trace`] maps trace ids to W3C trace context.
//!
//! Relays forward the stored bytes without re-encoding them.
//!
//! To send an [`Envelope`] through Sendoff's outbox, to any target, wrap it with `bindings::nats::message`.
//! `meta.lang` is `rust`; if a validator accepts only the published SDKs, use `envelope.with_lang("go")`.
//! [`Envelope::receive`] validates a delivery within the input limits. Keep rejected messages: a newer
//! consumer may understand them.
//!
//! `StoredIds` keeps handled ids in Sendoff's tables. `PostgresSeen` uses the Go SDK's table instead, and
//! `PostgresClaims` and `SqliteClaims` use the PHP SDK's. With those, give each consumer its own table, and
//! delete old rows yourself.

pub mod app;
pub mod bindings;
pub mod claiming;
mod dead_letter;
mod envelope;
pub mod gate;
pub mod gdpr;
pub mod idempotency;
mod lang;
pub mod outbox;
pub mod payload;
pub mod redrive;
pub mod registry;
pub mod replay;
pub mod trace;
pub mod transport;
mod whitespace;

pub use dead_letter::{DeadLetter, Reason, dead_letter_queue};
pub use envelope::{
    DEFAULT_QUEUE, Envelope, EnvelopeError, ForbiddenKey, PolyglotMessage, Refusal, SCHEMA_VERSION,
};
pub use lang::LANG;
