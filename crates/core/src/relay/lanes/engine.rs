//! The event loop. It owns all state, so nothing needs a lock. Store calls run as separate tasks,
//! at most one of each kind, which keeps row decoding off the loop.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::classify::Classifier;
use super::config::STORE_BACKOFF;
use super::control::backlog::{Counted, Counter};
use super::control::gate::{GateKeeper, GateState};
use super::control::handover::Handovers;
use super::control::listener;
use super::control::pause::{Pauses, Refreshed};
use super::control::shutdown::{Phase, Shutdown};
use super::control::sweep::Sweeper;
use super::fan_out::{FanOut, FannedOut};
use super::fetch::{Fetcher, Found, Read};
use super::lease::{Leased, Leases};
use super::publish::Publishing;
use super::settle::{Settlement, Settler};
use super::sink::Sink;
use super::tables::Tables;
use crate::error::{Error, ErrorKind, Result};
use crate::relay::Parts;
use crate::relay::periodic::CHORE_TIMEOUT;
use crate::relay::report::{RelayCounters, Report};
use crate::relay::stall::Watchdog;

/// A finished store call.
enum Event {
    Leased(Leased),
    Read(Read),
    FannedOut(FannedOut),
    Settled(Settlement),
    Refreshed(Result<Refreshed>),
    Counted(Counted),
    Swept(Result<u64>),
}

/// What outlasts a restart of the [`Engine`], besides the sinks.
struct Lasting {
    counter: Counter,
    gate: GateKeeper,
    shutdown: Shutdown,
}

struct Engine {
    parts: Arc<Parts>,
    calls: JoinSet<Event>,
    tables: Tables,
    leases: Leases,
    fetcher: Fetcher,
    fan_out: FanOut,
    publishing: Publishing,
    classifier: Classifier,
    settler: Settler,
    pauses: Pauses,
    handovers: Handovers,
    sweeper: Sweeper,
    lasting: Lasting,
}

/// Runs until `stop` completes and all work is settled or cancelled.
///
/// The boxes let this crate compile the loop once. Otherwise each caller would compile its own copy.
pub(crate) fn run(parts: Parts, stop: BoxFuture<'_, ()>) -> BoxFuture<'_, RelayCounters> {
    Box::pin(run_loop(parts, stop))
}

async fn run_loop(mut parts: Parts, stop: BoxFuture<'_, ()>) -> RelayCounters {
    let readiness = parts.readiness.clone();
    let _receiving = readiness.receiving();
    let _watchdog = Watchdog::spawn(
        parts.detector(),
        &mut parts.report,
        parts.progress.clone(),
        parts.readiness.clone(),
        parts.gate.clone(),
    );
    let parts = Arc::new(parts);
    let listener = listener::spawn(&parts);
    let lasting = Lasting {
        counter: Counter::new(&parts),
        gate: GateKeeper::new(&parts),
        shutdown: Shutdown::new(&parts),
    };
    let mut engine = Engine::new(&parts, Sink::all(&parts), lasting, Instant::now());
    let mut stop = pin!(stop.fuse());
    while let Some(deadline) = engine.advance(Instant::now()) {
        tokio::select! {
            biased;
            () = &mut stop => {
                engine.lasting.shutdown.begin(&mut engine.tables.window);
                engine.fetcher.want_waiting(Instant::now());
            }
            changed = engine.lasting.gate.changed() => engine.on_gate(changed),
            Some(ended) = engine.calls.join_next() => match ended {
                Ok(event) => engine.on_event(event, Instant::now()),
                Err(error) => engine = engine.restart(&error),
            },
            () = engine.publishing.progressed() => {}
            () = parts.wake.woken(), if engine.phase() != Phase::Stopping => engine.fetcher.wake(),
            () = sleep_until(deadline) => {}
        }
    }
    drop(listener);
    // No store calls without the gate: let the leases expire.
    if engine.lasting.gate.state() != GateState::Closed {
        engine.leave().await;
    }
    // The remaining publishes are cancelled.
    parts.progress.unknown(engine.tables.window.in_flight() as u64);
    parts.progress.are_in_flight(0);
    parts.progress.tally()
}

impl Engine {
    fn new(parts: &Arc<Parts>, sinks: Vec<Sink>, lasting: Lasting, start: Instant) -> Self {
        Self {
            parts: Arc::clone(parts),
            calls: JoinSet::new(),
            tables: Tables::new(parts, sinks),
            leases: Leases::new(parts, start),
            fetcher: Fetcher::new(parts, start),
            fan_out: FanOut::new(parts, start),
            publishing: Publishing::new(parts, start),
            classifier: Classifier::new(parts),
            settler: Settler::new(parts, start),
            pauses: Pauses::new(parts, start),
            handovers: Handovers::default(),
            sweeper: Sweeper::new(parts, start),
            lasting,
        }
    }

    /// A store call panicked. Starts again from the store's state, as after a crash.
    fn restart(mut self, error: &JoinError) -> Self {
        self.store_failed(
            Error::new(ErrorKind::Unexpected, "calling the store")
                .subject(self.parts.store.address())
                .detail(format!("the call was aborted: {error}")),
        );
        let now = Instant::now();
        self.lasting.counter.call_ended();
        Self::new(&self.parts, self.tables.sinks, self.lasting, now + STORE_BACKOFF.first)
    }

    fn phase(&self) -> Phase {
        self.lasting.shutdown.phase()
    }

    /// Runs every stage once. Returns when to do so again at the latest, or `None` once stopped.
    fn advance(&mut self, now: Instant) -> Option<Instant> {
        self.classify(now);
        self.wind_down(now);
        let is_open = self.lasting.gate.state() == GateState::Open;
        let is_stopping = self.phase() == Phase::Stopping;
        let is_working = is_open && !is_stopping;
        // Renew first: some settlements block a renewal, and under load they run back to back.
        let lease = (is_open && !self.settler.is_lowering_floors()).then(|| self.lease(now));
        let publish = is_working.then(|| self.publish(now));
        self.fetcher.catch_up(&mut self.tables);
        let control = is_working.then(|| self.control(now));
        let fan_out = self.fan_out(now);
        let is_fanned_out = self.fan_out.is_done();
        let may_fetch =
            is_working && is_fanned_out && self.pauses.is_loaded() && self.leases.may_fetch();
        let fetch = may_fetch.then(|| self.fetch(now));
        if is_fanned_out {
            let is_reading = may_fetch && self.fetcher.is_reading();
            self.settler.add(self.tables.window.take_decided(is_reading), now);
        }
        if is_stopping {
            self.settler.abandon_holds(&mut self.tables.window);
        }
        let settle = self.settle(now);
        self.observe();
        let stop = self.lasting.shutdown.deadline();
        if is_stopping && (self.is_settled() || stop <= Some(now)) {
            return None;
        }
        let stages = [lease, publish, control, fetch].map(Option::flatten);
        let deadlines =
            stages.into_iter().chain([fan_out, settle, stop, self.publishing.deadline()]);
        Some(deadlines.flatten().fold(now + Duration::from_secs(60), Instant::min))
    }

    fn classify(&mut self, now: Instant) {
        let (phase, tables) = (self.phase(), &mut self.tables);
        while let Some(finished) = self.publishing.next_finished(tables, now) {
            self.classifier.classify(&finished, tables, phase, now);
            // A pause that began during the publish skipped these rows.
            self.pauses.park(finished.unconfirmed(), &mut tables.window);
        }
    }

    /// Ends a drain that cannot go on, and yields the gate once the work is done.
    fn wind_down(&mut self, now: Instant) {
        if self.phase() == Phase::Draining {
            let is_over = self.fetcher.is_failing()
                || self.settler.is_failing()
                || self.leases.is_failing()
                || self.tables.sinks.iter().any(|sink| sink.breaker().is_open())
                || (self.leases.is_standing_by() && self.tables.window.rows() == 0);
            if is_over || self.lasting.shutdown.is_drain_spent(now) {
                self.lasting.shutdown.end_drain(&mut self.tables.window);
            }
        }
        if self.lasting.gate.state() == GateState::Closing {
            self.tables.window.evict_unsent(|_| true);
            if self.calls.is_empty() && !self.publishing.is_resetting() && self.is_settled() {
                self.lasting.gate.release();
            }
        }
    }

    fn lease(&mut self, now: Instant) -> Option<Instant> {
        let phase = self.phase();
        let call = self.leases.begin(&mut self.tables, phase, now);
        self.spawn(call, Event::Leased);
        self.leases.deadline()
    }

    fn publish(&mut self, now: Instant) -> Option<Instant> {
        let tables = &mut self.tables;
        // Until its reset has ended, a client may still send a message that timed out.
        if !self.publishing.is_resetting() {
            self.handovers.park(tables, |seq| self.fetcher.forget(seq));
        }
        for sink in &mut tables.sinks {
            sink.keep_to_share(&mut tables.window, self.fetcher.is_skipping_rows(), now);
        }
        if let Some(term) = self.leases.term() {
            self.publishing.begin(tables, term, now);
        }
        tables.sinks.iter().filter_map(|sink| sink.deadline(now)).min()
    }

    fn fan_out(&mut self, now: Instant) -> Option<Instant> {
        let call = self.fan_out.begin(&mut self.tables.window, now);
        self.spawn(call, Event::FannedOut);
        self.fan_out.deadline()
    }

    fn settle(&mut self, now: Instant) -> Option<Instant> {
        let linger = (self.phase() != Phase::Stopping).then(|| self.fetcher.linger());
        let call = self.settler.begin(&self.tables.window, linger, self.leases.is_renewing(), now);
        self.spawn(call, Event::Settled);
        self.settler.deadline(linger, now)
    }

    fn control(&mut self, now: Instant) -> Option<Instant> {
        let is_idle = self.fetcher.is_idle(&self.tables.window, now);
        let room = self.tables.room(&self.parts, now);
        let refresh = self.pauses.begin(room, is_idle, now);
        self.spawn(refresh, Event::Refreshed);
        let sweep = self.sweeper.begin(&self.tables.lanes, now);
        self.spawn(sweep, Event::Swept);
        let count = self.lasting.counter.begin(&self.tables.lanes, now);
        self.spawn(count, Event::Counted);
        self.pauses
            .deadline(is_idle)
            .into_iter()
            .chain(self.lasting.counter.deadline(&self.tables.lanes))
            .min()
    }

    fn fetch(&mut self, now: Instant) -> Option<Instant> {
        let (phase, has_pauses) = (self.phase(), !self.pauses.is_empty());
        for call in self.fetcher.begin(&mut self.tables, phase, has_pauses, now) {
            self.calls.spawn(call.map(Event::Read));
        }
        self.fetcher.deadline(&self.tables, now)
    }

    fn spawn<T: 'static>(
        &mut self,
        call: Option<impl Future<Output = T> + Send + 'static>,
        event: fn(T) -> Event,
    ) {
        if let Some(call) = call {
            self.calls.spawn(call.map(event));
        }
    }

    fn observe(&self) {
        let (window, progress) = (&self.tables.window, &self.parts.progress);
        if cfg!(debug_assertions) {
            window.assert_invariants();
            self.tables.lanes.assert_invariants();
        }
        let down = self.tables.sinks.iter().filter(|sink| sink.breaker().is_open());
        progress.targets_are_down(down.count() as u64);
        let [rows, bytes, in_flight, lanes] =
            [window.rows(), window.bytes(), window.in_flight(), self.tables.lanes.len()]
                .map(|n| n as u64);
        progress.gauge(rows, bytes, in_flight, lanes);
    }

    fn is_settled(&self) -> bool {
        self.tables.window.in_flight() == 0
            && !self.tables.window.has_decided()
            && self.tables.window.offered.is_empty()
            && self.fan_out.is_done()
            && self.settler.is_idle()
    }

    fn on_gate(&mut self, changed: Result<()>) {
        self.fetcher.want();
        if let Err(error) = changed {
            self.parts.emit(&Report::GateFailed(error));
            self.lasting.shutdown.end_drain(&mut self.tables.window);
        }
    }

    fn on_event(&mut self, event: Event, now: Instant) {
        let worked = match event {
            Event::Read(read) => self.on_read(read, now),
            Event::FannedOut(call) => {
                self.fan_out.ended(call, now).map(|()| self.store_succeeded())
            }
            Event::Settled(settlement) => self.on_settled(settlement, now),
            Event::Refreshed(result) => self.on_refreshed(result, now),
            Event::Leased(leased) => return self.on_leased(leased, now),
            Event::Counted(counted) => return self.lasting.counter.counted(counted, now),
            Event::Swept(result) => return self.sweeper.swept(&result, now),
        };
        if let Err(error) = worked {
            self.leases.work_failed(&error, now);
            self.store_failed(error);
        }
    }

    fn on_leased(&mut self, leased: Leased, now: Instant) {
        let phase = self.phase();
        match self.leases.leased(leased, &mut self.tables, phase, now) {
            Ok(gained) => {
                self.store_succeeded();
                if gained > 0 {
                    self.fetcher.want();
                }
            }
            Err(error) => self.store_failed(error),
        }
    }

    fn on_read(&mut self, read: Read, now: Instant) -> Result<()> {
        let found = self.fetcher.ended(read, &mut self.tables, &self.pauses, now)?;
        self.pauses.polled(found == Found::Idle, now);
        if found == Found::Drained {
            self.lasting.shutdown.end_drain(&mut self.tables.window);
        }
        self.store_succeeded();
        Ok(())
    }

    fn on_settled(&mut self, settlement: Settlement, now: Instant) -> Result<()> {
        let is_leaving =
            self.phase() == Phase::Stopping || self.lasting.gate.state() != GateState::Open;
        if let Some(written) = self.settler.ended(settlement, &mut self.tables, is_leaving, now)? {
            self.fetcher.settled(written.rows, &written.released);
            written.due_at.inspect(|at| self.fetcher.want_waiting(*at));
            self.store_succeeded();
        }
        Ok(())
    }

    fn on_refreshed(&mut self, result: Result<Refreshed>, now: Instant) -> Result<()> {
        let Refreshed { resumed, requests, .. } =
            self.pauses.refreshed(result, &mut self.tables.window, now)?;
        let has_notices = self.handovers.update(requests, &mut self.tables, now);
        if has_notices || resumed > 0 {
            self.fetcher.want_waiting(now);
        }
        self.store_succeeded();
        Ok(())
    }

    fn store_failed(&self, error: Error) {
        // Failures during shutdown do not affect readiness.
        if self.phase() == Phase::Running {
            self.parts.readiness.set(false);
        }
        self.parts.progress.store_failures(1);
        self.parts.emit(&Report::StoreFailed(error));
    }

    /// Marks the relay ready unless another kind of store call is failing.
    fn store_succeeded(&mut self) {
        if !(self.fetcher.is_failing()
            || self.fan_out.is_failing()
            || self.settler.is_failing()
            || self.pauses.is_failing())
        {
            self.leases.work_succeeded();
            if !self.leases.is_failing() {
                self.parts.readiness.set(true);
            }
        }
    }

    /// Completes a graceful stop by releasing the lanes.
    async fn leave(&mut self) {
        let deadline = Instant::now() + CHORE_TIMEOUT;
        // A running call may be acquiring lanes, which would otherwise stay leased after the stop.
        let renewed = async {
            while self.leases.is_renewing()
                && let Some(ended) = self.calls.join_next().await
            {
                if let Ok(Event::Leased(leased)) = ended {
                    self.on_leased(leased, Instant::now());
                }
            }
        };
        timeout(CHORE_TIMEOUT / 2, renewed).await.ok();
        self.calls.shutdown().await;
        let request = self.leases.last_request(&self.tables, Instant::now());
        if !matches!(timeout_at(deadline, self.parts.store.lease(&request)).await, Ok(Ok(_))) {
            tracing::warn!("failed to release the lanes; their leases will expire");
        }
    }
}
