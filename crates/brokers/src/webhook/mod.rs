//! Publishes each message as an HTTP POST with Standard Webhooks 1.0 headers.
//!
//! # URL
//!
//! `https://[user:password@]host[:port]/path[?query]`, or `http://`. Settings go in
//! [`WebhookOptions`], not the URL. The user and password are sent as Basic authentication. Logs
//! and errors show only the origin, and a short hash of the path and query.
//!
//! # Request
//!
//! The body is sent unchanged, over pooled HTTP/1.1 connections.
//!
//! | Header | Value |
//! | --- | --- |
//! | `webhook-id` | [`sendoff_core::Message::dedup_id`], percent-encoded except for ASCII letters, digits and `-_~/:`. Unique per message and stable across attempts |
//! | `webhook-timestamp` | Start of this attempt, in Unix seconds |
//! | `webhook-signature` | For each secret, `v1,` and the Base64 HMAC-SHA256 of `id.timestamp.body`, space-separated. Absent without secrets |
//! | `content-type` | The message's header of that name in any case, else [`WebhookExtras::content_type`], else `application/octet-stream` |
//! | `sendoff-id`, `sendoff-source`, `sendoff-topic` | As sent |
//! | `sendoff-key` | As sent, if there is a key |
//! | `sendoff-headers` | Space-separated original names of the message headers sent under their own names |
//! | `sendoff-encoded` | Space-separated names of the headers with percent-encoded values |
//!
//! A message header keeps its name, lowercased, if that is unique, unreserved and made of ASCII
//! letters, digits and `-`. Otherwise it is sent as `sendoff-header-` plus the name in hex. Headers
//! that frame, route or authorize a request are reserved, so that a message cannot forge them:
//! `webhook-*`, `sendoff-*`, `proxy-*`, `x-forwarded-*`, `authorization`, `connection`,
//! `content-encoding`, `content-length`, `cookie`, `expect`, `forwarded`, `host`, `keep-alive`,
//! `te`, `trailer`, `transfer-encoding`, `upgrade`, `user-agent`, `x-http-method`,
//! `x-http-method-override`, `x-method-override`, `x-real-ip`.
//!
//! Values with surrounding whitespace, control characters or non-ASCII characters are
//! percent-encoded, including any `%`. A CloudEvent's attributes are encoded as its HTTP binding
//! requires. [`read_delivery`] reverses the encoding.
//!
//! # Publish results
//!
//! | Outcome | Class |
//! | --- | --- |
//! | 2xx | Published |
//! | No connection, invalid certificate, forbidden address | `Unreachable` |
//! | Redirect not followed, 400, 401, 403, 404, 405, 407, 410, 421, 426, 495, 496, 503 | `Unreachable`, or `Failed` after consecutive rejections of one message (3, doubling until a success). See [`sendoff_core::PublishError::ambiguous`] |
//! | 429, or 503 with `Retry-After` | `Throttled` for the requested time, from 1 s (the default) to 1 h |
//! | 502, 504, 520 to 524 | `Lost`: a gateway responded, so the outcome is unknown |
//! | 425 | `Postponed` for `Retry-After`, or ten seconds |
//! | 408, other 5xx | `Failed` |
//! | 413 | `TooLarge` |
//! | Other 4xx | `Permanent` |
//! | Connection closed mid-request, or invalid HTTP response | `Lost` |
//! | No response within [`WebhookOptions::answer_timeout`] | `TimedOut` |
//!
//! At most 64 KiB of a response body is read. It is never logged, since it may quote the message.
//! The first KiB of a rejection is available from [`sendoff_core::PublishError::response`].
//!
//! # Redirects and private addresses
//!
//! [`WebhookOptions::redirects`] allows up to three 307 or 308 redirects, never from https to http.
//! Basic credentials go only to the original host. The [`Private`] policy is checked after DNS
//! resolution, on the address being connected to. Proxy environment variables are ignored: use
//! [`WebhookExtras::proxy`].

mod address;
mod answer;
mod client;
mod connection;
mod deadline;
mod doctor;
mod driver;
mod extras;
mod headers;
mod network;
mod pace;
mod pool;
mod publisher;
mod redirect;
mod refusals;
mod secret;
mod tls;
mod tunnel;

use std::path::PathBuf;
use std::time::Duration;

use sendoff_core::time::Clock;

pub use address::WebhookAddress;
pub use client::{HttpClient, HttpLimits, HttpResponse};
pub(crate) use driver::WebhookDriver;
pub use extras::WebhookExtras;
pub use headers::read_delivery;
pub use network::Private;
pub use publisher::WebhookPublisher;
pub use redirect::Redirects;
pub use secret::WebhookSecret;

/// Options of a [`WebhookPublisher`].
#[derive(Debug, Clone)]
pub struct WebhookOptions {
    /// Signing secrets, at most [`WebhookSecret::MAX`]. Each adds a signature, which allows
    /// rotation. Default: none.
    pub secrets: Vec<WebhookSecret>,
    /// A PEM file with the certificates to trust instead of the system's.
    pub ca_file: Option<PathBuf>,
    /// Whether redirects are followed. Default: no.
    pub redirects: Redirects,
    /// Which hosts may have a private address. Default: only the target.
    pub private: Private,
    /// Maximum concurrent requests, one connection each. Default 64.
    pub in_flight_max: usize,
    /// Set this if the publisher sends only one message. Errors that could affect every message,
    /// such as a 404, a bad certificate or a forbidden address, then fail that message
    /// ([`Failed`]), and only an unavailable host is `Unreachable`. Default: false.
    ///
    /// [`Failed`]: sendoff_core::publisher::PublishClass::Failed
    pub one_message: bool,
    /// Timeout for connecting, including any proxy and TLS. Default 2 s.
    pub connect_timeout: Duration,
    /// Timeout for a request, including redirects. A relay uses it as its publish timeout unless
    /// that was changed. Default 30 s.
    pub answer_timeout: Duration,
    /// The clock of `webhook-timestamp`.
    pub clock: Clock,
}

impl Default for WebhookOptions {
    fn default() -> Self {
        Self {
            secrets: Vec::new(),
            ca_file: None,
            redirects: Redirects::default(),
            private: Private::default(),
            in_flight_max: 64,
            one_message: false,
            connect_timeout: Duration::from_secs(2),
            answer_timeout: Duration::from_secs(30),
            clock: Clock::system(),
        }
    }
}
