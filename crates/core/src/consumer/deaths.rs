//! Messages on which the process died: how often is noted in the store before such a one is begun.
//!
//! The broker says that a message was delivered before, and nothing of what became of it. Of one that this
//! process does not know, so much is noted ahead of its handler, and taken back when that has ended in any
//! way but the process's death. It costs nothing where no delivery is repeated.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use sha2::{Digest, Sha256};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::lines::{Position, Work};
use super::{ConsumerStore, Parts};
use crate::error::Result;
use crate::inbox::ConsumerName;

/// What the ids of notes begin with. Ids of the user's own do not, as the product's topics do.
const NOTE: &str = "$sendoff.begun";

/// What there is to say before a message is begun.
pub(super) enum Before {
    /// It may be begun, while this is kept.
    Begin(Begun),
    /// The process has died so often while it was handled.
    Enough(u32),
}

/// A message that may be begun.
pub(super) struct Begun {
    _place: Option<OwnedSemaphorePermit>,
    notes: Option<Notes>,
}

/// What is noted of one message.
struct Notes {
    id: String,
    /// Numbers 1 to this one are taken.
    taken: u32,
}

/// The notes of a consumer.
pub(super) struct Deaths {
    name: ConsumerName,
    store: Arc<dyn ConsumerStore>,
    is_enabled: bool,
    most: u32,
    /// So many handlers at once. One who was there when the process died has all places to himself.
    places: Arc<Semaphore>,
    in_flight_max: u32,
    open: Mutex<Open>,
    /// Without it, every concurrent handler would delete every note.
    taking_back: tokio::sync::Mutex<()>,
}

/// What is noted by this process.
#[derive(Default)]
struct Open {
    /// Of those that are at work.
    at_work: BTreeSet<String>,
    /// Of those that are not any more: to be taken back, since nobody died.
    left: BTreeSet<String>,
}

impl Deaths {
    pub(super) fn of(parts: &Parts) -> Self {
        let in_flight_max = u32::try_from(parts.settings.in_flight_max).unwrap_or(u32::MAX);
        Self {
            name: parts.name.clone(),
            store: Arc::clone(&parts.store),
            is_enabled: parts.counts_crashes,
            most: parts.settings.deaths_max,
            places: Arc::new(Semaphore::new(parts.settings.in_flight_max)),
            in_flight_max,
            open: Mutex::default(),
            taking_back: tokio::sync::Mutex::default(),
        }
    }

    /// Looks up what is noted, and notes that the message is begun.
    ///
    /// The first delivery is begun without a note, so the first death is told by the second delivery alone;
    /// a message that only waited in memory then is noted with one too many.
    pub(super) async fn before(&self, work: &Work) -> Result<Before> {
        // What was requeued is known to have failed before: one death is enough.
        let (id, most) = match work.position {
            Position::Aside(n) => (format!("{NOTE}.requeued.{n}"), 2),
            Position::Broker(_) => (of_message(work), self.most),
        };
        if !(work.suspect && self.is_enabled) {
            return Ok(Before::Begin(Begun { _place: self.places(1).await, notes: None }));
        }
        self.take_back().await?;
        let mut taken = 1;
        while taken < most && self.store.seen(&self.name, &note(&id, taken)).await? {
            taken += 1;
        }
        if taken >= most {
            self.forget(&Notes { id, taken: taken - 1 }).await;
            let unnoted = u32::from(matches!(work.position, Position::Broker(_)));
            return Ok(Before::Enough(taken - 1 + unnoted));
        }
        // Those that only were beside it go through here, so that they are not taken for it.
        let alone = taken > 1 || taken + 1 >= most;
        let place = self.places(if alone { self.in_flight_max } else { 1 }).await;
        let newest = note(&id, taken);
        self.open().at_work.insert(newest.clone());
        if let Err(error) = self.store.remember(&self.name, &newest).await {
            self.ended(newest);
            return Err(error);
        }
        Ok(Before::Begin(Begun { _place: place, notes: Some(Notes { id, taken }) }))
    }

    /// The handler has ended.
    pub(super) async fn after(&self, begun: Begun) {
        if let Some(notes) = begun.notes {
            self.forget(&notes).await;
        }
    }

    /// Handlers were cut off: it was not the process that died.
    pub(super) fn cut_off(&self) {
        let mut open = self.open();
        let cut_off = std::mem::take(&mut open.at_work);
        open.left.extend(cut_off);
    }

    /// Takes back what is noted of handlers that have ended.
    pub(super) async fn take_back(&self) -> Result<()> {
        let _turn = self.taking_back.lock().await;
        loop {
            let Some(note) = self.open().left.last().cloned() else { return Ok(()) };
            self.store.forget(&self.name, &note).await?;
            self.open().left.remove(&note);
        }
    }

    async fn forget(&self, notes: &Notes) {
        for number in 1..=notes.taken {
            self.ended(note(&notes.id, number));
        }
        if let Err(error) = self.take_back().await {
            tracing::debug!(%error, "failed to clear a message's in-progress marker");
        }
    }

    fn ended(&self, note: String) {
        let mut open = self.open();
        open.at_work.remove(&note);
        open.left.insert(note);
    }

    async fn places(&self, count: u32) -> Option<OwnedSemaphorePermit> {
        // It is never closed.
        Arc::clone(&self.places).acquire_many_owned(count).await.ok()
    }

    fn open(&self) -> std::sync::MutexGuard<'_, Open> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn note(id: &str, number: u32) -> String {
    format!("{id}.{number}")
}

/// Of any length: by its hash.
fn of_message(work: &Work) -> String {
    let (source, id) = (work.message.source(), work.message.id());
    let mut hash = Sha256::new();
    hash.update(source.len().to_be_bytes());
    hash.update(source);
    hash.update(id);
    let hash: String = hash.finalize().iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{NOTE}.{hash}")
}
