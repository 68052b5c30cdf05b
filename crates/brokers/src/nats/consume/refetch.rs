//! Fetches from the stream what a durable consumer with `max_deliver` may not deliver again.
//!
//! The server forgets a message whose last delivery goes unanswered, and moves its acknowledgement
//! floor past it. So the subscription keeps its own floor in the consumer's store, and accepts no
//! delivery while an earlier one is missing. After a clean stop, it trusts the server about what follows,
//! because another application may have used the durable consumer meanwhile.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_nats::jetstream::consumer::Info;
use async_nats::jetstream::stream::RetentionPolicy;
use sendoff_core::consumer::{Checkpoint, Checkpoints, Receipt};
use tokio::task::JoinSet;

use super::connection::Connection;
use super::external::Metadata;
use super::ledger::Ledger;
use super::place::Place;
use super::protocol::Frame;
use super::request::{BYTES_MAX, MESSAGES_MAX};
use super::stored::Stored;
use crate::lock::lock;

const FLUSH_WITHIN: Duration = Duration::from_secs(2);

type Fetch = JoinSet<Result<Vec<Frame>, String>>;

#[derive(Default)]
pub(super) struct Refetcher {
    shared: Arc<Shared>,
    /// At most one. It runs as a task because the consumer frequently cancels its call.
    fetch: tokio::sync::Mutex<Fetch>,
}

#[derive(Default)]
struct Shared {
    checkpoints: Mutex<Option<Checkpoints>>,
    session: Mutex<Option<Session>>,
    /// The consumer has asked for its last deliveries. One that loses its lease does not.
    is_finishing: AtomicBool,
}

/// Lasts from this process's first read until it releases its deliveries.
struct Session {
    ledger: Arc<Mutex<Ledger>>,
    checkpoint: Checkpoint,
    /// Other retention policies may delete a message at the delivery limit.
    stream_keeps_messages: bool,
    saver: JoinSet<()>,
}

impl Refetcher {
    /// Several readers would take each other's deliveries for lost ones.
    pub(super) fn use_checkpoints(&self, checkpoints: Checkpoints) {
        if checkpoints.has_one_reader() {
            *lock(&self.shared.checkpoints) = Some(checkpoints);
        }
    }

    pub(super) fn is_active(&self) -> bool {
        lock(&self.shared.session).is_some()
    }

    /// Whether a message can be fetched after its last delivery.
    pub(super) fn loses_nothing(&self) -> bool {
        lock(&self.shared.session).as_ref().is_some_and(|session| session.stream_keeps_messages)
    }

    /// Returns messages that must come before the next pull request, which may be sent only after
    /// this has returned none. Cancel safe.
    pub(super) async fn fetch(
        &self,
        connection: &Arc<Connection>,
        max: usize,
    ) -> Result<Vec<Frame>, String> {
        self.shared.is_finishing.store(false, Ordering::Relaxed);

        let checkpoints = lock(&self.shared.checkpoints).clone();
        let is_needed = connection.durable.config.max_deliver > 0 || self.is_active();
        let Some(checkpoints) = checkpoints else { return Ok(Vec::new()) };
        if !is_needed {
            return Ok(Vec::new());
        }

        let mut fetch = self.fetch.lock().await;
        if fetch.is_empty() {
            let shared = Arc::clone(&self.shared);
            let connection = Arc::clone(connection);
            fetch.spawn(async move {
                let fetched = Box::pin(shared.fetch(&connection, &checkpoints, max)).await;
                fetched.inspect_err(|_| connection.mark_unhealthy())
            });
        }

        let Some(ended) = fetch.join_next().await else { return Ok(Vec::new()) };
        ended.map_err(|error| error.to_string())?
    }

    /// Returns `false` if earlier deliveries are missing. This one is then fetched after them.
    pub(super) fn accept(&self, frame: &Frame) -> bool {
        let delivery = frame.reply.as_deref().and_then(Metadata::of);
        match (self.shared.ledger(), delivery) {
            (Some(ledger), Some(delivery)) => lock(&ledger).accept(&delivery),
            _ => true,
        }
    }

    /// Records the consumer's answer to a delivery.
    pub(super) fn answered(
        &self,
        receipt: &Receipt,
        record: impl FnOnce(&mut Ledger, &Metadata<'_>),
    ) {
        if let Some(ledger) = self.shared.ledger()
            && let Some(delivery) = Metadata::of(&receipt.0)
        {
            record(&mut lock(&ledger), &delivery);
        }
    }

    pub(super) fn finish(&self) {
        self.shared.is_finishing.store(true, Ordering::Relaxed);
    }

    /// Saves the checkpoint for the next reader. Without the server's answer, the stop counts as a crash.
    pub(super) async fn release(
        &self,
        connection: Option<&Connection>,
    ) -> sendoff_core::Result<()> {
        self.fetch.lock().await.shutdown().await;
        let Some(mut session) = lock(&self.shared.session).take() else { return Ok(()) };

        session.saver.shutdown().await;
        let info = match connection.filter(|_| self.shared.is_finishing.load(Ordering::Relaxed)) {
            Some(connection) => consumer_info(connection).await.ok(),
            None => None,
        };

        let place = match info {
            Some(info) => lock(&session.ledger).stop(&info.delivered),
            None => Place::reading(lock(&session.ledger).settled_up_to()),
        };
        session.checkpoint.save(&place.to_string()).await
    }
}

impl Shared {
    fn ledger(&self) -> Option<Arc<Mutex<Ledger>>> {
        lock(&self.session).as_ref().map(|session| Arc::clone(&session.ledger))
    }

    async fn fetch(
        &self,
        connection: &Connection,
        checkpoints: &Checkpoints,
        max: usize,
    ) -> Result<Vec<Frame>, String> {
        if self.ledger().is_none() {
            let session = Session::begin(connection, checkpoints).await?;
            *lock(&self.session) = Some(session);
        }
        let Some(ledger) = self.ledger() else { return Ok(Vec::new()) };

        if lock(&ledger).needs_comparison() {
            // After this round trip, the server sends nothing more for an earlier request.
            connection.puller.flush(FLUSH_WITHIN).await;
            let info = consumer_info(connection).await?;
            lock(&ledger).compare(&info.delivered);
        }

        let mut frames = Vec::new();
        let fetched = fetch_lost(connection, &ledger, max.min(MESSAGES_MAX), &mut frames).await;

        // The ledger counts these frames as received. A lasting failure shows in the next call.
        if frames.is_empty() {
            fetched?;
        }
        Ok(frames)
    }
}

async fn fetch_lost(
    connection: &Connection,
    ledger: &Mutex<Ledger>,
    max: usize,
    frames: &mut Vec<Frame>,
) -> Result<(), String> {
    let mut due = lock(ledger).due().into_iter();
    let mut bytes = 0;

    while frames.len() < max && bytes < BYTES_MAX {
        let returned = due.next();
        let range = returned.map_or_else(|| lock(ledger).missing(), |sequence| sequence..=sequence);
        if range.is_empty() {
            break;
        }

        let found = Stored::first_in(connection, range.clone()).await?;
        let mut ledger = lock(ledger);
        match (found, returned) {
            (Some(stored), _) => {
                let sequence = stored.sequence;
                let frame = stored.into_frame(connection, ledger.last_delivery)?;
                ledger.receive(sequence, true);
                bytes += frame.size_bytes();
                frames.push(frame);
            }
            // The consumer reports it as deleted once it is overdue.
            (None, Some(sequence)) => ledger.settle(sequence),
            (None, None) => ledger.skip_to(*range.end()),
        }
    }
    Ok(())
}

impl Session {
    async fn begin(connection: &Connection, checkpoints: &Checkpoints) -> Result<Self, String> {
        let store_failed = |error: sendoff_core::Error| error.to_string();
        let stream = &connection.stream.cached_info().config;
        let durable = connection.durable.name.as_str();

        let name = format!("nats {} {durable}", stream.name);
        let checkpoint = checkpoints.expiring_with_inbox(&name).await.map_err(store_failed)?;
        let saved = checkpoint.load().await.map_err(store_failed)?;
        let saved = saved.as_deref().and_then(Place::parse);

        // If the second request succeeds, the first did not fail because of an outage.
        let can_read = saved.is_some() || Stored::can_be_read(connection).await;
        let info = consumer_info(connection).await?;
        if !can_read {
            return Err(format!(
                "with the durable consumer's max_deliver, a crash could lose a message; allow this \
                 user to publish to `$JS.API.STREAM.MSG.GET.{}`, or remove max_deliver",
                stream.name
            ));
        }

        // Without a checkpoint, earlier messages may have been handled without this inbox.
        let place = saved.unwrap_or(Place::reading(info.delivered.stream_sequence));
        let ledger = Ledger::new(place, &info);
        checkpoint.save(&ledger.settled_up_to().to_string()).await.map_err(store_failed)?;

        let ledger = Arc::new(Mutex::new(ledger));
        let watched = Arc::clone(&ledger);
        let current = move || Some(lock(&watched).settled_up_to().to_string());
        let mut saver = JoinSet::new();
        saver.spawn(checkpoint.clone().keep_saving(current));

        let stream_keeps_messages = stream.retention == RetentionPolicy::Limits;
        Ok(Self { ledger, checkpoint, stream_keeps_messages, saver })
    }
}

async fn consumer_info(connection: &Connection) -> Result<Info, String> {
    let info = connection.stream.consumer_info(&connection.durable.name).await;
    info.map_err(|error| error.to_string())
}
