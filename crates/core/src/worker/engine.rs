//! The event loop: claims deliveries, runs their handlers and stores the results.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::time::{Instant, sleep_until, timeout};

use super::buffer::{Buffer, STARTS_WITHIN};
use super::demand::Demand;
use super::handler::Outcome;
use super::heartbeat::Heartbeat;
use super::outcome::{self, Decision, PASS_AFTER};
use super::parts::Parts;
use super::results::{Exchanged, Results};
use super::slots::{Run, Slots};
use super::slow::SlowHandlers;
use super::suspects;
use crate::error::Result;
use crate::relay::pace::Pace;
use crate::store::delivery::{Change, DeliveryRow, Queues, Release, Subscribers};
use crate::store::{AgeFrom, PauseScope};

/// How long a stopping worker tries to store its last results. Its claims then expire.
const EXIT_WITHIN: Duration = Duration::from_secs(5);

/// The longest delay before the end of a pause or another process's fan-out is noticed.
const POLL_MAX: Duration = Duration::from_secs(1);

/// A finished store call.
enum Event {
    Exchanged(Box<Exchanged>),
    Polled(Instant, Result<(Queues, Subscribers)>),
    Beat(Result<Vec<DeliveryRow>>),
}

struct Engine {
    parts: Arc<Parts>,
    calls: FuturesUnordered<BoxFuture<'static, Event>>,
    handlers: FuturesUnordered<BoxFuture<'static, (u64, Outcome)>>,
    heartbeat: Heartbeat,
    demand: Demand,
    buffer: Buffer,
    slots: Slots,
    slow: SlowHandlers,
    results: Results,
    /// Both as of the latest claim that needed them.
    pauses: Vec<PauseScope>,
    subscribers: Subscribers,
    pace: Pace,
    /// `None` while a poll is running.
    next_poll: Option<Instant>,
    next_expiry: Instant,
    /// Set by a stop: when the running handlers are cancelled.
    cancel_at: Option<Instant>,
}

pub(super) async fn run(parts: &Arc<Parts>, stop: impl Future<Output = ()>) {
    let _ready = parts.readiness.receiving();
    let (mut engine, mut stop) = (Engine::new(parts, Instant::now()), pin!(stop.fuse()));
    while let Some(deadline) = engine.advance(Instant::now()) {
        tokio::select! {
            biased;
            () = &mut stop => engine.cancel_at = Some(Instant::now() + parts.stop_timeout),
            Some(event) = engine.calls.next() => {
                engine.on_event(event, Instant::now()).unwrap_or_else(|error| parts.store_failed(error));
            }
            names = parts.arrivals.next() => names.iter().for_each(|name| engine.demand.expect(name)),
            Some((id, outcome)) = engine.handlers.next() => engine.on_handled(id, &outcome, Instant::now()),
            () = sleep_until(deadline) => {}
        }
        // Handlers and stores that never wait must not starve the relay, which shares this task.
        tokio::task::coop::consume_budget().await;
    }
    let report = engine.heartbeat.report(&engine.slots, Instant::now());
    drop(engine);
    // Otherwise its lease expires.
    let _ = timeout(
        Duration::from_secs(1),
        parts.deliveries.heartbeat(parts.id.as_str(), Duration::ZERO, &report),
    )
    .await;
}

/// The subscribers matter only for deliveries that are parked.
async fn poll(parts: &Parts) -> Result<(Queues, Subscribers)> {
    let queues = parts.deliveries.queues().await?;
    if queues.ready.iter().any(|(queue, ..)| queue.contains(" topics:")) {
        return Ok((queues, parts.deliveries.subscribers().await?));
    }
    Ok((queues, Subscribers::default()))
}

impl Engine {
    fn new(parts: &Arc<Parts>, now: Instant) -> Self {
        Self {
            parts: Arc::clone(parts),
            calls: FuturesUnordered::new(),
            handlers: FuturesUnordered::new(),
            heartbeat: Heartbeat::new(parts, now),
            demand: Demand::new(parts),
            buffer: Buffer::new(parts.subscribers.len()),
            slots: Slots::new(parts),
            slow: SlowHandlers::new(parts),
            results: Results::new(parts, now),
            pauses: Vec::new(),
            subscribers: Subscribers::default(),
            pace: Pace::default(),
            next_poll: Some(now),
            next_expiry: now,
            cancel_at: None,
        }
    }

    /// Starts whatever is due. Returns when to do so again at the latest, or `None` once stopped.
    fn advance(&mut self, now: Instant) -> Option<Instant> {
        let is_stopping = self.cancel_at.is_some();
        if is_stopping || now >= self.next_expiry {
            self.next_expiry = now + STARTS_WITHIN / 2;
            self.release_unstarted(|_| is_stopping, now);
            self.slow.report(&self.parts, &self.slots, now);
        }
        if is_stopping && self.wind_down(now) {
            return None;
        }
        let closed_until = self.start_handlers(now);
        if self.results.may_begin(now) {
            let wants = match !is_stopping && closed_until.is_none() && self.heartbeat.is_live {
                true => {
                    self.demand.wants(&self.slots, &mut self.buffer, self.results.has_room(), now)
                }
                false => Vec::new(),
            };
            if let Some(call) = self.results.begin(wants, now) {
                self.buffer.begin_exchange();
                self.calls.push(call.map(|call| Event::Exchanged(call.into())).boxed());
            }
        }
        self.calls.extend(
            self.heartbeat.begin(&self.slots, now).map(|call| call.map(Event::Beat).boxed()),
        );
        if self.next_poll.take_if(|at| *at <= now).is_some() && !is_stopping {
            let parts = Arc::clone(&self.parts);
            self.calls.push(async move { Event::Polled(now, poll(&parts).await) }.boxed());
        }
        let is_ready = self.heartbeat.is_live && !self.results.is_failing();
        self.parts.readiness.set(is_ready && self.parts.relay_readiness.is_ready());
        self.parts.progress.set_worker(self.slots.len() as u64, self.demand.outages() as u64);
        let expiry = (!self.results.is_done()).then_some(self.next_expiry);
        let deadlines =
            [closed_until, expiry, self.results.deadline(), self.heartbeat.next, self.next_poll];
        Some(deadlines.into_iter().flatten().fold(now + POLL_MAX, Instant::min))
    }

    /// Returns whether the stop is complete.
    fn wind_down(&mut self, now: Instant) -> bool {
        if self.slots.len() == 0 || self.cancel_at <= Some(now) {
            self.cancel_at = self.cancel_at.min(Some(now));
            self.handlers.clear();
            self.slots
                .ids()
                .into_iter()
                .for_each(|id| self.on_handled(id, &Outcome::Cancelled, now));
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
                Some((_, job))
                    if suspects::is_separated(&job.row) && self.slots.runs().any(is_separated) =>
                {
                    self.finish(
                        &job.row,
                        Release { wait: PASS_AFTER, ..Release::default() }.into(),
                        now,
                    );
                    continue;
                }
                Some((subscriber, job)) => (subscriber, vec![job]),
                None => {
                    let next = self.slots.next(|subscriber| self.buffer.len(subscriber) > 0)?;
                    (next, self.buffer.take(next, self.parts.subscribers[next].handler.batch_max()))
                }
            };
            if let Some(row) = self.slots.join() {
                let change = Change::Suspect(suspects::while_running(row, false));
                self.results.add(row, Decision { change, report: None }, now);
            }
            self.handlers.push(self.slots.start(Run { subscriber, jobs, started_at: now }).boxed());
        }
    }

    fn release_unstarted(&mut self, give_up: impl Fn(usize) -> bool, now: Instant) {
        for row in self.buffer.expire(now, |one| give_up(one) || self.demand.is_throttled(one, now))
        {
            self.results.add(&row, Release::default().into(), now);
        }
    }

    /// Records the result of the first delivery of a line. Returns the next one, if that may follow.
    fn finish(
        &mut self,
        row: &DeliveryRow,
        decision: Decision,
        now: Instant,
    ) -> Option<DeliveryRow> {
        let is_complete = decision.change.outcome().is_some();
        self.results.add(row, decision, now);
        if !is_complete {
            for behind in self.buffer.break_line(row) {
                self.results.add(&behind, Release::default().into(), now);
            }
        }
        let next = self.buffer.advance(row);
        if next.is_none() && row.line.is_some() {
            self.demand.expect(&row.subscriber);
        }
        next
    }

    /// Queues the first delivery of a line for its handler, or ends it if it needs none.
    fn admit(&mut self, subscriber: usize, mut first: Option<DeliveryRow>, now: Instant) {
        while let Some(row) = first {
            let own = &self.parts.subscribers[subscriber];
            match outcome::screen(&self.parts, own, &row, &self.pauses, &self.subscribers) {
                Ok(message) => return self.buffer.push(subscriber, row, message, now),
                Err(decision) => first = self.finish(&row, decision, now),
            }
            self.demand.skipped(subscriber);
        }
    }

    fn on_handled(&mut self, id: u64, outcome: &Outcome, now: Instant) {
        let Some(run) = self.slots.end(id) else { return };
        if self.demand.ended(&run, outcome, now) {
            self.release_unstarted(|subscriber| subscriber == run.subscriber, now);
        } else if run.jobs.len() > 1 && matches!(outcome, Outcome::Failed(_)) {
            return self.buffer.split(run.subscriber, run.jobs);
        }
        self.heartbeat.count(&run, outcome, now);
        for job in run.jobs {
            if matches!(outcome, Outcome::Applied) {
                let lag = self.parts.clock.now().duration_since(job.row.sent_at);
                self.parts.timings.arrived(lag.try_into().unwrap_or_default(), AgeFrom::Creation);
                self.parts.timings.published(now - run.started_at);
                self.parts.progress.confirmed(1);
            }
            let next = self.finish(&job.row, outcome::decide(&self.parts, &job.row, outcome), now);
            self.admit(run.subscriber, next, now);
        }
    }

    fn on_event(&mut self, event: Event, now: Instant) -> Result<()> {
        match event {
            Event::Exchanged(call) => self.on_exchanged(*call, now)?,
            Event::Polled(started, result) => {
                self.next_poll = Some(now + POLL_MAX);
                let ((queues, subscribers), took) = (result?, now - started);
                let (is_news, due_in) = self.demand.polled(&queues, &subscribers, started..now);
                if is_news && self.results.may_begin(now) {
                    self.pace.found(now);
                }
                let delay = self.pace.delay(now, took, self.parts.settings.poll).min(due_in);
                // An old snapshot makes polls slow, and they must not crowd out the work.
                self.next_poll = Some(now + delay.max(took * 5).min(POLL_MAX));
            }
            Event::Beat(result) => {
                for row in self.heartbeat.ended(result, now)? {
                    let outcome =
                        if row.worker.is_some() { Outcome::Cancelled } else { Outcome::Crashed };
                    if !self.results.knows(&row) {
                        self.results.add(&row, outcome::decide(&self.parts, &row, &outcome), now);
                    }
                }
            }
        }
        Ok(())
    }

    fn on_exchanged(&mut self, mut call: Exchanged, now: Instant) -> Result<()> {
        if let Some(due_in) = self.results.ended(&mut call, now) {
            self.next_poll = self.next_poll.min(Some(now + due_in));
        }
        let (claims, subscribers) = call.result?;
        self.demand.claimed(&call.request, &claims.rows);
        if let Some(subscribers) = subscribers {
            self.subscribers = subscribers;
        }
        if !claims.rows.is_empty() {
            self.pauses = claims.pauses;
        }
        for row in claims.rows {
            let may_start = |one: &usize| {
                !self.buffer.would_overtake(&row) && !self.demand.is_throttled(*one, now)
            };
            match self.parts.index_of(&row.subscriber).filter(may_start) {
                Some(subscriber) => {
                    let first = self.buffer.line_up(subscriber, row, now);
                    self.admit(subscriber, first, now);
                }
                None => self.results.add(&row, Release::default().into(), now),
            }
        }
        Ok(())
    }
}
