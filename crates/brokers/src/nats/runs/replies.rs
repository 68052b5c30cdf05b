//! Reads the server's replies to a batch.

use serde::Deserialize;

use crate::nats::address::NatsAddress;

const BATCH_TOO_LARGE: u16 = 10199;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Pending,
    /// The batch has ended, and so many messages are known to be stored.
    Confirmed(usize),
    /// Nothing was stored, because the server allows only shorter batches.
    TooLong,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Reply {
    /// Set on fast ingest's progress reports, which precede the final acknowledgement.
    r#type: Option<String>,
    error: Option<ApiError>,
    stream: String,
    domain: String,
    seq: u64,
    count: Option<usize>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ApiError {
    err_code: u16,
}

pub(super) struct Replies<'a> {
    address: &'a NatsAddress,
    len: usize,
    /// The messages before the first error.
    unfailed: usize,
}

impl<'a> Replies<'a> {
    pub(super) fn new(address: &'a NatsAddress, len: usize) -> Self {
        Self { address, len, unfailed: len }
    }

    /// Reads a reply to the message at `position`, counted from 1.
    pub(super) fn read(&mut self, position: usize, payload: &[u8]) -> Outcome {
        let reply: Reply = serde_json::from_slice(payload).unwrap_or_default();
        if let Some(error) = &reply.error {
            if error.err_code == BATCH_TOO_LARGE {
                return Outcome::TooLong;
            }
            self.unfailed = self.unfailed.min(position.saturating_sub(1));
        } else if let Some(count) = reply.count {
            let is_ours = reply.stream == self.address.stream()
                && self.address.domain().is_none_or(|domain| domain == reply.domain);
            // No sequence number means that all were duplicates. That proves nothing if the stream
            // has just gained replicas.
            let is_stored = is_ours && reply.seq > 0;
            return Outcome::Confirmed(if is_stored { count.min(self.unfailed) } else { 0 });
        }
        if position == self.len && reply.r#type.is_none() {
            Outcome::Confirmed(0)
        } else {
            Outcome::Pending
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{NatsAddress, Outcome, Replies};

    #[test]
    fn only_the_streams_batch_acknowledgement_confirms_and_never_past_an_error() {
        let address = NatsAddress::parse("nats://h/S").unwrap();
        for other in [
            "",
            r#"{"stream":"S","seq":9}"#,
            r#"{"stream":"S","seq":0,"count":5}"#,
            r#"{"stream":"T","seq":9,"count":5}"#,
            r#"{"error":{},"stream":"S","seq":9,"count":5}"#,
        ] {
            let outcome = Replies::new(&address, 5).read(5, other.as_bytes());
            assert_eq!(outcome, Outcome::Confirmed(0), "{other}");
        }
        let mut replies = Replies::new(&address, 5);
        assert_eq!(replies.read(3, br#"{"error":{"err_code":10002}}"#), Outcome::Pending);
        assert_eq!(replies.read(5, br#"{"type":"ack","seq":5}"#), Outcome::Pending);
        assert_eq!(replies.read(5, br#"{"stream":"S","seq":9,"count":5}"#), Outcome::Confirmed(2));
    }
}
