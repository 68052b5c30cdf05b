//! The event loop: claims deliveries, runs their handlers and stores the results.

mod attempt;
mod buffer;
mod call;
mod coalesce;
mod decide;
mod demand;
mod grants;
mod heartbeat;
mod hung;
mod members;
mod order;
mod poll;
mod results;
mod slots;
mod slow;
mod supply;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};

use self::attempt::AttemptResult;
use self::buffer::{Buffer, STARTS_WITHIN};
use self::coalesce::{Coalescer, Head, Outdated};
use self::decide::{Decision, PASS_AFTER};
use self::demand::Demand;
use self::grants::{Grants, Survey};
use self::heartbeat::Heartbeat;
use self::hung::HungCalls;
use self::poll::{POLL_MAX, Polled, Poller};
use self::results::{Exchanged, Results};
use self::slots::{Run, Slots};
use self::slow::SlowHandlers;
use crate::error::Result;
use crate::relay::local_worker::{Arrival, Offer};
use crate::store::delivery::{
    Assigned, DeliveryRow, Exchange, FanOut, Followers, Subscribers, Transition,
};
use crate::store::{AgeFrom, PauseScope};
use crate::worker::setup::Setup;
use crate::worker::suspects;

/// How long a stopping worker tries to store its last results. Its claims then expire.
const EXIT_WITHIN: Duration = Duration::from_secs(5);

/// How soon an idle worker checks again whether its turn for a store call has come.
const TURN_RETRY: Duration = Duration::from_millis(25);

/// A finished store call.
enum Event {
    Exchanged(Box<Exchanged>),
    Polled(Result<Polled>),
    Followed(Result<Vec<Followers>>),
    Surveyed(Result<Survey>),
    /// With the index of the subscriber whose deliveries have got their groups.
    Grouped(usize, Result<Assigned>),
    Beat(Result<Vec<DeliveryRow>>),
}

struct Engine {
    setup: Arc<Setup>,
    calls: FuturesUnordered<BoxFuture<'static, Event>>,
    handlers: FuturesUnordered<BoxFuture<'static, (u64, AttemptResult)>>,
    heartbeat: Heartbeat,
    poller: Poller,
    demand: Demand,
    grants: Grants,
    buffer: Buffer,
    coalescer: Coalescer,
    slots: Slots,
    slow: SlowHandlers,
    hung: HungCalls,
    results: Results,
    /// The relay's new messages, until the next exchange takes or declines them.
    offer: Option<Offer>,
    /// The pauses, as of the latest claim or poll.
    pauses: Vec<PauseScope>,
    /// The registered subscribers, as of the latest claim that needed them.
    registry: Subscribers,
    next_expiry: Instant,
    /// Set by a stop: when the running handlers are cancelled.
    cancel_at: Option<Instant>,
}

pub(super) async fn run(
    setup: &Arc<Setup>,
    mut arrivals: mpsc::Receiver<Arrival>,
    stop: impl Future<Output = ()>,
) {
    let _ready = setup.readiness.receiving();
    let (mut engine, mut stop) = (Engine::new(setup, Instant::now()), pin!(stop.fuse()));
    let mut news = setup.deliveries.news();

    while let Some(deadline) = engine.advance(Instant::now()) {
        tokio::select! {
            biased;
            () = &mut stop => engine.cancel_at = Some(Instant::now() + setup.stop_timeout),
            Some(event) = engine.calls.next() => {
                engine.on_event(event, Instant::now()).unwrap_or_else(|error| setup.store_failed(error));
            }
            Some(arrival) = arrivals.recv() => engine.on_arrival(arrival),
            Some((id, result)) = engine.handlers.next() => engine.on_handled(id, result, Instant::now()),
            () = &mut news => {
                news = setup.deliveries.news();
                engine.poller.wake();
            }
            () = sleep_until(deadline) => {}
        }
        if cfg!(debug_assertions) {
            engine.assert_invariants();
        }
        // Handlers and stores that never wait must not starve the relay, which shares this task.
        tokio::task::coop::consume_budget().await;
    }

    engine.calls.clear();
    engine.results.retry_blocked().await;

    let report = engine.heartbeat.report(&engine.slots, &engine.grants, Instant::now());
    drop((engine, arrivals));
    // Ends the lease at once. If this fails, the lease expires.
    let _ = timeout(
        Duration::from_secs(1),
        setup.deliveries.heartbeat(setup.id.as_str(), Duration::ZERO, &report),
    )
    .await;
}

impl Engine {
    fn new(setup: &Arc<Setup>, now: Instant) -> Self {
        Self {
            setup: Arc::clone(setup),
            calls: FuturesUnordered::new(),
            handlers: FuturesUnordered::new(),
            heartbeat: Heartbeat::new(setup, now),
            poller: Poller::new(setup, now),
            demand: Demand::new(setup),
            grants: Grants::new(setup),
            buffer: Buffer::new(setup.subscribers.len()),
            coalescer: Coalescer::default(),
            slots: Slots::new(setup),
            slow: SlowHandlers::new(setup),
            hung: HungCalls::default(),
            results: Results::new(setup, now),
            offer: None,
            pauses: Vec::new(),
            registry: Subscribers::default(),
            next_expiry: now,
            cancel_at: None,
        }
    }

    fn assert_invariants(&self) {
        self.slots.assert_invariants();
        self.results.assert_invariants();
        assert_eq!(self.handlers.len(), self.slots.len(), "each handler has a slot");

        for job in self.slots.runs().flat_map(|run| &run.jobs) {
            assert!(self.results.knows(&job.row), "{:?} runs without a claim", job.row);
        }
    }

    /// Starts whatever is due. Returns when to do so again at the latest, or `None` once stopped.
    fn advance(&mut self, now: Instant) -> Option<Instant> {
        let is_stopping = self.cancel_at.is_some();
        if is_stopping || now >= self.next_expiry {
            self.next_expiry = now + STARTS_WITHIN / 2;
            self.release_unstarted(|_| is_stopping, now);
            self.slots.count_hung(now);
            self.hung.count_attempts(&self.setup, &self.slots, &mut self.results, now);
            self.slow.report(&self.setup, &self.slots, now);
        }
        if is_stopping && self.wind_down(now) {
            return None;
        }
        let has_work = |one| {
            self.demand.may_claim(one, now)
                || self.buffer.has_job(one)
                || self.coalescer.len(one) > 0
        };
        let turn_at = self.slots.seek_write_turn(has_work, now);
        let closed_until = self.start_handlers(now);
        if self.results.is_failing() {
            self.offer = None;
        }
        if self.results.may_begin(now) {
            self.exchange(
                !is_stopping && closed_until.is_none() && self.heartbeat.has_lease(now),
                now,
            );
        }
        self.begin_reads(now);
        if !self.expects_jobs() {
            self.slots.end_reserved_turn();
        }
        let periodic = self.beat_and_poll(now);
        let is_ready = self.heartbeat.is_working() && !self.results.is_failing();
        self.setup.readiness.set(is_ready && self.setup.relay_readiness.is_ready());
        self.setup.progress.set_worker(self.slots.len() as u64, self.demand.outages() as u64);
        let expiry = (!self.results.is_done()).then_some(self.next_expiry);
        let grant_at = self.demand.grant_due_at(now);
        let deadlines =
            [closed_until, turn_at, expiry, self.results.deadline(), grant_at, periodic];
        Some(deadlines.into_iter().flatten().fold(now + POLL_MAX, Instant::min))
    }

    /// Starts the store calls that prepare an exchange.
    fn begin_reads(&mut self, now: Instant) {
        if let Some(read) = self.coalescer.begin_read(&self.setup) {
            self.calls.push(read.map(Event::Followed).boxed());
        }
        if let Some(survey) = self.grants.begin_survey(&mut self.demand, now) {
            self.calls.push(survey.map(Event::Surveyed).boxed());
        }
        while let Some(step) = self.grants.begin_grouping() {
            self.calls.push(step.map(|(index, result)| Event::Grouped(index, result)).boxed());
        }
    }

    /// Whether a store call that is running may give a handler its next job.
    fn expects_jobs(&self) -> bool {
        let is_coalescing = |one| self.coalescer.len(one) > 0;
        self.results.is_exchanging()
            || self.grants.is_surveying()
            || (0..self.setup.subscribers.len()).any(is_coalescing)
    }

    /// Starts an exchange if there is something to claim, or if results have waited long enough.
    fn exchange(&mut self, may_claim: bool, now: Instant) {
        let (offered, done) = self.offer.take().map(|offer| (offer.fan_out, offer.done)).unzip();
        let superseding = self.supersede(now);
        let is_due = superseding.is_some() || self.results.is_due(now);
        let plan = match superseding {
            _ if !may_claim => Exchange::default(),
            Some(plan) => plan,
            None => self.plan_claims(offered, now),
        };
        if !plan.claims() && !is_due && !self.grants.needs_exchange() {
            return;
        }

        self.grants.begin_exchange();
        self.buffer.begin_exchange();
        let done = done.filter(|_| plan.fan_out.is_some());
        let call = self.results.begin(plan, now).map(|call| {
            if let (Some(done), Ok((claims, _))) = (done, &call.result)
                && claims.has_fanned_out
            {
                // A relay that has stopped waiting repeats the fan-out, which is safe.
                let _ = done.send(());
            }
            Event::Exchanged(call.into())
        });
        self.calls.push(call.boxed());
    }

    fn plan_claims(&mut self, offered: Option<FanOut>, now: Instant) -> Exchange {
        let Self { demand, grants, slots, buffer, coalescer, results, .. } = self;

        let had_survey = grants.has_survey();
        let (plan, room) = demand.plan(slots, buffer, coalescer, results, offered, now);
        let plan = Exchange { grant: grants.plan(room, demand, slots, buffer, now), ..plan };

        // A subscriber that its limit has refused leaves its free handlers to the others.
        if had_survey && !plan.claims() {
            return self.plan_claims(None, now);
        }

        if plan.grant.is_empty() {
            Exchange { grant: grants.scout(demand, now), ..plan }
        } else {
            plan
        }
    }

    /// Queues the results of the coalescer's round, if one is ready. Returns the claims that go with them.
    fn supersede(&mut self, now: Instant) -> Option<Exchange> {
        let (lines, mut plan) = self.coalescer.begin_exchange()?;
        plan.grant =
            self.grants.transfer(lines.iter().map(|line| (line.head.subscriber, &line.head.row)));

        for Outdated { head: Head { subscriber, row, .. }, behind, newest, .. } in lines {
            let next = self.finish(subscriber, &row, Transition::Supersede.into(), now);
            self.admit(subscriber, next, now);

            let line = row.line;
            let unclaimed = |seq| DeliveryRow { seq, line, ..DeliveryRow::default() };
            for (seq, size) in behind {
                let superseded = DeliveryRow { body_bytes: size as u64, ..unclaimed(seq) };
                self.results.add(&superseded, Transition::Supersede, now);
            }

            if decide::leaves_inheritance(&self.setup.subscribers[subscriber], &row) {
                self.results.add(&unclaimed(newest), Transition::Inherit(row.into()), now);
            }
        }
        Some(plan)
    }

    /// Starts the heartbeat and the poll if they are due. Returns when to check again.
    fn beat_and_poll(&mut self, now: Instant) -> Option<Instant> {
        loop {
            let next_poll = self.poller.next.filter(|_| self.cancel_at.is_none());
            let next = self.heartbeat.next.into_iter().chain(next_poll).min()?;
            if now < next {
                return Some(next);
            }
            // A worker with claims must keep its lease, whatever its other calls wait for.
            let turn = Arc::clone(&self.setup.idle_turn).try_lock_owned().ok();
            if turn.is_none() && self.results.is_done() {
                return Some(now + TURN_RETRY);
            }
            let call = match self.heartbeat.next == Some(next) {
                true => {
                    self.heartbeat.begin(&self.slots, &self.grants, now).map(Event::Beat).boxed()
                }
                false => self.poller.begin(now).map(Event::Polled).boxed(),
            };
            self.calls.push(call.inspect(move |_| drop(turn)).boxed());
        }
    }

    /// Returns whether the stop is complete.
    fn wind_down(&mut self, now: Instant) -> bool {
        if self.slots.len() == 0 || self.cancel_at <= Some(now) {
            self.cancel_at = self.cancel_at.min(Some(now));
            self.handlers.clear();
            self.slots
                .ids()
                .into_iter()
                .for_each(|id| self.on_handled(id, AttemptResult::Cancelled, now));
        }
        self.results.is_done() || self.cancel_at.is_some_and(|at| now >= at + EXIT_WITHIN)
    }

    /// Returns until when a suspect keeps further handlers from starting.
    fn start_handlers(&mut self, now: Instant) -> Option<Instant> {
        loop {
            let closed_until = self.slots.closed_until(!self.buffer.suspects.is_empty(), now);
            if closed_until.is_some() {
                return closed_until;
            }
            let is_separated =
                |run: &Run| run.jobs.iter().any(|job| suspects::is_separated(&job.row));
            let suspect = self.buffer.suspects.iter().position(|(of, _)| self.slots.has_room(*of));
            let (subscriber, jobs) = match suspect.and_then(|at| self.buffer.suspects.remove(at)) {
                Some((subscriber, job))
                    if suspects::is_separated(&job.row) && self.slots.runs().any(is_separated) =>
                {
                    self.finish(
                        subscriber,
                        &job.row,
                        Transition::Return { wait: PASS_AFTER }.into(),
                        now,
                    );
                    continue;
                }
                Some((subscriber, job)) => (subscriber, vec![job]),
                None => {
                    let next = self.slots.next(|subscriber| self.buffer.len(subscriber) > 0)?;
                    (next, self.buffer.take(next, self.slots.batch_max(next)))
                }
            };
            if let Some(row) = self.slots.join() {
                self.results.add(
                    row,
                    Transition::Suspect(suspects::while_running(row, false)),
                    now,
                );
            }
            self.handlers.push(self.slots.start(Run::new(subscriber, jobs, now)).boxed());
        }
    }

    fn release_unstarted(&mut self, returns_all: impl Fn(usize) -> bool, now: Instant) {
        for (row, transition) in
            self.buffer.expire(now, |one| returns_all(one) || self.demand.is_throttled(one, now))
        {
            self.release(&row, transition, now);
        }
    }

    /// Ends the claim of a delivery that has not started.
    fn release(&mut self, row: &DeliveryRow, transition: Transition, now: Instant) {
        self.results.add(row, transition, now);
        self.grants.returned(row, &mut self.demand);
    }

    /// The jobs of a failed shared transaction never expire, so they would otherwise run throughout a pause.
    fn release_paused(&mut self, now: Instant) {
        if self.buffer.mark_paused(&self.pauses, now) {
            self.release_unstarted(|_| false, now);
        }
    }

    /// Records the result of a line's first delivery. Returns the next delivery, if it is claimed and may follow.
    fn finish(
        &mut self,
        subscriber: usize,
        row: &DeliveryRow,
        decision: Decision,
        now: Instant,
    ) -> Option<DeliveryRow> {
        let has_ended = self.results.add(row, decision, now);
        self.grants.released(subscriber, &mut self.demand);

        if !has_ended {
            for behind in self.buffer.break_line(row) {
                self.results.add(&behind, Transition::RETURN, now);
            }
        }
        let next = self.buffer.advance(row);
        if next.is_none() && row.line.is_some() {
            self.demand.expect_successor(subscriber, row);
            if has_ended {
                self.results.continue_line(subscriber, row, now);
            }
        }
        next
    }

    /// Queues the first delivery of a line for its handler, or ends the claim if no handler is needed.
    fn admit(&mut self, subscriber: usize, mut first: Option<DeliveryRow>, now: Instant) {
        while let Some(row) = first {
            let own = &self.setup.subscribers[subscriber];
            let decided =
                decide::before_handler(&self.setup, own, &row, &self.pauses, &self.registry);

            let coalesces = own.coalesces(&row);
            let window = (coalesces && !self.coalescer.has_chosen(&row))
                .then(|| decide::rest_of_window(&self.setup, own, &row));

            let decision = match (decided, window.flatten()) {
                (Err(decision), _) => *decision,
                (Ok(_), Some(wait)) => Transition::Gather { wait }.into(),
                (Ok(_), None) if self.grants.lacks_grant(subscriber, &row) => {
                    self.finish(subscriber, &row, Transition::Unstart.into(), now);
                    return;
                }
                (Ok(message), None) => {
                    if coalesces && self.coalescer.may_be_outdated(&row) {
                        self.coalescer.add(subscriber, row, message);
                    } else {
                        self.buffer.push(subscriber, row, message);
                    }
                    return self.demand.needs_handler(subscriber, now);
                }
            };

            first = self.finish(subscriber, &row, decision, now);
            self.demand.skipped(subscriber);
            self.grants.skipped(subscriber, &row, &mut self.demand);
        }
    }

    fn on_arrival(&mut self, arrival: Arrival) {
        match arrival {
            Arrival::FannedOut(names) => {
                for name in &names {
                    self.demand.expect(name);
                    self.grants.expect(name);
                }
            }
            Arrival::Offered(offer) => self.offer = Some(offer),
        }
    }

    fn on_handled(&mut self, id: u64, result: AttemptResult, now: Instant) {
        let Some(run) = self.slots.end(id, now) else { return };
        let is_aborted = run.jobs.iter().any(|job| job.row.is_aborted);
        let result = &if is_aborted { result.after_abort(run.jobs.len() > 1) } else { result };

        self.demand.handler_ended(&run, result, now);
        self.grants.handler_ended(&run, now);
        if matches!(
            result,
            AttemptResult::Throttled(..) | AttemptResult::Unavailable(_) | AttemptResult::Stuck(_)
        ) {
            self.release_unstarted(|subscriber| subscriber == run.subscriber, now);
        } else if run.jobs.len() > 1 && result.blames_a_message() {
            self.buffer.split(run.subscriber, run.jobs);
            return self.release_paused(now);
        }
        self.heartbeat.count(&run, result, now);
        for (index, job) in run.jobs.iter().enumerate() {
            let mut decision =
                self.hung.after_call(&self.setup, &run, &job.row, result, &mut self.results, now);
            if matches!(result, AttemptResult::Applied) {
                decision.result = run.take_result(index);

                let lag = self.setup.clock.now().duration_since(job.row.sent_at);
                self.setup.timings.arrived(lag.try_into().unwrap_or_default(), AgeFrom::Creation);
                self.setup.timings.published(now - run.started_at);
                self.setup.progress.confirmed(1);
            }

            let next = self.finish(run.subscriber, &job.row, decision, now);
            self.admit(run.subscriber, next, now);
        }
    }

    fn on_event(&mut self, event: Event, now: Instant) -> Result<()> {
        match event {
            Event::Exchanged(call) => {
                let result = self.on_exchanged(*call, now);
                self.coalescer.end_exchange();
                self.grants.end_exchange();
                result?;
            }
            Event::Followed(result) => {
                // If the read has failed, running the first delivery is still correct.
                let found =
                    result.map_err(|error| self.setup.store_failed(error)).unwrap_or_default();
                for Head { subscriber, row, message, .. } in self.coalescer.end_read(found) {
                    self.buffer.push(subscriber, row, message);
                }
                // A handler may have paused its subscriber during the read.
                self.release_unstarted(|_| false, now);
            }
            Event::Surveyed(result) => self.grants.surveyed(result, &mut self.demand, now)?,
            Event::Grouped(subscriber, result) => {
                self.grants.grouped(subscriber, result, &mut self.demand, now)?;
            }
            Event::Polled(result) => {
                let polled = result.inspect_err(|_| self.poller.failed(now))?;
                let (is_news, due_in) = self.demand.polled(&polled, &self.slots, now);
                for head in polled.queues.heads().filter(|head| head.due_in.is_zero()) {
                    self.grants.expect(head.queue.subscriber);
                }
                if !self.demand.has_due() {
                    self.results.forget_failed_claims();
                }
                self.poller.ended(&polled, is_news && self.results.may_begin(now), due_in, now);

                self.pauses = polled.queues.pauses;
                self.release_paused(now);
            }
            Event::Beat(result) => {
                for row in self.heartbeat.ended(result, now)? {
                    self.on_claim_found(&row, now);
                }
            }
        }
        Ok(())
    }

    /// A heartbeat has listed a claim of this worker, or of a dead one.
    fn on_claim_found(&mut self, row: &DeliveryRow, now: Instant) {
        if self.results.knows(row) {
            if row.is_aborted && !self.slots.abort(row) && self.buffer.mark_aborted(row, now) {
                self.release_unstarted(|_| false, now);
            }
            return self.hung.give_up(&self.setup, &self.slots, row, &mut self.results, now);
        }

        let decision = if row.has_timed_out {
            hung::after_takeover(&self.setup, row, &mut self.results, now)
        } else {
            // A claim of this worker that it does not know of had its reply lost, and never started.
            let result = if row.worker.is_some() {
                AttemptResult::Cancelled
            } else {
                AttemptResult::Crashed
            };
            decide::after_handler(&self.setup, row, &result)
        };
        self.results.add(row, decision, now);
    }

    fn on_exchanged(&mut self, mut call: Exchanged, now: Instant) -> Result<()> {
        if let Some(due_in) = self.results.ended(&mut call, now) {
            self.poller.hasten(now + due_in);
        }
        let claims = call.result.as_ref().ok().map(|(claims, _)| claims);
        self.grants.exchanged(call.request.claim, claims, &mut self.demand, now);

        let (claims, registry) = call.result?;
        self.demand.claimed(&call.request, &claims.rows);
        if let Some(registry) = registry {
            self.registry = registry;
        }
        if !claims.rows.is_empty() {
            self.pauses = claims.pauses;
        }
        for mut row in claims.rows {
            let subscriber = self.setup.index_of(&row.subscriber);
            let may_start = |one: &usize| {
                !self.buffer.would_overtake(&row)
                    && !self.demand.is_throttled(*one, now)
                    && self.grants.admits(*one, &mut row)
            };
            if let Some(subscriber) = subscriber.filter(may_start) {
                let first = self.buffer.line_up(subscriber, row, now);
                self.admit(subscriber, first, now);
            } else if self.buffer.would_overtake(&row) {
                self.release(&row, Transition::RETURN, now);
            } else {
                self.release(&row, Transition::Unstart, now);
            }
        }
        Ok(())
    }
}
