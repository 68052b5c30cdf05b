//! Stops an intake while every subscriber of its queue is paused or has a full backlog.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::room::{Limit, Size};
use super::store_of;
use crate::error::Result;
use crate::message::Message;
use crate::store::PauseScope;
use crate::worker::intake_state::Intake;
use crate::worker::setup::Setup;

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// A closed gate waits this many times as long as its last count took, which spares a busy database.
const REST_FACTOR: u32 = 10;
const REST_MAX: Duration = Duration::from_secs(10);

pub(super) struct Gate {
    setup: Arc<Setup>,
    intake: Arc<Intake>,
    pub(super) is_open: watch::Sender<bool>,
    allowance: Mutex<Allowance>,
}

/// What may be stored without asking the database again.
#[derive(Clone, Default)]
struct Allowance {
    room: Size,
    /// The queue's subscribers that are not paused.
    unpaused: BTreeSet<String>,
    unpaused_until: Option<Instant>,
}

impl Gate {
    pub(super) fn new(setup: &Arc<Setup>, intake: &Arc<Intake>) -> Self {
        Self {
            setup: Arc::clone(setup),
            intake: Arc::clone(intake),
            is_open: watch::Sender::new(true),
            allowance: Mutex::default(),
        }
    }

    /// Returns how many of the first messages may be stored. If that is none, the gate has closed.
    pub(super) async fn admit(&self, messages: &[Arc<Message>]) -> Result<usize> {
        // The reader has stopped receiving. Returning its last messages would use up their deliveries.
        if !*self.is_open.borrow() {
            *self.allowance() = Allowance::default();
            return Ok(messages.len());
        }

        if !self.has_room().await? {
            self.is_open.send_replace(false);
            return Ok(0);
        }

        let room = &mut self.allowance().room;
        let mut admitted = 0;
        while admitted < messages.len() && !room.is_used_up() {
            room.rows -= 1;
            room.bytes = room.bytes.saturating_sub(messages[admitted].size_bytes() as u64);
            admitted += 1;
        }
        Ok(admitted)
    }

    /// Forgets the allowance, which another reader may have used up.
    pub(super) fn recheck(&self) {
        *self.allowance() = Allowance::default();
        self.is_open.send_replace(false);
    }

    /// Runs until it is dropped.
    pub(super) async fn keep_reopening(&self) {
        let mut is_open = self.is_open.subscribe();
        while is_open.wait_for(|is_open| !is_open).await.is_ok() {
            let began_at = Instant::now();
            match self.has_room().await {
                Ok(has_room) => _ = self.is_open.send_replace(has_room),
                Err(error) => self.setup.store_failed(error),
            }
            sleep((began_at.elapsed() * REST_FACTOR).clamp(CHECK_EVERY, REST_MAX)).await;
        }
    }

    async fn has_room(&self) -> Result<bool> {
        let unpaused = self.unpaused().await?;
        if unpaused.is_empty() {
            return Ok(false);
        }

        if self.allowance().room.is_used_up() {
            let room = self.count_room(&unpaused).await?;
            self.allowance().room = room;
        }
        Ok(!self.allowance().room.is_used_up())
    }

    async fn unpaused(&self) -> Result<BTreeSet<String>> {
        let now = Instant::now();
        let known = self.allowance().clone();
        if known.unpaused_until > Some(now) {
            return Ok(known.unpaused);
        }

        let pauses = self.setup.deliveries.queues().await?.pauses;
        let mut unpaused = self.intake.sharers().all;
        unpaused.retain(|name| !pauses.contains(&PauseScope::Target(name.clone())));

        if !unpaused.is_empty() {
            let mut allowance = self.allowance();
            allowance.unpaused.clone_from(&unpaused);
            allowance.unpaused_until = Some(now + CHECK_EVERY);
        }
        Ok(unpaused)
    }

    /// Reading goes on for as long as one subscriber that is not paused has room.
    async fn count_room(&self, unpaused: &BTreeSet<String>) -> Result<Size> {
        let rows_max = self.setup.intake_backlog_max;
        let limit = Limit::of_backlog(rows_max);
        let was_full = self.intake.observed().is_full;

        let mut used = Size::default();
        for subscriber in unpaused {
            used = self.backlog(subscriber, limit).await?;

            let room = limit.room(used, was_full);
            if !room.is_used_up() {
                return self.within_shared_limit(room, subscriber).await;
            }
        }

        self.report_full(None, used);
        Ok(Size::default())
    }

    /// Reduces the room that one subscriber has to what the queue's other subscribers can take.
    async fn within_shared_limit(&self, mut room: Size, subscriber: &str) -> Result<Size> {
        let limit = Limit::of_shared_backlog(self.setup.intake_backlog_max);
        let was_full = self.intake.observed().full_subscriber.is_some();

        for other in self.intake.sharers().all.iter().filter(|other| *other != subscriber) {
            let used = self.backlog(other, limit).await?;

            room = room.min(limit.room(used, was_full));
            if room.is_used_up() {
                self.report_full(Some(other), used);
                return Ok(room);
            }
        }

        let mut observed = self.intake.observed();
        observed.is_full = false;
        observed.full_subscriber = None;
        Ok(room)
    }

    async fn backlog(&self, subscriber: &str, limit: Limit) -> Result<Size> {
        let (rows, bytes) = store_of(&self.setup)?.pending(subscriber, limit.0.rows).await?;
        Ok(Size { rows, bytes })
    }

    /// `subscriber` is set if that one alone stops a shared queue.
    fn report_full(&self, subscriber: Option<&str>, used: Size) {
        let mut observed = self.intake.observed();
        observed.full_subscriber = subscriber.map(str::to_owned);
        if std::mem::replace(&mut observed.is_full, true) {
            return;
        }

        tracing::warn!(
            event = "intake_full",
            subscriber = subscriber.unwrap_or(self.intake.name()),
            rows = used.rows,
            bytes = used.bytes,
            "the subscriber's backlog is full, so new messages wait at the broker"
        );
    }

    fn allowance(&self) -> MutexGuard<'_, Allowance> {
        self.allowance.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
