//! What a relay knows of the outbox's subscribers.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::deadlines::Deadlines;
use super::local_worker::LocalWorker;
use super::route::Routes;
use crate::barrier::members::give_up;
use crate::barrier::{InternalTask, TaskKind};
use crate::error::{Error, Result};
use crate::message::Message;
use crate::publisher::{PublishError, Publisher};
use crate::store::delivery::{BatchCommand, DeliveryStore, Listing, Subscribers, TargetsOf};
use crate::store::{Content, FetchResult, OutboxStore};

/// The address of a worker's relay that has no target.
pub(crate) const NO_TARGET: &str = "worker:";

const SHARING: &str = "sharing the outbox";

/// How often a relay that finds no new rows reads the registry for the rows that wait in its memory.
const REREAD_EVERY: Duration = Duration::from_secs(1);

impl Subscribers {
    /// Checks that a lane relay may run.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`] if the outbox [has copies](Self::has_copies).
    pub fn check_lanes(&self) -> Result<()> {
        if !self.has_copies {
            return Ok(());
        }
        Err(Error::invalid(
            SHARING,
            "it has waiting copies from 0.1.3, which a worker must convert",
        )
        .advice("start a worker first, or run `sendoff subscribers remove NAME`"))
    }

    /// The error of a [`ClaimStore`](crate::store::ClaimStore) whose outbox has subscribers.
    #[must_use]
    pub fn need_lanes() -> Error {
        Error::invalid(SHARING, "it has subscribers, which only a relay with lanes serves")
            .advice("run this relay with lanes, or run `sendoff subscribers remove NAME`")
    }
}

#[derive(Default)]
pub(crate) struct Registry {
    /// Set if the relay runs in a worker.
    pub(super) worker: Option<LocalWorker>,
    /// The subscribers as of the latest read of rows.
    latest: Mutex<Arc<Subscribers>>,
    read_at: Mutex<Option<Instant>>,
    exist: AtomicBool,
    /// A read has found other subscribers or targets than the one before.
    has_changed: AtomicBool,
    deadlines: Box<Deadlines>,
}

impl Registry {
    pub(crate) fn of_worker(worker: LocalWorker) -> Self {
        Self { worker: Some(worker), ..Self::default() }
    }

    pub(super) fn exist(&self) -> bool {
        self.exist.load(Relaxed)
    }

    pub(super) fn get(&self) -> Option<Arc<Subscribers>> {
        self.exist().then(|| Arc::clone(&lock(&self.latest)))
    }

    /// The subscribers, if they have changed since the last call.
    pub(super) fn take_change(&self) -> Option<Arc<Subscribers>> {
        if self.has_changed.swap(false, Relaxed) { self.get() } else { None }
    }

    pub(super) fn store(&self, outbox: &dyn OutboxStore) -> Option<Arc<dyn DeliveryStore>> {
        let own = self.worker.as_ref().map(|worker| Arc::clone(&worker.deliveries));
        own.or_else(|| outbox.subscribed())
    }

    /// Runs an internal task. A script host has its own wait for its tenants' deadlines.
    pub(super) async fn run_task(
        &self,
        outbox: &dyn OutboxStore,
        host: Option<&dyn Publisher>,
        message: &Message,
    ) -> Result<(), PublishError> {
        if let Some((all, store)) = self.get().zip(self.store(outbox))
            && let Ok(task) = InternalTask::parse(message.body())
            && task.act == TaskKind::Deadline
            && (host.is_none() || task.tenant.is_empty())
        {
            self.deadlines.check(&*store, &all, &task, message).await?;
        }
        if let Some(store) = self.store(outbox)
            && let Some(batches) = store.batches()
            && let Ok(Some(command)) = BatchCommand::of(message)
        {
            give_up::wait(batches, &command).await?;
        }
        match host {
            Some(host) => host.publish(message).await,
            None => outbox.attend(message).await,
        }
    }

    /// Reads the subscribers after the rows, so that it finds all who were there when those were sent.
    pub(super) async fn refresh(
        &self,
        outbox: &dyn OutboxStore,
        routes: &Routes,
        fetched: &FetchResult,
        has_waiting_rows: bool,
    ) -> Result<()> {
        let Some(store) = self.store(outbox) else {
            self.exist.store(false, Relaxed);
            return Ok(());
        };
        let has_registered = self.exist();
        let is_recent = lock(&self.read_at).is_some_and(|at| at.elapsed() < REREAD_EVERY);
        if has_registered && fetched.rows.is_empty() && (!has_waiting_rows || is_recent) {
            return Ok(());
        }

        let mut all = store.subscribers().await?;
        all.check_lanes()?;
        for (name, topics) in self.worker.iter().flat_map(|worker| &worker.subscribers.topics) {
            all.topics.entry(name.clone()).or_insert_with(|| topics.clone());
        }
        let of = if self.worker.is_some() { TargetsOf::Workers } else { TargetsOf::Relays };
        if let Some(own) = listing(routes).filter(|_| !all.is_empty()) {
            // A relay replaces the listing once. Later it only adds what another relay has dropped.
            if !has_registered || all.lists(of, Listing::Guessed) {
                all.unlist(of);
            }
            if !all.lists(of, own) {
                let keep = if all.is_listed(of) { Duration::MAX } else { Duration::ZERO };
                store.register(&Subscribers::listing(of, own), keep).await?;
                all.list(of, own);
            }

            if matches!(own, Listing::Unsubscribed) {
                record_published(&*store, &mut all, fetched).await?;
            } else {
                // The routes say which topics go to a target.
                all.topics.remove(Subscribers::PUBLISHED);
            }
        }

        self.exist.store(!all.is_empty(), Relaxed);
        *lock(&self.read_at) = Some(Instant::now());

        let mut latest = lock(&self.latest);
        self.has_changed.fetch_or(**latest != all, Relaxed);
        *latest = Arc::new(all);
        Ok(())
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// It precedes the publish, so that a new subscriber cannot take the messages that wait for their target.
async fn record_published(
    store: &dyn DeliveryStore,
    all: &mut Subscribers,
    fetched: &FetchResult,
) -> Result<()> {
    let topics: BTreeSet<&str> = fetched
        .rows
        .iter()
        .filter_map(|row| match &row.content {
            Content::Message(message) => Some(message.topic()),
            Content::Undecodable(_) | Content::Blocked => None,
        })
        .collect();

    match all.record_published(topics) {
        Some(records) => store.register(&records, Duration::MAX).await,
        None => Ok(()),
    }
}

/// How a relay is listed among the subscribers. `None` if it has no target.
pub(crate) fn listing(routes: &Routes) -> Option<Listing<'_>> {
    routes.targets().find(|(_, address)| *address != NO_TARGET)?;
    Some(if routes.shared.is_empty() {
        Listing::Unsubscribed
    } else {
        Listing::Shared(&routes.shared)
    })
}
