//! Ordered runs on one connection, as JetStream atomic batches (NATS ADR-50).
//!
//! A failed batch is never attributed to a message. The relay publishes the unconfirmed messages
//! one at a time, which finds the exact error.
//!
//! Fast ingest is cheaper (0.1 ms against 5 on an unreplicated file stream), but breaks two guarantees in
//! server 2.15.3:
//!
//! - It checks storage quotas twice per message, and only the first check ends the batch. If another stream
//!   fills the quota between the two, one message is rejected and the next can be stored.
//! - With replicas, it counts a duplicate as stored before its original has reached a quorum.

mod pacer;
mod reply;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_nats::{Client, Subject, Subscriber};
use futures_util::StreamExt;
use sendoff_core::Message;
use sendoff_core::publisher::RunLimits;
use tokio::sync::{Notify, broadcast, oneshot};
use tokio::time::{sleep, timeout};

use crate::lock::lock;
use crate::nats::address::NatsAddress;
use crate::nats::headers::Packed;
use crate::nats::stream::{self, Config};
use crate::nats::subject::{Subjects, overlap};

use pacer::Pacer;
pub(super) use pacer::Permit;
use reply::Outcome;

/// The server's default limit for an atomic batch.
const MESSAGES_MAX: usize = 1_000;
/// The most that a batch adds to a message's headers.
const HEADER_BYTES_MAX: usize = 96;
/// Bounds on the interval between reads of the stream's configuration.
const REFRESH_MIN: Duration = Duration::from_secs(1);
const REFRESH_MAX: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct Runs {
    address: Arc<NatsAddress>,
    /// The stream's configuration, if it allows batches.
    config: Mutex<Option<Arc<Config>>>,
    pacer: Pacer,
    /// Zero once runs are ruled out for this connection.
    messages_max: AtomicUsize,
    /// The stream's configuration may have changed.
    stale: Notify,
    /// The server's errors. A forbidden request gets no reply, only a permission violation here.
    server_errors: broadcast::Sender<String>,
}

/// A run that has been sent.
struct Sent {
    inbox: String,
    last_subject: Subject,
    len: usize,
    subscriber: Subscriber,
    errors: broadcast::Receiver<String>,
}

impl Runs {
    pub(super) fn new(address: Arc<NatsAddress>) -> Self {
        Self {
            address,
            config: Mutex::default(),
            pacer: Pacer::new(),
            messages_max: AtomicUsize::new(MESSAGES_MAX),
            stale: Notify::new(),
            server_errors: broadcast::Sender::new(128),
        }
    }

    pub(super) fn limits(&self) -> Option<RunLimits> {
        let max = self.messages_max.load(Ordering::Relaxed);
        (max > 1 && lock(&self.config).is_some()).then(|| RunLimits::new(max))
    }

    /// `None` if a batch of `len` messages would delay other keys too much right now.
    pub(super) fn permit(&self, len: usize) -> Option<Permit<'_>> {
        let stages_on_disk = |config: &Config| config.num_replicas <= 1 && config.storage == "file";
        let is_costly =
            len < pacer::LONG && lock(&self.config).as_deref().is_some_and(stages_on_disk);
        self.pacer.permit(is_costly)
    }

    /// Whether nothing is waiting for a reply.
    pub(super) fn is_idle(&self) -> bool {
        self.server_errors.receiver_count() == 0
    }

    pub(super) fn note_server_error(&self, text: String) {
        drop(self.server_errors.send(text));
    }

    /// Reads whether the stream allows batches.
    pub(super) async fn inspect(&self, client: &Client, wait: Duration) {
        if !stream::has_batches(client) || self.messages_max.load(Ordering::Relaxed) == 0 {
            return;
        }

        let subject = self.address.stream_api("INFO");
        match self.unless_denied(&subject, stream::info(client, &self.address, wait)).await {
            Some(Ok(Some(stream::Info { config, .. }))) => {
                *lock(&self.config) = config.allow_atomic.then(|| Arc::new(config));
            }
            Some(Ok(None) | Err(_)) => self.stale.notify_one(),
            None => self.messages_max.store(0, Ordering::Relaxed),
        }
    }

    /// Waits for a request on `subject`. `None` if the user may not make it, so that no reply comes.
    pub(super) async fn unless_denied<T>(
        &self,
        subject: &str,
        request: impl Future<Output = T>,
    ) -> Option<T> {
        let mut errors = self.server_errors.subscribe();
        let quoted = format!("\"{subject}\"");
        // A server rewrites the subjects of its own domain before it checks them.
        let local = quoted.replacen(&self.address.api(), "$JS.API", 1);
        let is_denial = |text: &str| text.contains(&quoted) || text.contains(&local);

        tokio::select! {
            reply = request => Some(reply),
            _ = next_error(&mut errors, is_denial) => None,
        }
    }

    /// Follows changes to the stream. Never returns.
    pub(super) async fn keep_inspecting(&self, client: &Client, wait: Duration) {
        loop {
            sleep(REFRESH_MIN).await;
            let _ = timeout(REFRESH_MAX - REFRESH_MIN, self.stale.notified()).await;
            self.inspect(client, wait).await;
        }
    }

    /// Sends a run and reports to `confirmed` later. The caller sends one run at a time, so the
    /// connection uses one of the server's batch slots however many runs await their result.
    pub(super) async fn start(
        self: &Arc<Self>,
        client: &Client,
        messages: &[Arc<Message>],
        mut confirmed: oneshot::Sender<usize>,
    ) {
        match self.send(client, messages).await {
            Ok(Some(sent)) => {
                let runs = Arc::clone(self);
                tokio::spawn(async move {
                    tokio::select! {
                        Some(count) = runs.wait(sent) => drop(confirmed.send(count)),
                        () = confirmed.closed() => {}
                    }
                });
            }
            Ok(None) => drop(confirmed.send(0)),
            // Dropping the sender reports an unknown outcome.
            Err(error) => tracing::debug!(%error, "failed to send an ordered run"),
        }
    }

    async fn send(
        &self,
        client: &Client,
        messages: &[Arc<Message>],
    ) -> Result<Option<Sent>, async_nats::Error> {
        let Some(config) = lock(&self.config).clone() else { return Ok(None) };
        let members = self.members(messages, &config, client.server_info().max_payload);
        let [_, .., (last_subject, _)] = members.as_slice() else { return Ok(None) };
        let inbox = client.new_inbox();
        let sent = Sent {
            errors: self.server_errors.subscribe(),
            subscriber: client.subscribe(format!("{inbox}.commit")).await?,
            last_subject: last_subject.clone(),
            len: members.len(),
            inbox,
        };
        let id = sent.inbox.rsplit('.').next().unwrap_or_default();
        for (position, ((subject, headers), message)) in
            (1..).zip(members.into_iter().zip(messages))
        {
            let (mut headers, body) = (headers.unpack(), message.body().clone());
            headers.insert("Nats-Batch-Id", id);
            headers.insert("Nats-Batch-Sequence", format!("{position}"));
            if position == sent.len {
                headers.insert("Nats-Batch-Commit", "1");
                let reply = format!("{}.commit", sent.inbox);
                client.publish_with_reply_and_headers(subject, reply, headers, body).await?;
            } else {
                client.publish_with_headers(subject, headers, body).await?;
            }
        }
        Ok(Some(sent))
    }

    /// The leading messages that will reach the stream's batch logic. Any other could be stored by
    /// another stream, or leave the batch open on the server.
    fn members(
        &self,
        messages: &[Arc<Message>],
        config: &Config,
        max_payload: usize,
    ) -> Vec<(Subject, Packed)> {
        let stream_max = usize::try_from(config.max_msg_size).unwrap_or(usize::MAX);
        let bytes_max = max_payload.min(stream_max).saturating_sub(HEADER_BYTES_MAX);
        let mut subjects = Subjects::default();
        let member = |message: &Arc<Message>| {
            let subject = subjects.of(self.address.prefix(), message.topic());
            let headers = Packed::of(message);
            let fits = message.body().len() + headers.wire_bytes() <= bytes_max
                && !headers.mentions_batch()
                && config.subjects.iter().any(|filter| overlap(filter, &subject));
            fits.then_some((subject, headers))
        };
        messages.iter().map_while(member).collect()
    }

    /// How many messages are confirmed; `None` if the connection ends first.
    async fn wait(&self, sent: Sent) -> Option<usize> {
        let Sent { inbox, last_subject, len, mut subscriber, mut errors } = sent;
        let commit = format!("Publish to \"{last_subject}\"");
        let is_fatal = |text: &str| text.contains(&commit) || text.contains(&inbox);
        let reply = tokio::select! {
            biased;
            reply = subscriber.next() => reply?,
            error = next_error(&mut errors, is_fatal) => {
                if error.contains(&inbox) {
                    self.messages_max.store(0, Ordering::Relaxed);
                }
                return Some(0);
            }
        };
        match reply::read(&reply.payload, &self.address, len) {
            Outcome::Stored => return Some(len),
            Outcome::Rejected => self.stale.notify_one(),
            Outcome::TooLong => {
                self.messages_max.fetch_min(len / 2, Ordering::Relaxed);
            }
        }
        Some(0)
    }
}

async fn next_error(
    errors: &mut broadcast::Receiver<String>,
    wanted: impl Fn(&str) -> bool,
) -> String {
    loop {
        match errors.recv().await {
            Ok(text) if wanted(&text) => return text,
            Ok(_) | Err(broadcast::error::RecvError::Lagged(_)) => {}
            Err(broadcast::error::RecvError::Closed) => std::future::pending().await,
        }
    }
}
