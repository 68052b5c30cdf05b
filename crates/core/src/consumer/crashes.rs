//! Counts process crashes per message, to detect poison messages.
//!
//! The broker reports that a message was delivered before, but not what happened to it. For a
//! redelivery that this process does not recognize, a marker is stored before the handler runs and
//! removed when it ends. Only a crash leaves the marker behind. First deliveries cost nothing.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use sha2::{Digest, Sha256};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::queues::{Position, Work};
use super::{ConsumerStore, Parts};
use crate::error::Result;
use crate::inbox::ConsumerName;

/// The prefix of marker ids. It is reserved, so markers do not collide with users' ids.
const MARKER_PREFIX: &str = "$sendoff.begun";

/// The result of the crash check before a message is handled.
pub(super) enum CrashCheck {
    /// The handler may run while this guard is held.
    Begin(RunGuard),
    /// The limit is reached: the process has crashed this many times while handling it.
    LimitReached(u32),
}

/// Permission to run a message's handler.
pub(super) struct RunGuard {
    _permit: Option<OwnedSemaphorePermit>,
    markers: Option<Markers>,
}

/// One message's crash markers.
struct Markers {
    id: String,
    /// Markers 1 to this number exist.
    taken: u32,
}

/// A consumer's crash counter.
pub(super) struct CrashCounter {
    name: ConsumerName,
    store: Arc<dyn ConsumerStore>,
    is_enabled: bool,
    max: u32,
    /// One permit per concurrent handler. A message suspected of a crash takes all of them.
    permits: Arc<Semaphore>,
    in_flight_max: u32,
    open: Mutex<Open>,
    /// Without it, every concurrent handler would delete every note.
    deleting: tokio::sync::Mutex<()>,
}

/// This process's markers.
#[derive(Default)]
struct Open {
    /// Markers of running handlers.
    running: BTreeSet<String>,
    /// Markers of handlers that ended without a crash, still to be deleted.
    stale: BTreeSet<String>,
}

impl CrashCounter {
    pub(super) fn of(parts: &Parts) -> Self {
        let in_flight_max = u32::try_from(parts.settings.in_flight_max).unwrap_or(u32::MAX);
        Self {
            name: parts.name.clone(),
            store: Arc::clone(&parts.store),
            is_enabled: parts.counts_crashes,
            max: parts.settings.deaths_max,
            permits: Arc::new(Semaphore::new(parts.settings.in_flight_max)),
            in_flight_max,
            open: Mutex::default(),
            deleting: tokio::sync::Mutex::default(),
        }
    }

    /// Counts the message's markers and stores a new one.
    ///
    /// A first delivery gets no marker, so the first crash is inferred from the redelivery. This
    /// overcounts by one for a message that was only waiting in memory at the time.
    pub(super) async fn before(&self, work: &Work) -> Result<CrashCheck> {
        // A requeued message has already failed, so one crash is enough.
        let (id, max) = match work.position {
            Position::Quarantine(n) => (format!("{MARKER_PREFIX}.requeued.{n}"), 2),
            Position::Broker(_) => (marker_id(work), self.max),
        };
        if !(work.suspect && self.is_enabled) {
            return Ok(CrashCheck::Begin(RunGuard {
                _permit: self.permits(1).await,
                markers: None,
            }));
        }
        self.delete_markers().await?;
        let mut taken = 1;
        while taken < max && self.store.seen(&self.name, &marker(&id, taken)).await? {
            taken += 1;
        }
        if taken >= max {
            self.forget(&Markers { id, taken: taken - 1 }).await;
            let unmarked = u32::from(matches!(work.position, Position::Broker(_)));
            return Ok(CrashCheck::LimitReached(taken - 1 + unmarked));
        }
        // Run a suspect alone, so that other messages are not blamed for its crash.
        let alone = taken > 1 || taken + 1 >= max;
        let permit = self.permits(if alone { self.in_flight_max } else { 1 }).await;
        let newest = marker(&id, taken);
        self.open().running.insert(newest.clone());
        if let Err(error) = self.store.remember(&self.name, &newest).await {
            self.ended(newest);
            return Err(error);
        }
        Ok(CrashCheck::Begin(RunGuard { _permit: permit, markers: Some(Markers { id, taken }) }))
    }

    /// Removes the message's markers after its handler has ended.
    pub(super) async fn after(&self, guard: RunGuard) {
        if let Some(markers) = guard.markers {
            self.forget(&markers).await;
        }
    }

    /// Queues the markers of cancelled handlers for deletion, since cancellation is not a crash.
    pub(super) fn mark_cancelled(&self) {
        let mut open = self.open();
        let cancelled = std::mem::take(&mut open.running);
        open.stale.extend(cancelled);
    }

    /// Deletes the markers of handlers that have ended.
    pub(super) async fn delete_markers(&self) -> Result<()> {
        let _turn = self.deleting.lock().await;
        loop {
            let Some(marker) = self.open().stale.last().cloned() else { return Ok(()) };
            self.store.forget(&self.name, &marker).await?;
            self.open().stale.remove(&marker);
        }
    }

    async fn forget(&self, markers: &Markers) {
        for number in 1..=markers.taken {
            self.ended(marker(&markers.id, number));
        }
        if let Err(error) = self.delete_markers().await {
            tracing::debug!(%error, "failed to clear a message's in-progress marker");
        }
    }

    fn ended(&self, marker: String) {
        let mut open = self.open();
        open.running.remove(&marker);
        open.stale.insert(marker);
    }

    async fn permits(&self, count: u32) -> Option<OwnedSemaphorePermit> {
        // The semaphore is never closed.
        Arc::clone(&self.permits).acquire_many_owned(count).await.ok()
    }

    fn open(&self) -> std::sync::MutexGuard<'_, Open> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn marker(id: &str, number: u32) -> String {
    format!("{id}.{number}")
}

/// Returns a message's marker id. Hashing keeps its length fixed.
fn marker_id(work: &Work) -> String {
    let (source, id) = (work.message.source(), work.message.id());
    let mut hash = Sha256::new();
    hash.update(source.len().to_be_bytes());
    hash.update(source);
    hash.update(id);
    let hash = hex::encode(hash.finalize());
    format!("{MARKER_PREFIX}.{hash}")
}
