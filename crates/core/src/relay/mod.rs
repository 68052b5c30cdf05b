//! Relays publish committed messages and settle them (record the result in the store).
//!
//! - [`Relay`], the default, leases lanes (hash partitions of the keys), fetches rows without locks
//!   and publishes many at once, one per key. No transaction is open while it waits for a broker.
//!   It is implemented in `lanes`.
//! - [`RowLockRelay`] claims a batch, publishes it in order and marks it. It also works on external
//!   tables, and is implemented in `claims`.
//!
//! Observe a relay through [`Report`], [`Readiness`], [`Progress`] and [`Timings`].
//! `ARCHITECTURE.md` describes the protocol.

mod alerts;
mod bounds;
mod claims;
mod deadlines;
mod gate;
mod guard;
mod lanes;
mod limit;
mod load;
pub(crate) mod local_worker;
pub(crate) mod members;
mod once;
pub(crate) mod pace;
mod periodic;
mod policy;
pub(crate) mod qualifier;
mod receive;
mod report;
mod rival;
mod route;
mod run;
mod settings;
mod stall;
pub(crate) mod subscribers;
pub(crate) mod suspects;
mod sweep;
mod timings;

#[cfg(test)]
mod tests;

use std::fmt;
use std::future::Future;
use std::marker::PhantomData;
use std::sync::Arc;

pub use crate::backoff::Backoff;
pub use alerts::{AlertSettings, COUNT_BOUND_MAX};
#[doc(hidden)]
pub use bounds::set_bounds_ceiling;
pub use claims::row_locks::{RowLockBuilder, RowLockRelay, RowLockSettings};
pub use gate::{Gate, GateExclusive, GateHold, RelayGate};
pub(crate) use lanes::RootReads;
pub use load::Load;
pub use once::{Once, OnceEnd};
pub use policy::{Hold, Override, Policies, Policy, PolicyChange};
#[doc(hidden)]
pub use qualifier::{Qualifier, with_plain_source};
pub use receive::Receiver;
pub(crate) use report::emit;
pub use report::{Alert, Progress, Readiness, RelayCounters, Report, ReportHook};
pub use route::{Routes, RoutesBuilder, TARGET_DEFAULT, TARGETS_MAX};
pub(crate) use run::is_unanswered;
pub use settings::RelaySettings;
pub use stall::StallDetector;
pub use timings::{Distribution, Timings};

use self::sweep::final_sweep;
use crate::error::Result;
use crate::outbox::Wake;
use crate::publisher::Publisher;
use crate::store::{FetchResult, OutboxAdmin, OutboxStore, RelayId, Stats};
use crate::time::Clock;

/// Publishes a store's committed messages to one or more targets.
///
/// Messages are delivered at least once, in order per key. Any number of relays can share a store:
/// they divide its lanes, and one that lost its lease cannot retry or quarantine the new owner's
/// messages. A relay stands by while one with other targets is running.
///
/// ```
/// use std::sync::Arc;
/// use sendoff_core::memory::{MemoryPublisher, MemoryStore};
/// use sendoff_core::store::OutboxAdmin;
/// use sendoff_core::{Outbox, Relay};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let store = Arc::new(MemoryStore::new());
/// let publisher = Arc::new(MemoryPublisher::new());
/// let message = Outbox::new("shop").message("orders.placed").body("{}").build()?;
/// store.send_all(std::slice::from_ref(&message)).await?;
///
/// let relay = Relay::builder(store.clone(), publisher.clone()).build()?;
/// let once = relay.run_once(store, std::future::pending()).await?;
/// assert_eq!(once.tally.settled, 1);
/// # Ok(())
/// # }
/// ```
#[must_use = "a relay does nothing until it runs"]
pub struct Relay {
    pub(crate) parts: Parts,
}

/// The configuration and handles of a lane relay.
pub(crate) struct Parts {
    pub(crate) id: RelayId,
    pub(crate) store: Arc<dyn OutboxStore>,
    pub(crate) routes: Routes,
    pub(crate) settings: RelaySettings,
    /// Resolved from the settings and routes.
    pub(crate) policies: Policies,
    pub(crate) wake: Wake,
    pub(crate) report: ReportHook,
    pub(crate) clock: Clock,
    pub(crate) readiness: Readiness,
    pub(crate) progress: Progress,
    pub(crate) timings: Timings,
    pub(crate) gate: Option<Arc<dyn Gate>>,
    pub(crate) tasks: Option<Arc<dyn Publisher>>,
    pub(crate) members: Box<members::Members>,
    pub(crate) qualifier: qualifier::Qualifier,
    pub(crate) subscribers: subscribers::Registry,
    pub(crate) root_reads: Box<RootReads>,
}

impl Parts {
    /// Validates the settings, and resolves the policies from them.
    pub(crate) fn checked(mut self) -> Result<Self> {
        self.settings.check()?;
        self.policies = Policies::routed(&self.settings, &self.routes)?;
        if let Some((routes, policies)) = &mut self.root_reads.later_routes {
            *policies = Policies::routed(&self.settings, routes)?;
        }
        self.settings = self.settings.bounded_by_hold();
        Ok(self)
    }

    /// Reads the outbox's id if one of the rows cannot be published without it.
    async fn prepare_sources(&self, fetched: &FetchResult) -> Result<()> {
        if self.qualifier.must_load(&self.routes, fetched.rows.iter().map(|row| &row.content)) {
            Box::pin(self.qualifier.load(self.store.member_store())).await?;
        }
        Ok(())
    }

    fn detector(&self) -> StallDetector {
        StallDetector::new(Arc::clone(&self.store)).interval(self.settings.alerts.every)
    }
}

impl Relay {
    /// Returns a builder for a relay that sends every topic to `publisher`.
    pub fn builder(store: Arc<dyn OutboxStore>, publisher: Arc<dyn Publisher>) -> RelayBuilder {
        Self::routed(store, Routes::single(publisher))
    }

    /// Returns a builder for a relay that picks a target by topic.
    ///
    /// Each target has its own circuit breaker, limits and share of memory. A slow or unavailable
    /// target delays only its own messages and later messages with the same keys.
    pub fn routed(store: Arc<dyn OutboxStore>, routes: Routes) -> RelayBuilder {
        RelayBuilder::new(store, routes)
    }

    /// The id recorded in this relay's leases.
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

    /// A handle for reading latency histograms while the relay runs.
    #[must_use]
    pub fn timings(&self) -> Timings {
        self.parts.timings.clone()
    }

    /// Runs until `stop` completes, then shuts down gracefully: drains for up to
    /// [`RelaySettings::drain`], settles the publishes in flight and releases its leases. Publishes
    /// still running [`RelaySettings::cancel_after`] after the stop are cancelled.
    ///
    /// Failures go to the report hook and never end the relay. Dropping the future is as safe as a
    /// crash: the leases expire, and unsettled messages may be delivered again with the same id.
    pub async fn run(self, stop: impl Future<Output = ()> + Send) -> RelayCounters {
        lanes::run(self.parts, Box::pin(stop)).await
    }

    /// Runs until the store has no due messages or `stop` completes.
    ///
    /// Waits for retries, and for the leases of dead relays to expire.
    ///
    /// # Errors
    /// Permanent store errors, such as [`crate::ErrorKind::SchemaTooNew`], and a
    /// [misconfiguration](StallDetector::misconfiguration) that hides rows or breaks their order.
    pub async fn run_once(
        self,
        admin: Arc<dyn OutboxAdmin>,
        stop: impl Future<Output = ()> + Send,
    ) -> Result<Once> {
        let progress = self.progress();
        let counts = once::Counts::Admin(admin);
        let is_drained = Box::new(|stats: &Stats| stats.due == 0);
        let ending = once::Ending { counts, progress, detector: self.parts.detector(), is_drained };
        let store = Arc::clone(&self.parts.store);
        let once = once::run_once(ending, stop, |stop| lanes::run(self.parts, stop)).await?;
        if once.end != OnceEnd::GaveUp {
            final_sweep(|rows_max| store.sweep(rows_max)).await;
        }
        Ok(once)
    }
}

impl fmt::Debug for Relay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Relay")
            .field("id", &self.parts.id)
            .field("from", &self.parts.store.address())
            .field("to", &self.parts.routes)
            .finish_non_exhaustive()
    }
}

/// Builds a [`Relay`], or a [`Receiver`].
#[must_use = "a relay is built by `build`"]
pub struct RelayBuilder<R = Relay>(Parts, PhantomData<fn() -> R>);

impl<R> RelayBuilder<R> {
    fn new(store: Arc<dyn OutboxStore>, routes: Routes) -> Self {
        let settings = RelaySettings::default();
        let parts = Parts {
            id: RelayId::new(),
            store,
            routes,
            policies: Policies::same(settings.policy()),
            settings,
            wake: Wake::new(),
            report: Arc::new(|_| {}),
            clock: Clock::system(),
            readiness: Readiness::default(),
            progress: Progress::default(),
            timings: Timings::default(),
            gate: None,
            tasks: None,
            members: Box::default(),
            qualifier: qualifier::Qualifier::default(),
            subscribers: subscribers::Registry::default(),
            root_reads: Box::default(),
        };
        Self(parts, PhantomData)
    }

    /// Replaces the default settings.
    pub fn settings(mut self, settings: RelaySettings) -> Self {
        self.0.settings = settings;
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

    /// Sets a gate that can suspend the relay. It is held shared while any work is unsettled.
    pub fn gate(mut self, gate: impl Gate) -> Self {
        self.0.gate = Some(Arc::new(gate));
        self
    }

    /// Passes internal tasks to [`Publisher::publish`] instead of [`OutboxStore::attend`].
    pub fn tasks(mut self, runner: Arc<dyn Publisher>) -> Self {
        self.0.tasks = Some(runner);
        self
    }

    /// Replaces the clock used to check leases, for tests.
    pub fn clock(mut self, clock: Clock) -> Self {
        self.0.clock = clock;
        self
    }
}

impl RelayBuilder {
    /// Sets the routes for when the outbox has subscribers, and so [`RelaySettings::root_rows_max`] is ignored.
    #[doc(hidden)]
    pub fn routes_beside_subscribers(mut self, routes: Routes) -> Self {
        self.0.root_reads.later_routes = Some((routes, self.0.policies.clone()));
        self
    }

    /// Validates the settings and builds the relay.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`], naming the invalid setting and its topics or target.
    pub fn build(self) -> Result<Relay> {
        self.0.checked().map(|parts| Relay { parts })
    }
}

impl<R> fmt::Debug for RelayBuilder<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RelayBuilder").field("settings", &self.0.settings).finish_non_exhaustive()
    }
}
