//! Holds back the messages that a stream with interest retention would confirm and then drop.
//!
//! Such a stream stores only the subjects that a consumer wants, and acknowledges the others alike.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_nats::Client;
use sendoff_core::PublishError;
use sendoff_core::publisher::PublishClass;
use tokio::time::Instant;

use crate::lock::lock;
use crate::nats::address::NatsAddress;
use crate::nats::runs::Runs;
use crate::nats::stream;
use crate::nats::subject::overlap;

/// Consumers come and go, whereas a stream's retention rarely changes.
const CONSUMERS_VALID_FOR: Duration = Duration::from_secs(1);
const RETENTION_VALID_FOR: Duration = Duration::from_secs(30);
const ACCEPT_LOSS: &str = "add `check_durability=false` to the URL";

/// Which subjects a stream stores.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Stored {
    /// Its retention does not depend on consumers.
    Always,
    /// Those that match a consumer's filter.
    Matching(Vec<String>),
    /// There is no such stream, or JetStream is unavailable. A publish finds the reason.
    NoStream,
    /// This user may not publish to that subject of the API.
    Denied(String),
    /// The server has not replied yet.
    Unknown,
}

impl Stored {
    /// Asks the server. `runs` reports the requests that it denies, which get no reply.
    async fn read(client: &Client, address: &NatsAddress, runs: &Runs, wait: Duration) -> Self {
        let subject = address.stream_api("INFO");
        let info = match runs.unless_denied(&subject, stream::info(client, address, wait)).await {
            Some(Ok(Some(info))) if info.config.retention == "interest" => info,
            Some(Ok(Some(_))) => return Self::Always,
            Some(Err(error)) if error.timed_out => return Self::Unknown,
            Some(Ok(None) | Err(_)) => return Self::NoStream,
            None => return Self::Denied(subject),
        };
        if info.state.consumer_count == 0 {
            return Self::Matching(Vec::new());
        }

        let subject = stream::consumer_list_subject(address);
        match runs.unless_denied(&subject, stream::consumer_filters(client, address, wait)).await {
            Some(Ok(filters)) => Self::Matching(filters),
            Some(Err(_)) => Self::Unknown,
            None => Self::Denied(subject),
        }
    }
}

/// What one connection knows of its stream's interest.
#[derive(Debug)]
pub(super) struct Interest {
    address: Arc<NatsAddress>,
    /// With the time at which it must be read again.
    known: Mutex<(Stored, Instant)>,
}

impl Interest {
    pub(super) fn new(address: Arc<NatsAddress>) -> Self {
        let stored = if address.checks_durability() { Stored::Unknown } else { Stored::Always };
        Self { address, known: Mutex::new((stored, Instant::now())) }
    }

    /// Asks the server, unless its last answer is still valid.
    pub(super) async fn refresh(&self, client: &Client, runs: &Runs, wait: Duration) {
        if !self.address.checks_durability() || Instant::now() < lock(&self.known).1 {
            return;
        }

        let read = Stored::read(client, &self.address, runs, wait).await;

        let (stored, valid_until) = &mut *lock(&self.known);
        // One missing reply says nothing new about an ordinary stream.
        if !(read == Stored::Unknown && *stored == Stored::Always) {
            *stored = read;
        }
        *valid_until = Instant::now()
            + match stored {
                Stored::Always => RETENTION_VALID_FOR,
                Stored::Matching(_) | Stored::Denied(_) | Stored::Unknown => CONSUMERS_VALID_FOR,
                Stored::NoStream => Duration::ZERO,
            };
    }

    /// The stream may be gone, and its successor may have another retention.
    pub(super) fn expire(&self) {
        lock(&self.known).1 = Instant::now();
    }

    pub(super) fn is_unconditional(&self) -> bool {
        lock(&self.known).0 == Stored::Always
    }

    /// Fails, without using an attempt, if the stream might not store this subject.
    pub(super) fn check(&self, subject: &str) -> Result<(), PublishError> {
        let stream = self.address.stream();
        match &lock(&self.known).0 {
            Stored::Always | Stored::NoStream => Ok(()),
            Stored::Matching(filters) if filters.iter().any(|one| overlap(one, subject)) => Ok(()),
            Stored::Matching(filters) if filters.is_empty() => {
                Err(PublishError::unreachable(format!(
                    "stream {stream} has interest retention and no consumer, so it would drop \
                     every message; create a consumer, or {ACCEPT_LOSS} to accept that"
                )))
            }
            Stored::Matching(_) => Err(PublishError::new(
                PublishClass::Postponed { wait: CONSUMERS_VALID_FOR },
                format!(
                    "stream {stream} has interest retention and no consumer for {subject}, so it \
                     would drop the message; create a consumer, or {ACCEPT_LOSS} to accept that"
                ),
            )),
            Stored::Denied(request) => Err(PublishError::unreachable(format!(
                "this user may not ask whether stream {stream} stores messages without a consumer; \
                 allow it to publish to {request}, or {ACCEPT_LOSS} to publish without asking"
            ))),
            Stored::Unknown => Err(PublishError::unreachable(format!(
                "stream {stream} did not answer whether it stores messages without a consumer; \
                 check that it has a leader, or {ACCEPT_LOSS} to publish without asking"
            ))),
        }
    }
}
