//! The state that admin requests share, and its cached reads.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use sendoff_core::Wake;
use sendoff_core::backend::Store;
use sendoff_core::relay::StallDetector;
use sendoff_core::store::delivery::SubscriberStatus;
use sendoff_core::store::{Finding, MessageCounts, PauseStatus, Stall};
use sendoff_core::time::Timestamp;

use super::builder::{Admin, Source};
use super::cache::Cache;
use super::failure::{Failure, Result};
use super::history::History;
use crate::body::Bodies;
use crate::monitor::Monitor;
use crate::operations::health::STALLED_AFTER;
use crate::operations::quarantine::Groups;
use crate::operations::sample::Counts;
use crate::operations::{doctor, pauses};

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
    diagnosis: Cache<Option<Stall>>,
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
            diagnosis: Cache::new(5..=15),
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

    /// The stall of the whole store. A worker sees an outage only in the lanes that it leases, so the
    /// store is asked once a message is overdue.
    pub(super) async fn diagnose(&self) -> Option<Stall> {
        let own = self.stall();
        let Ok(store) = self.store() else { return own };
        let lag_ms = self.history().last().and_then(|sample| sample.lag_ms).unwrap_or(0);
        let needs_diagnosis = own.as_ref().is_none_or(|stall| stall.subscriber.is_some())
            && Duration::from_millis(lag_ms) >= STALLED_AFTER
            && self.subscribers().await.is_ok_and(|all| !all.is_empty());
        let mut stall = if needs_diagnosis {
            let mut detector = StallDetector::new(store.outbox());
            // The caller's own reads report a failing store.
            self.diagnosis.get(self.read(detector.diagnose())).await.unwrap_or(own)?
        } else {
            own?
        };
        if self.targets().iter().all(|target| target.error.is_none()) {
            doctor::name_targets(store, &mut stall).await;
        }
        Some(stall)
    }

    pub(crate) async fn pauses(&self) -> Result<Vec<PauseStatus>> {
        let Ok(store) = self.store() else { return Ok(Vec::new()) };
        self.pauses.get(self.read(pauses::list_capped(store))).await
    }

    /// Like [`Self::pauses`], but never from the cache.
    pub(crate) async fn current_pauses(&self) -> Result<Vec<PauseStatus>> {
        self.read(pauses::list_capped(self.store()?)).await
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
        self.diagnosis.invalidate();
        self.findings.invalidate();
    }
}
