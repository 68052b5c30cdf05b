//! The state that admin requests share, and its cached reads.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use sendoff_core::Wake;
use sendoff_core::backend::Store;
use sendoff_core::store::delivery::SubscriberStatus;
use sendoff_core::store::{Finding, MessageCounts, PauseStatus, Stall};
use sendoff_core::time::Timestamp;

use super::builder::{Admin, Source};
use super::cache::Cache;
use super::failure::{Failure, Result};
use super::history::History;
use crate::body::Bodies;
use crate::monitor::Monitor;
use crate::operations::pauses;
use crate::operations::quarantine::Groups;
use crate::operations::sample::Counts;

pub(crate) struct Service {
    pub(crate) config: Admin,
    pub(crate) monitor: Option<Monitor>,
    pub(super) wake: Wake,
    pub(super) bodies: Bodies,
    /// Reads cost money, so they are rare.
    pub(crate) is_billed: bool,
    pub(super) counts: Cache<Counts>,
    history: Mutex<History>,
    pub(super) groups: Cache<Groups>,
    pub(super) subscribers: Cache<Vec<SubscriberStatus>>,
    pub(super) message_counts: Cache<MessageCounts>,
    pauses: Cache<Vec<PauseStatus>>,
    pub(super) findings: Cache<(Timestamp, Vec<Finding>)>,
    pub(super) lock_check: Cache<()>,
    pub(super) was_locked: AtomicBool,
}

impl Service {
    pub(crate) fn start(
        config: Admin,
        monitor: Option<Monitor>,
        wake: Wake,
        bodies: Bodies,
    ) -> sendoff_core::Result<Arc<Self>> {
        config.access.check()?;
        let is_billed =
            matches!(&config.source, Source::Store(store) if !store.outbox().allows_quick_polls());
        let min_s = if is_billed { 10 } else { 1 };
        Ok(Arc::new(Self {
            config,
            monitor,
            wake,
            bodies,
            is_billed,
            counts: Cache::new(min_s..=10),
            history: Mutex::default(),
            subscribers: Cache::new(1..=2),
            groups: Cache::new(min_s..=30),
            message_counts: Cache::new(min_s..=30),
            pauses: Cache::new(min_s..=60),
            findings: Cache::new(5..=300),
            lock_check: Cache::new(1..=10),
            was_locked: AtomicBool::new(false),
        }))
    }

    pub(crate) fn store(&self) -> Result<&Store> {
        match &self.config.source {
            Source::Store(store) => Ok(store),
            Source::Table(_) => Err(Failure::invalid("an external table does not support this")),
        }
    }

    pub(super) fn stall(&self) -> Option<Stall> {
        self.monitor.as_ref()?.stall()
    }

    pub(crate) async fn pauses(&self) -> Result<Vec<PauseStatus>> {
        let Ok(store) = self.store() else { return Ok(Vec::new()) };
        self.pauses.get(self.read(pauses::list_capped(store))).await
    }

    pub(crate) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn invalidate(&self) {
        self.counts.invalidate();
        self.groups.invalidate();
        self.subscribers.invalidate();
        self.message_counts.invalidate();
        self.pauses.invalidate();
        self.findings.invalidate();
    }
}
