//! Converts between envelope trace ids and W3C trace context.
//!
//! Every service derives the same ids from the envelope's `trace_id`. [`parent`] prefers a
//! `traceparent` header if there is one, since that identifies the sending span.

use std::fmt;

use sha2::{Digest, Sha256};

use super::Envelope;
use super::transport::Headers;

/// The W3C trace context header.
pub const TRACEPARENT: &str = "traceparent";
/// The W3C trace state header, which is forwarded unchanged.
pub const TRACESTATE: &str = "tracestate";

/// The span that a message continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Parent {
    /// The trace id; never all zeros.
    pub trace_id: [u8; 16],
    /// The span id; never all zeros.
    pub span_id: [u8; 8],
    /// Whether the trace is sampled.
    pub sampled: bool,
}

impl fmt::Display for Parent {
    /// Formats it as a `traceparent` value.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let flags = u8::from(self.sampled);
        write!(f, "00-{}-{}-{flags:02x}", hex::encode(self.trace_id), hex::encode(self.span_id))
    }
}

/// Returns a delivery's remote parent span. It comes from the `traceparent` header or, if that is
/// missing or malformed, is derived from the envelope's trace id.
#[must_use]
pub fn parent(envelope: &Envelope, headers: &Headers) -> Parent {
    let header = headers.get(TRACEPARENT).and_then(|header| read_traceparent(header));
    header.unwrap_or_else(|| Parent {
        trace_id: otel_trace_id(envelope.trace_id()),
        span_id: otel_span_id(envelope.trace_id()),
        sampled: true,
    })
}

/// Converts an envelope's trace id to a W3C one. A non-zero lowercase UUID is used as is; any other
/// id is hashed with SHA-256 and truncated.
#[must_use]
pub fn otel_trace_id(trace_id: &str) -> [u8; 16] {
    let digits: String = trace_id.chars().filter(|&c| c != '-').collect();
    bytes_of::<16>(&digits).unwrap_or_else(|| first(&Sha256::digest(trace_id)))
}

/// Derives the id of a synthetic span that represents a trace's first sender.
#[must_use]
pub fn otel_span_id(trace_id: &str) -> [u8; 8] {
    let mut hash = Sha256::new();
    hash.update(b"babelqueue-span:");
    hash.update(trace_id);
    let id: [u8; 8] = first(&hash.finalize());
    if id == [0; 8] { [0, 0, 0, 0, 0, 0, 0, 1] } else { id }
}

/// Formats a W3C trace id as a UUID, for the `trace_id` of an envelope sent within that trace.
///
/// ```
/// use sendoff_formats::babelqueue::trace::{envelope_trace_id, otel_trace_id};
/// let id = otel_trace_id("7b3f9c2a-e41d-4f88-9b2a-1c0d5e6f7a8b");
/// assert_eq!(envelope_trace_id(id), "7b3f9c2a-e41d-4f88-9b2a-1c0d5e6f7a8b");
/// ```
#[must_use]
pub fn envelope_trace_id(trace_id: [u8; 16]) -> String {
    uuid::Uuid::from_bytes(trace_id).to_string()
}

/// A message span's name and attributes, following BabelQueue's conventions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Span {
    /// The name, such as `publish urn:babel:orders:created`.
    pub name: String,
    /// Attribute names and values.
    pub attributes: Vec<(&'static str, String)>,
}

impl Span {
    /// Describes the producer span of a publish.
    #[must_use]
    pub fn publish(envelope: &Envelope) -> Self {
        Self::of("publish", envelope, envelope.urn())
    }

    /// Describes the consumer span of a handler call.
    #[must_use]
    pub fn process(envelope: &Envelope, queue: &str) -> Self {
        Self::of("process", envelope, queue)
    }

    fn of(operation: &str, envelope: &Envelope, destination: &str) -> Self {
        Self {
            name: format!("{operation} {}", envelope.urn()),
            attributes: vec![
                ("messaging.system", "babelqueue".to_owned()),
                ("messaging.operation", operation.to_owned()),
                ("messaging.destination.name", destination.to_owned()),
                ("messaging.message.id", envelope.id().to_owned()),
                ("messaging.message.conversation_id", envelope.trace_id().to_owned()),
                ("messaging.babelqueue.attempts", envelope.attempts().to_string()),
            ],
        }
    }
}

/// Parses a `traceparent`. Returns `None` if it violates the W3C format.
#[must_use]
pub fn read_traceparent(header: &str) -> Option<Parent> {
    let mut parts = header.split('-');
    let (version, trace_id, span_id, flags) =
        (parts.next()?, parts.next()?, parts.next()?, parts.next()?);
    let version = number_of(version)?;
    // Version ff is invalid, and version 00 allows no further fields.
    if version == 0xff || (version == 0 && parts.next().is_some()) {
        return None;
    }
    Some(Parent {
        trace_id: bytes_of(trace_id)?,
        span_id: bytes_of(span_id)?,
        sampled: number_of(flags)? & 1 == 1,
    })
}

fn first<const N: usize>(digest: &[u8]) -> [u8; N] {
    let mut id = [0; N];
    for (byte, from) in id.iter_mut().zip(digest) {
        *byte = *from;
    }
    id
}

/// Parses two lowercase hex digits.
fn number_of(digits: &str) -> Option<u8> {
    let lower = digits.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    (digits.len() == 2 && lower).then(|| u8::from_str_radix(digits, 16).ok())?
}

/// Parses `N` bytes of lowercase hex. Returns `None` if they are all zero.
fn bytes_of<const N: usize>(digits: &str) -> Option<[u8; N]> {
    if digits.len() != 2 * N || !digits.is_ascii() {
        return None;
    }
    let mut bytes = [0; N];
    for (index, byte) in bytes.iter_mut().enumerate() {
        *byte = number_of(digits.get(2 * index..2 * index + 2)?)?;
    }
    (bytes != [0; N]).then_some(bytes)
}
