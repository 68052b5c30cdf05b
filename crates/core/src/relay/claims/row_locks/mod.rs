//! [`RowLockRelay`]: runs the claim cycle continuously.
//!
//! The oldest row goes first, and a failure holds back later rows. Unlike the lane relay it
//! keeps a transaction open while publishing, but needs no lease tables.

mod floor;
mod housekeeping;
mod pass;
mod requests;
mod settings;

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

pub use settings::RowLockSettings;

use super::attempts::Attempts;
use super::cycle::Cycle;
use super::pipeline::Pacing;
use super::publish::Delivery;
use super::refuse;
use crate::error::Result;
use crate::message::Message;
use crate::outbox::Wake;
use crate::publisher::{PublishError, Publisher};
use crate::relay::gate::Gate;
use crate::relay::members::warn_unresolved;
use crate::relay::once::{self, Once, OnceEnd};
use crate::relay::policy::{Hold, PolicyChange, timeout_for};
use crate::relay::receive::{NoHandler, handled_by};
use crate::relay::report::{Progress, Readiness, RelayCounters, Report, ReportHook};
use crate::relay::route::{Routes, TARGET_DEFAULT};
use crate::relay::stall::StallDetector;
use crate::relay::sweep::final_sweep;
use crate::relay::timings::Timings;
use crate::store::{ClaimStore, OutboxAdmin, RelayId, Stats};

/// A relay that claims rows, publishes them while they are claimed, and marks them.
///
/// It claims the oldest pending rows, skipping those claimed by another relay. Undecodable rows and
/// permanent failures are quarantined. Any other failure ends the pass, and the row is retried
/// after the poll interval, without limit unless [`RowLockSettings::attempts_max`] is set.
///
/// A batch is published in ordered runs if the publisher supports them. For other publishers, see
/// [`RowLockBuilder::hold`].
///
/// Paused messages are not claimed ([`ClaimStore::claim`]).
///
/// A single relay publishes committed rows in insertion order. Several relays share the rows in no
/// particular order. Messages are delivered at least once, always with the same id.
///
/// While a lane relay is live on the store, this relay stands by and reports [`Report::Waiting`].
///
/// ```
/// use std::sync::Arc;
/// use sendoff_core::memory::{MemoryPublisher, MemoryStore};
/// use sendoff_core::store::OutboxAdmin;
/// use sendoff_core::Outbox;
/// use sendoff_core::relay::RowLockRelay;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let store = Arc::new(MemoryStore::new());
/// store.send_all(&[Outbox::new("shop").message("orders.placed").build()?]).await?;
/// let relay =
///     RowLockRelay::builder(store.clone(), Arc::new(MemoryPublisher::new())).build()?;
/// let once = relay.run_once(store, std::future::pending()).await?;
/// assert_eq!(once.tally.settled, 1);
/// # Ok(())
/// # }
/// ```
#[must_use = "a relay does nothing until it runs"]
pub struct RowLockRelay {
    parts: Parts,
}

pub(super) struct Parts {
    id: RelayId,
    store: Arc<dyn ClaimStore>,
    routes: Routes,
    hold: Hold,
    target_name: String,
    settings: RowLockSettings,
    /// For `run_once`: set when nothing can be claimed and a pause exists.
    only_paused: Option<Arc<AtomicBool>>,
    wake: Wake,
    report: ReportHook,
    readiness: Readiness,
    progress: Progress,
    timings: Timings,
    gate: Option<Arc<dyn Gate>>,
}

impl RowLockRelay {
    /// Returns a builder for a relay from `store` to `publisher`.
    pub fn builder(store: Arc<dyn ClaimStore>, publisher: Arc<dyn Publisher>) -> RowLockBuilder {
        Self::routed(store, Routes::single(publisher))
    }

    /// Returns a builder for a relay with several targets. Order applies across them, and pauses
    /// refer to all of them by one [name](RowLockBuilder::target_name).
    pub fn routed(store: Arc<dyn ClaimStore>, routes: Routes) -> RowLockBuilder {
        let batch = store.default_batch();
        RowLockBuilder(Parts {
            id: RelayId::new(),
            store,
            routes,
            hold: Hold::All,
            target_name: TARGET_DEFAULT.to_owned(),
            settings: RowLockSettings { batch, ..RowLockSettings::default() },
            only_paused: None,
            wake: Wake::new(),
            report: Arc::new(|_| {}),
            readiness: Readiness::default(),
            progress: Progress::default(),
            timings: Timings::default(),
            gate: None,
        })
    }

    /// Returns a builder for a relay to run with [`RowLockRelay::receive`].
    pub fn receiver(store: Arc<dyn ClaimStore>) -> RowLockBuilder {
        Self::builder(store, Arc::new(NoHandler))
    }

    /// The relay's id.
    #[must_use]
    pub fn id(&self) -> &RelayId {
        &self.parts.id
    }

    /// A handle for checking readiness while the relay runs.
    #[must_use]
    pub fn readiness(&self) -> Readiness {
        self.parts.readiness.clone()
    }

    /// A handle for reading counters while the relay runs.
    #[must_use]
    pub fn progress(&self) -> Progress {
        self.parts.progress.clone()
    }

    /// A handle for reading latency histograms. Lag is recorded only if the store reports message
    /// ages.
    #[must_use]
    pub fn timings(&self) -> Timings {
        self.parts.timings.clone()
    }

    /// Runs until `stop` completes, then settles the current batch. With
    /// [`RowLockSettings::drain`], one last pass follows.
    ///
    /// Failures go to the report hook and never end the relay. Dropping the future is as safe as a
    /// crash.
    pub async fn run(self, stop: impl Future<Output = ()> + Send) -> RelayCounters {
        pass::run(self.parts, Box::pin(stop)).await
    }

    /// Runs with a closure as the publisher. `Ok` confirms the message.
    pub async fn receive<H, F>(
        mut self,
        handler: H,
        stop: impl Future<Output = ()> + Send,
    ) -> RelayCounters
    where
        H: Fn(Arc<Message>) -> F + Send + Sync + 'static,
        F: Future<Output = Result<(), PublishError>> + Send + 'static,
    {
        self.parts.routes = Routes::single(handled_by(handler));
        pass::run(self.parts, Box::pin(stop)).await
    }

    /// Runs until the store has no due messages or `stop` completes. While a pause exists, runs
    /// until nothing can be claimed.
    ///
    /// # Errors
    /// Permanent store errors, such as [`crate::ErrorKind::SchemaTooNew`].
    pub async fn run_once(
        self,
        admin: Arc<dyn OutboxAdmin>,
        stop: impl Future<Output = ()> + Send,
    ) -> Result<Once> {
        self.run_to_the_end(once::Counts::Admin(admin), stop).await
    }

    /// [`RowLockRelay::run_once`] for a store without an admin API, such as an external table. Uses
    /// [`ClaimStore::count`].
    ///
    /// # Errors
    /// Permanent store errors, including a store that cannot count.
    pub async fn run_until_drained(self, stop: impl Future<Output = ()> + Send) -> Result<Once> {
        let counts = once::Counts::Claims(Arc::clone(&self.parts.store));
        self.run_to_the_end(counts, stop).await
    }

    async fn run_to_the_end(
        mut self,
        counts: once::Counts,
        stop: impl Future<Output = ()> + Send,
    ) -> Result<Once> {
        // Claims include the rows that a lane relay left held, but not those that the store holds.
        let holds_keys = self.parts.store.holds_keys();
        let only_paused = Arc::new(AtomicBool::new(false));
        self.parts.only_paused = Some(Arc::clone(&only_paused));
        let is_drained = move |stats: &Stats| {
            stats.due == 0 && (holds_keys || stats.held == 0) || only_paused.load(Ordering::Relaxed)
        };
        let progress = self.progress();
        let ending = once::Ending {
            counts,
            progress,
            detector: self.parts.detector(),
            is_drained: Box::new(is_drained),
        };
        // The final sweep would run without holding the gate.
        let store = self.parts.gate.is_none().then(|| Arc::clone(&self.parts.store));
        let once = once::run_once(ending, stop, |stop| pass::run(self.parts, stop)).await?;
        if let Some(store) = store.filter(|_| once.end != OnceEnd::GaveUp) {
            final_sweep(|rows_max| store.sweep(rows_max)).await;
        }
        Ok(once)
    }
}

impl Parts {
    fn detector(&self) -> StallDetector {
        StallDetector::for_claims(Arc::clone(&self.store)).interval(self.settings.alerts.every)
    }

    fn cycle(&self) -> Cycle {
        let delivery = Delivery {
            store: Arc::clone(&self.store),
            routes: self.routes.clone(),
            hold: self.hold,
            timeout: self.settings.publish_timeout,
            attempts_max: self.settings.attempts_max,
            attempts: Attempts::default(),
            members: Box::default(),
            qualifier: Default::default(),
            suspects: Default::default(),
        };
        let pacing = match self.hold {
            Hold::Key => Pacing::by_key(self.routes.list().len(), self.settings.poll),
            Hold::All | Hold::None => Pacing::default(),
        };
        Cycle {
            id: self.id.clone(),
            delivery,
            target_name: self.target_name.clone(),
            pacing: pacing.into(),
            down: Default::default(),
            bytes_max: self.settings.batch_bytes,
            report: Arc::clone(&self.report),
            readiness: self.readiness.clone(),
            progress: self.progress.clone(),
            timings: self.timings.clone(),
        }
    }
}

impl fmt::Debug for RowLockRelay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RowLockRelay")
            .field("id", &self.parts.id)
            .field("from", &self.parts.store.address())
            .field("to", &self.parts.routes.shown_all())
            .finish_non_exhaustive()
    }
}

/// Builds a [`RowLockRelay`].
#[must_use = "a relay is built by `build`"]
pub struct RowLockBuilder(Parts);

impl RowLockBuilder {
    /// Replaces the default settings, including the store's [`ClaimStore::default_batch`].
    pub fn settings(mut self, settings: RowLockSettings) -> Self {
        self.0.settings = settings;
        self
    }

    /// Chooses total order ([`Hold::All`], the default) or per-key order ([`Hold::Key`]).
    ///
    /// In per-key order the keys of a batch are published concurrently. A failure holds back only
    /// its key, with a delay that doubles up to a minute, and busy keys take turns with the others.
    /// In a store without [`ClaimStore::claim_except`], such keys can fill the batch. A
    /// quarantined row holds back its key only if the store [says so](ClaimStore::holds_keys).
    pub fn hold(mut self, hold: Hold) -> Self {
        self.0.hold = hold;
        self
    }

    /// Sets the name by which pauses refer to the target. Default [`TARGET_DEFAULT`].
    pub fn target_name(mut self, name: impl Into<String>) -> Self {
        self.0.target_name = name.into();
        self
    }

    /// Sets the handle that senders in this process use to wake the relay after a commit.
    pub fn wake(mut self, wake: Wake) -> Self {
        self.0.wake = wake;
        self
    }

    /// Sets the report hook, which must return quickly. By default reports are discarded.
    pub fn report(mut self, hook: impl Fn(&Report) + Send + Sync + 'static) -> Self {
        self.0.report = Arc::new(hook);
        self
    }

    /// Sets a gate that can suspend the relay. It is held shared during each claim.
    #[doc(alias = "Gated")]
    pub fn gate(mut self, gate: impl Gate) -> Self {
        self.0.gate = Some(Arc::new(gate));
        self
    }

    /// Validates the settings and builds the relay.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`] names the setting that is out of range.
    pub fn build(mut self) -> Result<RowLockRelay> {
        if self.0.routes.resolves_members {
            warn_unresolved("it needs a relay with lanes");
        }

        self.0.settings.check()?;
        if self.0.hold == Hold::None {
            refuse("with row locks, hold must be `all` or `key`")?;
        }
        if self.0.routes.list().iter().any(|target| target.policy != PolicyChange::default()) {
            refuse("per-target policies require a relay with lanes")?;
        }
        // One claim serves all targets, so the slowest sets its timeout.
        let configured = self.0.settings.publish_timeout;
        let targets = self.0.routes.list().iter();
        let longest = targets.map(|target| timeout_for(&*target.publisher, configured)).max();
        self.0.settings.publish_timeout = longest.unwrap_or(configured);
        Ok(RowLockRelay { parts: self.0 })
    }
}

impl fmt::Debug for RowLockBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RowLockBuilder").field("settings", &self.0.settings).finish_non_exhaustive()
    }
}
