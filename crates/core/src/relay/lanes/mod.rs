//! The lane relay: one event loop that drives six stages.
//!
//! 1. `lease` acquires a fair share of the lanes.
//! 2. `fetch` reads their due rows without locks.
//! 3. `order` buffers the rows and releases one message or ordered run per key at a time.
//! 4. `publish` sends them to their targets.
//! 5. `classify` turns each result into a success, retry or quarantine.
//! 6. `settle` writes the results in batches.
//!
//! `control` handles concerns that span the stages: pauses, handovers to operators, busy keys, the
//! gate, shutdown and alerts.
//!
//! The loop owns all state, so it needs no locks. Store calls run as separate tasks, at most one of
//! each kind, which keeps row decoding off the loop.

mod classify;
mod control;
pub(crate) mod fetch;
mod lease;
pub(crate) mod order;
pub(crate) mod publish;
mod settle;

use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::classify::decision;
use self::control::{backlog, busy, drain, gate, handover, pause};
use self::fetch::watermark::Lanes;
use self::fetch::{delayed, roots};
use self::order::Window;
use self::publish::sink;
use crate::backoff::Backoff;
use crate::error::{Error, ErrorKind, Result};
use crate::lane::Lane;
use crate::relay::policy::Hold;
use crate::relay::report::{RelayCounters, Report, emit};
use crate::relay::stall::Watchdog;
use crate::relay::{Parts, Progress};
use crate::store::{ActionRequest, Backlog, LeaseGrant, PublishResult, ResumeResult, Settled};

/// Backoff after a failed store call.
const STORE_BACKOFF: Backoff =
    Backoff { first: Duration::from_millis(50), max: Duration::from_secs(1) };

/// Maximum publish results handled per loop iteration.
const RESULTS_AT_ONCE: usize = 256;

/// The result of a spawned task.
enum Event {
    Fetched(fetch::Completed),
    Refilled(fetch::held::Refilled),
    Settled(Vec<PublishResult>, Vec<decision::PendingReport>, Result<Settled>),
    Leased(Duration, Result<LeaseGrant>),
    Swept(Result<u64>),
    Pauses(Result<(ResumeResult, Vec<ActionRequest>)>),
    /// The sink's publisher has reset its connection.
    Reset(usize),
    Counted(Duration, Result<Backlog>),
}

pub(crate) struct Engine {
    parts: Parts,
    lanes: Lanes,
    window: Window,
    /// One per target in route order, then one for the store's internal tasks.
    sinks: Vec<sink::Sink>,
    decisions: VecDeque<decision::Decided>,
    started: Vec<publish::Single>,
    started_runs: Vec<publish::run::Run>,
    tasks: JoinSet<Event>,
    fetches: fetch::Fetches,
    joins: BTreeMap<i64, delayed::Join>,
    settles: settle::Settles,
    roots: roots::Roots,
    leases: lease::Leases,
    publishing: publish::Publishing,
    pauses: pause::Pauses,
    handovers: handover::Handovers,
    busy: busy::BusyKeys,
    counts: backlog::Counts,
    gate: gate::GateState,
    /// The shutdown deadline, set by the stop signal.
    cancel_at: Option<Instant>,
    drain: Option<drain::Drain>,
    /// The same deadline, set once the drain has ended.
    stop_by: Option<Instant>,
}

/// Runs until `stop` completes and all work is settled or cancelled.
pub(crate) async fn run(mut parts: Parts, stop: impl Future<Output = ()> + Send) -> RelayCounters {
    let progress: Progress = parts.progress.clone();
    let readiness = parts.readiness.clone();
    let wake = parts.wake.clone();
    let receiving = readiness.receiving();
    let _watchdog = Watchdog::spawn(
        parts.detector(),
        &mut parts.report,
        parts.progress.clone(),
        parts.readiness.clone(),
        parts.gate.clone(),
    );
    let mut holder = gate::Holder::new(parts.gate.clone());
    let listener = Listener::spawn(&parts);
    let mut engine = Engine::new(parts);
    let mut stop = pin!(stop.fuse());
    let mut publishes = FuturesUnordered::new();
    let mut runs = FuturesUnordered::new();
    let replies = engine.publishing.in_flight.replies();
    loop {
        let now = Instant::now();
        engine.end_overdue(now);
        engine.advance_drain(now);
        engine.release_gate_if_idle(&mut holder, now);
        engine.run_stages(now);
        if cfg!(debug_assertions) {
            engine.window.assert_invariants();
        }
        if engine.has_stopped(now) {
            break;
        }
        publishes.extend(engine.started.drain(..).map(publish::Single::publish));
        runs.extend(engine.started_runs.drain(..).map(publish::run::Run::publish));
        let wait_until = engine.next_deadline(now);
        tokio::select! {
            biased;
            () = &mut stop, if !engine.is_stopping() => engine.stop(),
            event = holder.event() => engine.on_gate(&mut holder, event, Instant::now()),
            Some(ended) = engine.tasks.join_next() => engine.on_task(ended),
            () = replies.arrived() => engine.on_batch_results(),
            Some(ended) = publishes.next() => {
                let now = Instant::now();
                engine.on_published(ended, now);
                for _ in 0..RESULTS_AT_ONCE {
                    let Some(ended) = publishes.next().now_or_never().flatten() else { break };
                    engine.on_published(ended, now);
                }
            }
            Some((run, result)) = runs.next() => engine.on_run(run, result, Instant::now()),
            () = wake.woken(), if engine.stop_by.is_none() => engine.fetches.wake(),
            () = tokio::time::sleep_until(wait_until) => {}
        }
    }
    drop(listener);
    if engine.gate == gate::GateState::Closed {
        // No store calls without the gate: let the leases expire.
        engine.tasks.shutdown().await;
    } else {
        engine.leave().await;
    }
    engine.cancel_publishes();
    drop(receiving);
    progress.tally()
}

fn window_of(parts: &Parts, sinks: usize) -> Window {
    match parts.settings.hold {
        Hold::All => Window::strict(sinks),
        Hold::Key | Hold::None => Window::new(sinks).with_streams(parts.store.reads_held()),
    }
}

/// Turns store notifications into wake-ups until dropped.
struct Listener(tokio::task::JoinHandle<()>);

impl Listener {
    fn spawn(parts: &Parts) -> Self {
        let store = parts.store.clone();
        let wake = parts.wake.clone();
        Self(tokio::spawn(async move {
            let mut failures = 0;
            loop {
                match store.news().await {
                    Ok(()) => {
                        failures = 0;
                        wake.wake();
                    }
                    Err(error) => {
                        // Polling covers lost notifications, and fetches report an outage.
                        failures += 1;
                        tracing::debug!(%error, "failed to listen for notifications; polling continues");
                        tokio::time::sleep(STORE_BACKOFF.wait_with_jitter(failures)).await;
                    }
                }
            }
        }))
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Engine {
    fn new(parts: Parts) -> Self {
        let now = Instant::now();
        let sinks = parts.routes.list().len() + 1;
        Self {
            pauses: pause::Pauses::new(now),
            handovers: handover::Handovers::default(),
            busy: busy::BusyKeys::new(now),
            fetches: fetch::Fetches::new(now),
            joins: BTreeMap::new(),
            settles: settle::Settles::new(now),
            roots: roots::Roots::default(),
            leases: lease::Leases::new(now),
            publishing: publish::Publishing::default(),
            counts: backlog::Counts::new(now, &parts.settings.alerts),
            gate: Self::initial_gate_state(parts.gate.as_ref()),
            lanes: Lanes::default(),
            window: window_of(&parts, sinks),
            sinks: std::iter::repeat_with(Default::default).take(sinks).collect(),
            decisions: VecDeque::new(),
            started: Vec::new(),
            started_runs: Vec::new(),
            tasks: JoinSet::new(),
            cancel_at: None,
            drain: None,
            stop_by: None,
            parts,
        }
    }

    /// Whether messages are published in global order.
    fn is_strict(&self) -> bool {
        self.parts.settings.hold == Hold::All
    }

    fn run_stages(&mut self, now: Instant) {
        // Renew first: some settlements block a renewal, and under load they run back to back.
        if self.gate == gate::GateState::Open {
            self.begin_lease(now);
        }
        self.begin_settle(now);
        if self.gate == gate::GateState::Open {
            self.begin_pause_refresh(now);
            self.watch_shares(now);
            self.watch_busy_keys(now);
            self.begin_publishes(now);
            self.watch_roots(now);
            self.begin_fetches(now);
            self.begin_count(now);
        }
        let progress = &self.parts.progress;
        progress.targets_are_down(self.targets_down());
        progress.gauge(
            self.window.rows() as u64,
            (self.window.bytes() + self.settles.report_bytes) as u64,
            self.window.in_flight() as u64,
            self.lanes.len() as u64,
        );
    }

    fn next_deadline(&self, now: Instant) -> Instant {
        let far = now + Duration::from_secs(60);
        let is_open = self.gate == gate::GateState::Open;
        [
            self.leases.deadline().filter(|_| is_open && !self.settles.releasing),
            self.settle_deadline(now),
            self.fetch_deadline(now).filter(|_| is_open),
            self.publishing_deadline(now),
            self.pause_deadline(now).filter(|_| is_open),
            self.count_deadline().filter(|_| is_open),
            self.drain_deadline(),
            self.cancel_at,
        ]
        .into_iter()
        .flatten()
        .fold(far, Instant::min)
    }

    fn on_task(&mut self, ended: Result<Event, tokio::task::JoinError>) {
        let now = Instant::now();
        match ended {
            Ok(Event::Fetched(done)) => self.on_fetched(done, now),
            Ok(Event::Refilled(done)) => self.on_refilled(done, now),
            Ok(Event::Settled(results, reports, result)) => {
                self.on_settled(results, reports, result, now);
            }
            Ok(Event::Leased(asked_at, result)) => self.on_leased(asked_at, result, now),
            Ok(Event::Swept(result)) => self.on_swept(&result, now),
            Ok(Event::Pauses(result)) => self.on_pauses_refreshed(result, now),
            Ok(Event::Reset(sink)) => {
                self.sinks[sink].resetting = false;
                self.hand_over_all();
            }
            Ok(Event::Counted(took, result)) => self.on_counted(took, result, now),
            Err(error) => self.on_panic(&error, now),
        }
    }

    /// A store call panicked. Restarts from the store's state: unsettled messages may be published
    /// again, but none is lost.
    fn on_panic(&mut self, error: &tokio::task::JoinError, now: Instant) {
        self.store_failed(
            Error::new(ErrorKind::Unexpected, "calling the store")
                .subject(self.parts.store.address())
                .detail(format!("the call was aborted: {error}")),
        );
        self.tasks = JoinSet::new();
        self.window = window_of(&self.parts, self.sinks.len());
        self.lanes = Lanes::default();
        self.decisions = VecDeque::new();
        self.fetches = fetch::Fetches::new(now);
        self.joins = BTreeMap::new();
        self.settles = settle::Settles::new(now);
        self.leases = lease::Leases::new(now + STORE_BACKOFF.first);
        self.publishing.restart();
        self.sinks.iter_mut().for_each(sink::Sink::restart);
        self.pauses = pause::Pauses::new(now + STORE_BACKOFF.first);
        self.counts.call_ended(now);
    }

    fn has_stopped(&self, now: Instant) -> bool {
        let Some(stop_by) = self.stop_by else {
            return false;
        };
        let in_order = self.window.in_flight() == 0 && self.is_settled();
        in_order || now >= stop_by
    }

    /// Counts the publishes cancelled at shutdown as unknown outcomes.
    fn cancel_publishes(&self) {
        self.parts.progress.unknown(self.window.in_flight() as u64);
        self.parts.progress.are_in_flight(0);
    }

    fn evict_queued(&mut self, keep_unknown: bool, of: impl Fn(Lane) -> bool) {
        for lane in self.window.evict_queued(keep_unknown, of) {
            self.rewind_lane(lane);
        }
    }

    /// Rewinds a lane whose rows were evicted. In strict order all lanes rewind, because running
    /// fetches may return rows that belong after the evicted ones.
    fn rewind_lane(&mut self, lane: Lane) {
        if self.is_strict() {
            self.lanes.rewind_all(self.fetches.started);
        } else {
            self.lanes.rewind(lane, self.fetches.started);
        }
    }

    fn report(&self, report: &Report) {
        emit(&self.parts.report, report);
    }

    fn store_failed(&self, error: Error) {
        // Failures during shutdown do not affect readiness.
        if !self.is_stopping() {
            self.parts.readiness.set(false);
        }
        self.parts.progress.store_failures(1);
        self.report(&Report::StoreFailed(error));
    }

    /// Marks the relay ready unless another kind of store call is failing.
    fn store_succeeded(&mut self) {
        if [self.fetches.failures, self.settles.failures, self.pauses.failures] == [0; 3] {
            self.leases.can_serve();
            if self.leases.failures == 0 {
                self.parts.readiness.set(true);
            }
        }
    }
}
