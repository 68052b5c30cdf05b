//! NATS JetStream: [`NatsPublisher`], and [`NatsSubscription`] for a [`sendoff_core::Consumer`].
//!
//! # URL
//!
//! `nats://[user:password@]host[:port][,host...]/STREAM[?parameters]`, or `tls://` to require TLS.
//! `token@` can replace the user and password. The default port is 4222. Paths are percent-decoded,
//! and files are reread on every connect.
//!
//! | Parameter | Meaning |
//! | --- | --- |
//! | `prefix=subject` | Subject prefix. Defaults to the stream name; may be empty |
//! | `create=true` | Creates a missing stream with subjects `PREFIX.>`, file storage and [`NatsOptions::duplicate_window`]. Never modifies an existing stream |
//! | `replicas=3` | Replicas of a created stream, 1 to 5. Defaults to 3 in a cluster |
//! | `check_durability=false` | Publishes to a stream with interest retention even if no consumer wants the message |
//! | `domain=name` | JetStream domain of the stream |
//! | `discover=false` | Ignores the servers that a cluster announces |
//! | `tls_first=true` | With `tls://`: for servers with `handshake_first` |
//! | `credentials=path` | Credentials file (JWT and seed) |
//! | `nkey=path` | File containing an nkey seed |
//! | `ca=path` | With `tls://`: PEM certificates that replace the system roots |
//! | `cert=path`, `key=path` | With `tls://`: client certificate and key, in PEM |
//!
//! Without `create=true`, create the stream first:
//!
//! ```text
//! nats stream add ORDERS --subjects='ORDERS.>' --storage=file --defaults
//! ```
//!
//! # Subjects
//!
//! The subject is `PREFIX.TOPIC`, or just the topic if the prefix is empty. To give every topic a
//! distinct, valid subject, these characters are percent-encoded as UTF-8:
//!
//! - `%`, `*`, `>`, `$`, whitespace and control characters;
//! - a leading, trailing or repeated dot, which would leave an empty token;
//! - a leading `_` if the prefix is empty, so that a topic cannot address a reply inbox.
//!
//! # Headers
//!
//! | Header | Value |
//! | --- | --- |
//! | `Nats-Msg-Id` | [`sendoff_core::Message::dedup_id`], wrapped in `%(` and `)` if it starts or ends with whitespace |
//! | `Sendoff-Id`, `Sendoff-Source`, `Sendoff-Topic` | As sent |
//! | `Sendoff-Key` | As sent, if there is a key |
//! | `Sendoff-Encoded` | Space-separated names of the headers with percent-encoded values, if any |
//! | The message's own headers | As sent |
//!
//! A value is percent-encoded if NATS would alter it (surrounding whitespace, control characters)
//! or if it contains `Nats-Msg-Id`, which would hide the real id from the server. In names, `%` and
//! anything but printable ASCII is encoded. So is the first character of a `Nats-` or `Sendoff-`
//! prefix in any case, so that a message cannot override these headers or send directives such as
//! `Nats-Rollup`. [`read_delivery`] reverses the encoding.
//!
//! # Ordered runs
//!
//! The publisher takes [ordered runs](sendoff_core::Publisher::publish_run) if the stream has
//! `allow_atomic` (NATS 2.12), which `create=true` sets.
//!
//! # Publish results
//!
//! Success requires an acknowledgement, possibly marked `duplicate`, from the stream named in the
//! URL.
//!
//! | Failure | Class |
//! | --- | --- |
//! | No connection; bad credentials or certificate; JetStream disabled; stream missing, sealed or offline; disk full; no quorum; interest retention and no consumer | `Unreachable` |
//! | Stream full with `discard: new`; too many requests | `Throttled` |
//! | Interest retention, and no consumer for this subject | `Postponed` |
//! | Over the server's `max_payload` (checked locally once connected) or the stream's `max_msg_size` | `TooLarge` |
//! | Subject outside the stream or not permitted; per-subject limit; any other error | `Failed` |
//! | Connection closed before the acknowledgement | `Lost` |
//!
//! Nothing is buffered while disconnected. Each new connection starts with the least recently tried
//! server, so a timeout, a lame-duck notice or an unreachable stream moves a client to another
//! node.

mod address;
mod answer;
mod connection;
mod consume;
mod doctor;
mod driver;
mod headers;
mod health;
mod in_flight;
mod interest;
mod parameters;
mod publisher;
mod refusal;
mod runs;
mod security;
mod servers;
mod stream;
mod subject;
mod verifier;
mod worker;

use std::time::Duration;

pub use address::NatsAddress;
pub use consume::{NatsSubscription, SubscriptionOptions, read_external};
pub(crate) use driver::NatsDriver;
pub use headers::read_delivery;
pub use publisher::NatsPublisher;
pub use subject::{subject_of, topic_of};

/// Options of a [`NatsPublisher`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NatsOptions {
    /// Timeout for connecting to one server, and for JetStream API requests. Default 2 s.
    pub connect_timeout: Duration,
    /// Maximum concurrent publishes. Default 2,000.
    pub in_flight_max: usize,
    /// Interval between pings. A connection closes after three silent intervals. Default 10 s.
    pub ping_interval: Duration,
    /// Duplicate window of a stream created by `create=true`. Default 10 minutes.
    pub duplicate_window: Duration,
    /// The connection's name in the server's monitoring.
    pub client_name: String,
}

impl Default for NatsOptions {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(2),
            in_flight_max: 2_000,
            ping_interval: Duration::from_secs(10),
            duplicate_window: Duration::from_secs(600),
            client_name: "sendoff".to_owned(),
        }
    }
}
