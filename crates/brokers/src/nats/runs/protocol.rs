//! The two batch protocols: which one suits a stream, and how each marks its messages.

use async_nats::{Client, HeaderMap};

use crate::nats::stream::Config;

/// The most that a protocol adds to a message's headers.
pub(super) const HEADER_BYTES_MAX: usize = 96;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// Stores all messages or none. A duplicate rejects the batch.
    Atomic,
    /// Stores messages as they arrive, skips duplicates and stops at the first gap or error.
    FastIngest,
}

impl Protocol {
    /// With replicas, fast ingest confirms a duplicate whose original has not reached a quorum and
    /// can still be lost. Without, each atomic batch creates and syncs files, which blocks the
    /// stream for milliseconds.
    pub(crate) fn for_replicas(replicas: u8) -> Self {
        if replicas > 1 { Self::Atomic } else { Self::FastIngest }
    }

    pub(crate) fn allowed_by(config: &Config) -> Option<Self> {
        match Self::for_replicas(config.num_replicas) {
            _ if config.allow_atomic && config.storage == "memory" => Some(Self::Atomic),
            Self::Atomic => config.allow_atomic.then_some(Self::Atomic),
            Self::FastIngest => config.allow_batched.then_some(Self::FastIngest),
        }
    }

    /// The stream option that enables it.
    pub(crate) fn option(self) -> &'static str {
        match self {
            Self::Atomic => "allow_atomic",
            Self::FastIngest => "allow_batched",
        }
    }

    /// The minor version of NATS 2 that introduced it.
    pub(crate) fn since(self) -> u32 {
        match self {
            Self::Atomic => 12,
            Self::FastIngest => 14,
        }
    }

    pub(crate) fn is_known_to(self, client: &Client) -> bool {
        let version = client.server_info().version;
        version.split('.').map_while(|part| part.parse::<u32>().ok()).ge([2, self.since()])
    }

    /// Marks the message at `position` (from 1) of `len`, and returns its reply subject if it needs
    /// one. The last token of `inbox` is the batch id.
    pub(super) fn frame(
        self,
        inbox: &str,
        position: usize,
        len: usize,
        headers: &mut HeaderMap,
    ) -> Option<String> {
        let is_last = position == len;
        match self {
            Self::Atomic => {
                headers.insert("Nats-Batch-Id", inbox.rsplit('.').next().unwrap_or(inbox));
                headers.insert("Nats-Batch-Sequence", position.to_string());
                is_last.then(|| {
                    headers.insert("Nats-Batch-Commit", "1");
                    format!("{inbox}.{position}.atomic.commit")
                })
            }
            Self::FastIngest => {
                // ID.ACK_EVERY.ON_GAP.POSITION.OPERATION, which is start (0), append (1) or commit (2).
                let operation = if is_last { 2 } else { u8::from(position > 1) };
                Some(format!("{inbox}.{len}.fail.{position}.{operation}.$FI"))
            }
        }
    }
}

/// The position of the message that has this reply subject, in either protocol.
pub(super) fn position(reply: &str) -> Option<usize> {
    reply.rsplit('.').nth(2)?.parse().ok()
}
