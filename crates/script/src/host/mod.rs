//! Dispatches events to tenants' scripts.
//!
//! Events are outbox messages, so a [`sendoff_core::Relay`] orders and retries them. Bucket
//! watchers, schedules and external queues produce events by writing to the outbox.

mod counts;
mod cron;
mod deadlines;
mod delivery;
mod dispatcher;
mod handler;
mod intake;
mod last;
mod library;
mod outages;
mod outgoing;
mod position;
mod records;
mod replaced;
mod requests;
mod sample;
mod schedule;
mod seen;
mod simulator;
mod stats;
mod superseded;
mod watch;

use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZero;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use sendoff_core::consumer::ConsumerStore;
use sendoff_core::relay::{
    Backoff, Progress, Readiness, RelayBuilder, RelayCounters, RelaySettings, Report, Timings,
};
use sendoff_core::step::StepStore;
use sendoff_core::store::OutboxStore;
use sendoff_core::{Consumer, Error, Relay, Result, Wake};
use tokio::sync::watch as channel;
use tokio::task::JoinSet;

#[doc(hidden)]
pub use counts::IntakeCounts;
pub use cron::Cron;
#[cfg(feature = "s3")]
pub use intake::Notified;
pub use intake::{ExternalQueue, Intake, IntakeKind};
pub use outgoing::{HttpRequest, HttpResponse, Outgoing};
pub use sample::Sample;
pub use simulator::{Simulation, Simulator};
pub use stats::{ScriptFailure, TenantStats};

use crate::answer::Answer;
use crate::bucket::Folder;
use crate::event::{Event, Request};
use crate::failure::ScriptError;
use crate::run::Runner;
use crate::tenant::Tenant;
use crate::turns::{Share, Turns};
use dispatcher::TURN_TIMEOUT;
use handler::Handler;
use intake::IntakeStep;
use library::Library;
use requests::Requests;
use seen::Seen;
use watch::Watch;

/// The source of object events.
const OBJECT_SOURCE: &str = "host.buckets";
/// Maximum events in memory, across all tenants.
const EVENTS_MAX: usize = 12_000;
/// Lower and upper bounds on one tenant's share of the events in memory.
const TENANT_EVENTS: (usize, usize) = (4, 128);
/// The time allowed for a step in addition to its script's wall time.
const STEP_OVERHEAD: Duration = Duration::from_secs(2);
/// Intervals for reloading scripts and for deleting expired items.
const REFRESH_EVERY: Duration = Duration::from_millis(500);
const SWEEP_EVERY: Duration = Duration::from_secs(30);
/// Maximum items deleted per sweep.
const SWEEP_ROWS: u32 = 1_000;

/// A tenant with its scripts, watched buckets and schedules.
#[derive(Debug, Clone)]
pub struct Resident {
    /// The tenant.
    pub tenant: Tenant,
    /// The folder of its scripts.
    pub scripts: PathBuf,
    /// The folder buckets whose new objects raise events, by name.
    pub watched: BTreeMap<String, Folder>,
    /// The scripts whose `on_schedule` is called, each with its schedule.
    pub schedules: Vec<(String, Cron)>,
}

/// Concurrency and retry settings of a host.
#[derive(Debug, Clone)]
pub struct HostSettings {
    /// Maximum concurrent scripts across all tenants. Default 8.
    pub scripts_max: usize,
    /// Maximum concurrent scripts of one tenant. Default 4. While other tenants are active, the
    /// number that start within 5 ms is also limited to the processor count minus one.
    pub tenant_scripts_max: usize,
    /// Attempts before an event whose script fails is quarantined. Default 8.
    pub attempts_max: u32,
    /// The delay between attempts.
    pub backoff: Backoff,
}

impl Default for HostSettings {
    fn default() -> Self {
        Self {
            scripts_max: 8,
            tenant_scripts_max: 4,
            attempts_max: 8,
            backoff: Backoff { first: Duration::from_millis(300), max: Duration::from_secs(60) },
        }
    }
}

/// Runs tenants' scripts on their events until it is stopped.
pub struct Host {
    relay: Relay,
    turns: Turns,
    steps: Arc<dyn StepStore>,
    handlers: BTreeMap<String, Arc<Handler>>,
    watches: Vec<Watch>,
    schedules: Vec<schedule::Schedule>,
    seen: Arc<Seen>,
    wake: Wake,
    intakes: Vec<Consumer>,
    outbox: Arc<dyn OutboxStore>,
    has_capacity: channel::Sender<bool>,
    arrivals: Arc<tokio::sync::Notify>,
    triggers: Arc<superseded::Triggers>,
    counts: IntakeCounts,
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Host").field("tenants", &self.handlers.len()).finish_non_exhaustive()
    }
}

/// A handle for invoking callbacks on a running host.
#[derive(Debug, Clone)]
pub struct Callbacks {
    handlers: Arc<BTreeMap<String, Arc<Handler>>>,
    wake: Wake,
}

impl Callbacks {
    /// Calls `on_callback` of a tenant's script. Returns `None` if the tenant, script or function
    /// does not exist.
    ///
    /// # Errors
    /// If the script fails or returns an invalid response. A failed script has no effects.
    pub async fn call(
        &self,
        tenant: &str,
        request: Request,
    ) -> Result<Option<Answer>, ScriptError> {
        let Some(handler) = self.handlers.get(tenant) else { return Ok(None) };
        let name = request.name.clone();
        let answer = handler.callback(&name, Event::Request(Box::new(request))).await;
        self.wake.wake();
        answer
    }
}

impl Host {
    /// Creates a host for these tenants on a store.
    ///
    /// # Errors
    /// [`sendoff_core::ErrorKind::Invalid`] if a limit is out of range or two tenants share a
    /// name, and `NotFound` if a script folder cannot be read.
    pub fn new<S: OutboxStore + StepStore>(
        store: Arc<S>,
        residents: Vec<Resident>,
        settings: &HostSettings,
        outgoing: &Arc<dyn Outgoing>,
        report: impl Fn(&Report) + Send + Sync + 'static,
    ) -> Result<Self> {
        Self::from_parts(store.clone(), store, residents, settings, outgoing, report)
    }

    /// Like [`Host::new`], for a store chosen at run time. `outbox` and `steps` must belong to the
    /// same store.
    ///
    /// # Errors
    /// As for [`Host::new`].
    pub fn from_parts(
        outbox: Arc<dyn OutboxStore>,
        steps: Arc<dyn StepStore>,
        residents: Vec<Resident>,
        settings: &HostSettings,
        outgoing: &Arc<dyn Outgoing>,
        report: impl Fn(&Report) + Send + Sync + 'static,
    ) -> Result<Self> {
        let seen = Arc::new(Seen::new(Arc::clone(&steps)));
        let (turns, processors) = schedulers(settings);
        let (mut handlers, mut watches, mut schedules) = (BTreeMap::new(), Vec::new(), Vec::new());
        let (script_time, time_max) = time_limits(&residents)?;
        let (wake, triggers) = (Wake::new(), Arc::default());
        let counts = IntakeCounts::default();
        for Resident { tenant, scripts, watched, schedules: times } in residents {
            let (name, tenant) = (tenant.name().to_owned(), Arc::new(tenant));
            let mut uploads_by_bucket = BTreeMap::new();
            for (bucket, folder) in watched {
                let watch = Watch::new(&name, &bucket, folder, &seen, &wake, &triggers, &counts);
                uploads_by_bucket.insert(bucket, watch.uploads.clone());
                watches.push(watch);
            }
            let library = Library::open(&name, &scripts)?;
            for (script, cron) in times {
                let exists = library.has(&script);
                schedules.push(schedule::Schedule::new(&name, script, cron, exists));
            }
            let handler = Handler {
                library,
                receipts: last::Receipts::new(&name, &steps),
                requests: Requests::new(&tenant, outgoing, &steps, &wake, script_time),
                tenant,
                watched: uploads_by_bucket,
                runner: Runner::sharing(Arc::clone(&steps), processors.clone()),
                turns: turns.clone(),
                retries: tokio::sync::Semaphore::new(
                    (settings.tenant_scripts_max / 2).clamp(1, EVENTS_MAX),
                ),
                stats: std::sync::Mutex::default(),
                outages: outages::Outages::default(),
                seen: Arc::clone(&seen),
                wake: wake.clone(),
            };
            if handlers.insert(name.clone(), Arc::new(handler)).is_some() {
                return Err(Error::invalid(
                    "building a host",
                    format!("duplicate tenant name {name}"),
                ));
            }
        }
        let relay = routed_relay(&outbox, &handlers, time_max)?
            .settings(relay_settings(settings, time_max, handlers.len()))
            .wake(wake.clone())
            .tasks(Arc::new(deadlines::Deadlines::new(&outbox, &steps)))
            .report(superseded::notifying(&triggers, report))
            .build()?;
        let (intakes, has_capacity) = (Vec::new(), channel::Sender::new(true));
        Ok(Self {
            relay,
            turns,
            steps,
            handlers,
            watches,
            schedules,
            seen,
            wake,
            intakes,
            outbox,
            has_capacity,
            arrivals: Arc::default(),
            triggers,
            counts,
        })
    }

    /// Adds an intake of broker deliveries. `inbox` must belong to the host's store.
    ///
    /// # Errors
    /// [`sendoff_core::ErrorKind::Invalid`] if an external queue's default tenant is unknown.
    pub fn take_in(&mut self, inbox: Arc<dyn ConsumerStore>, intake: Intake) -> Result<()> {
        if let IntakeKind::Foreign(queue) = &intake.kind
            && let Some(name) =
                queue.otherwise.iter().find(|name| !self.handlers.contains_key(*name))
        {
            let what = format!("the queue's default tenant {name} is not configured");
            return Err(Error::invalid("building a host", what));
        }
        let settings = intake::settings(&intake);
        let step = IntakeStep {
            kind: intake.kind,
            steps: Arc::clone(&self.steps),
            wake: self.wake.clone(),
            has_capacity: self.has_capacity.subscribe(),
            arrivals: Arc::clone(&self.arrivals),
            triggers: Arc::clone(&self.triggers),
            counts: self.counts.clone(),
        };
        let subscription = intake.subscription;
        let consumer = Consumer::new(&intake.name, subscription, inbox, Arc::new(step), settings)?;
        // A delivery is quarantined here only if it can never become an event.
        self.intakes.push(consumer.continue_after_quarantine());
        Ok(())
    }

    /// Returns a handle to the relay's readiness, for use while the host runs.
    #[must_use]
    pub fn readiness(&self) -> Readiness {
        self.relay.readiness()
    }

    /// Returns a handle to the events' wait and handling times, for use while the host runs.
    #[must_use]
    pub fn timings(&self) -> Timings {
        self.relay.timings()
    }

    /// Returns a handle to the relay's progress, for use while the host runs.
    #[must_use]
    pub fn progress(&self) -> Progress {
        self.relay.progress()
    }

    /// Returns a handle that wakes the relay after a commit elsewhere in this process.
    #[must_use]
    pub fn wake(&self) -> Wake {
        self.wake.clone()
    }

    /// Returns a function that reads every tenant's counters, by name, while the host runs.
    pub fn tenant_stats(&self) -> impl Fn() -> Vec<TenantStats> + Send + Sync + use<> {
        let handlers = self.handlers.clone();
        move || handlers.values().map(|handler| handler.stats()).collect()
    }

    /// Returns a handle to what became of uploads and queue messages, for use while the host runs.
    #[doc(hidden)]
    #[must_use]
    pub fn intake_counts(&self) -> IntakeCounts {
        self.counts.clone()
    }

    /// Returns a handle for invoking callbacks while the host runs.
    #[must_use]
    pub fn callbacks(&self) -> Callbacks {
        Callbacks { handlers: Arc::new(self.handlers.clone()), wake: self.wake.clone() }
    }

    /// Runs until `stop` completes, then finishes the work in progress.
    ///
    /// # Errors
    /// If the store cannot be read at startup, or a relay with a target is running on it.
    pub async fn run(self, stop: impl Future<Output = ()> + Send) -> Result<RelayCounters> {
        self.seen.load().await?;
        self.relay.check_other_relays(false).await?;
        let mut background = JoinSet::new();
        for watch in self.watches {
            background.spawn(watch.run());
        }
        if !self.schedules.is_empty() {
            background.spawn(schedule::run(
                self.schedules,
                Arc::clone(&self.steps),
                self.wake.clone(),
            ));
        }
        background.spawn(refresh(self.handlers.values().cloned().collect()));
        let steps = Arc::clone(&self.steps);
        background.spawn(superseded::run(steps, self.triggers, self.wake.clone()));
        background.spawn(sweep(self.steps));
        let (mut intakes, stopping) = (JoinSet::new(), channel::Sender::new(false));
        if !self.intakes.is_empty() {
            let handlers = self.handlers;
            let failing = move || handlers.values().map(|handler| handler.outages.failing()).sum();
            background.spawn(intake::count(self.outbox, self.has_capacity, self.arrivals, failing));
        }
        for intake in self.intakes {
            // Dropping `stopping` also stops the intakes.
            intakes.spawn(intake::run(intake, stopping.subscribe()));
        }
        let counters = self.relay.run(async {
            stop.await;
            // Events that have not started are left to the next host.
            self.turns.close();
            stopping.send_replace(true);
        });
        let counters = counters.await;
        while intakes.join_next().await.is_some() {}
        // Dropping `background` aborts the background tasks.
        Ok(counters)
    }
}

/// Checks the tenants' limits. Returns the longest time for a script's step, and for any message.
fn time_limits(residents: &[Resident]) -> Result<(Duration, Duration)> {
    let (mut script, mut request) = (STEP_OVERHEAD, Duration::ZERO);
    for Resident { tenant, .. } in residents {
        tenant.limits.check()?;
        script = script.max(tenant.limits.wall + STEP_OVERHEAD);
        request = request.max(tenant.http_timeout.unwrap_or_default());
    }
    Ok((script, script.max(request)))
}

/// The schedulers of script slots and of processors.
fn schedulers(settings: &HostSettings) -> (Turns, Turns) {
    let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
    let share = Share {
        max: settings.tenant_scripts_max,
        // One tenant leaves a processor to the others and to the host.
        young: processors.saturating_sub(1),
    };
    (Turns::new(settings.scripts_max, share), Turns::new(processors, Share::even(processors)))
}

fn routed_relay(
    outbox: &Arc<dyn OutboxStore>,
    handlers: &BTreeMap<String, Arc<Handler>>,
    time_max: Duration,
) -> Result<RelayBuilder> {
    let routes = dispatcher::routes(handlers, time_max, outbox.reads_roots())?;
    let relay = Relay::routed(Arc::clone(outbox), routes);
    if !outbox.reads_roots() || handlers.is_empty() {
        return Ok(relay);
    }

    Ok(relay.routes_beside_subscribers(dispatcher::routes(handlers, time_max, false)?))
}

fn relay_settings(settings: &HostSettings, time_max: Duration, tenants: usize) -> RelaySettings {
    // Longer than a handler needs, including its two waits, so it always reports a result first.
    let publish_timeout = time_max + TURN_TIMEOUT * 4;
    let (min, max) = TENANT_EVENTS;
    RelaySettings {
        publish_timeout,
        // A third of the lease may have elapsed when an event starts.
        lease: publish_timeout * 3 / 2 + TURN_TIMEOUT,
        poll: Duration::from_millis(100),
        in_flight_max: EVENTS_MAX,
        window_rows: EVENTS_MAX,
        window_bytes: 64 << 20,
        // The tenants' shares together leave room for one more tenant.
        root_rows_max: Some((EVENTS_MAX / 2 / tenants.max(1)).clamp(min, max)),
        attempts_max: Some(settings.attempts_max),
        backoff: settings.backoff,
        cancel_after: publish_timeout,
        ..RelaySettings::default()
    }
}

async fn refresh(handlers: Vec<Arc<Handler>>) {
    loop {
        tokio::time::sleep(REFRESH_EVERY).await;
        for handler in &handlers {
            let cloned = Arc::clone(handler);
            let refreshed = tokio::task::spawn_blocking(move || cloned.library.refresh()).await;
            if let Ok(Err(error)) = refreshed {
                tracing::warn!(tenant = handler.tenant.name(), %error, "failed to reload scripts; keeping the current versions");
            }
        }
    }
}

async fn sweep(steps: Arc<dyn StepStore>) {
    loop {
        tokio::time::sleep(SWEEP_EVERY).await;
        match steps.sweep_items(SWEEP_ROWS).await {
            Ok(_) => {}
            Err(error) => tracing::debug!(%error, "failed to delete expired items; will retry"),
        }
    }
}
