//! Decides what to claim: enough for the free handlers, and for quick ones a few milliseconds more.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::buffer::{Buffer, STARTS_WITHIN};
use super::handler::Outcome;
use super::outcome::requested;
use super::parts::Parts;
use super::slots::{Run, Slots};
use crate::backoff::Backoff;
use crate::publisher::PublishClass;
use crate::relay::Report;
use crate::store::delivery::{DeliveryRow, Exchange, Queues, Subscribers, Want, queue};
use crate::time::Timestamp;

/// How much work is claimed ahead.
const AHEAD: Duration = Duration::from_millis(50);

/// The most deliveries that one subscriber claims ahead.
const AHEAD_ROWS_MAX: usize = 500;

/// The delays between the attempts of a subscriber whose handlers cannot start.
const UNAVAILABLE: Backoff =
    Backoff { first: Duration::from_millis(200), max: Duration::from_secs(5) };

/// By then, polls show a throttle that this worker has begun.
const STORED_WITHIN: Duration = Duration::from_secs(2);

pub(super) struct Demand {
    parts: Arc<Parts>,
    /// By subscriber.
    flows: Vec<Flow>,
    /// Nothing is claimed before a poll has shown which subscribers are throttled.
    has_polled: bool,
}

#[derive(Default)]
struct Flow {
    /// The queues that may have due deliveries, and where those start.
    due: BTreeMap<String, Timestamp>,
    /// Where the subscriber's own queue started when it was last read.
    position: Timestamp,
    /// When a handler last ended, and a moving average of their durations.
    pace: Option<(Instant, Duration)>,
    /// The deliveries since the last claim that needed no handler.
    skipped: usize,
    outage: Option<Outage>,
    /// A handler, in any worker, has asked that none start before this.
    throttled_until: Option<Instant>,
    /// When one in this worker last did.
    throttled_at: Option<Instant>,
}

struct Outage {
    failures: u32,
    failed_at: Instant,
    next_attempt: Instant,
}

impl Flow {
    /// How many calls this many handlers would start within [`AHEAD`].
    fn ahead(&self, handlers: usize, now: Instant) -> usize {
        let pace = self.pace.filter(|(at, _)| now < *at + STARTS_WITHIN && self.outage.is_none());
        let each = pace.map_or(0, |(_, took)| AHEAD.as_micros() / took.as_micros().max(100));
        // Among many slower ones, some are about to end.
        let ending = pace.filter(|(_, took)| *took < STARTS_WITHIN).map_or(0, |_| handlers / 4);
        (handlers * usize::try_from(each).unwrap_or(0)).max(ending)
    }

    fn is_due(&self, now: Instant) -> bool {
        !self.due.is_empty()
            && self.throttled_until <= Some(now)
            && self.outage.as_ref().is_none_or(|one| now >= one.next_attempt)
    }
}

impl Demand {
    pub(super) fn new(parts: &Arc<Parts>) -> Self {
        let flows = parts.subscribers.iter().map(|_| Flow::default()).collect();
        Self { parts: Arc::clone(parts), flows, has_polled: false }
    }

    /// The subscriber may have a new due delivery.
    pub(super) fn expect(&mut self, name: &str) {
        if let Some(flow) = self.parts.index_of(name).map(|index| &mut self.flows[index])
            && !flow.due.contains_key(name)
        {
            flow.due.insert(name.to_owned(), flow.position);
        }
    }

    pub(super) fn skipped(&mut self, subscriber: usize) {
        self.flows[subscriber].skipped += 1;
    }

    pub(super) fn is_throttled(&self, subscriber: usize, now: Instant) -> bool {
        self.flows[subscriber].throttled_until > Some(now)
    }

    pub(super) fn outages(&self) -> usize {
        self.flows.iter().filter(|flow| flow.outage.is_some()).count()
    }

    /// Returns whether it found work that was not expected, and how soon more is due.
    pub(super) fn polled(
        &mut self,
        queues: &Queues,
        all: &Subscribers,
        during: Range<Instant>,
    ) -> (bool, Duration) {
        self.has_polled = true;
        // An operator ends a throttle by retrying its deliveries.
        for flow in &mut self.flows {
            flow.throttled_until
                .take_if(|_| flow.throttled_at.is_none_or(|at| during.start > at + STORED_WITHIN));
        }
        let (mut is_news, mut next) = (false, Duration::MAX);
        for (name, at, due_in) in &queues.ready {
            let Some(index) = self.parts.index_of(queue::subscriber(name)) else { continue };
            let (own, flow) = (&self.parts.subscribers[index], &mut self.flows[index]);
            let mut registered = all.topics.get(own.name.as_str()).into_iter().flatten();
            let is_for_others = registered.any(|topic| !own.topics.contains(topic))
                && *name == own.queue_for_others();
            if is_for_others || queue::is_paused(name, &queues.pauses) {
                flow.due.remove(name);
            } else if due_in.is_zero() {
                is_news |= flow.due.insert(name.clone(), *at).is_none();
            } else {
                next = next.min(*due_in);
                flow.throttled_until =
                    flow.throttled_until.max(queue::throttles(name).then(|| during.end + *due_in));
            }
        }
        (is_news, next)
    }

    /// What to claim now. Without `has_room`, nothing is claimed ahead.
    pub(super) fn wants(
        &mut self,
        slots: &Slots,
        buffer: &mut Buffer,
        has_room: bool,
        now: Instant,
    ) -> Vec<Want> {
        if !self.has_polled {
            return Vec::new();
        }
        let free = slots.free_for(|index| self.flows[index].is_due(now));
        let mut ahead = free.clone();
        for run in slots.runs().rev().take_while(|run| now < run.started_at + AHEAD) {
            ahead[run.subscriber] += 1;
        }
        for (handlers, flow) in ahead.iter_mut().zip(&self.flows) {
            *handlers = flow.ahead(*handlers * usize::from(has_room), now);
        }
        let shares = |index: usize| self.parts.subscribers[index].holds_transaction();
        let quick = (0..ahead.len())
            .filter(|index| ahead[*index] > 0 && shares(*index))
            .map(|index| slots.of(index))
            .max();
        let mut wants = Vec::new();
        for (index, flow) in self.flows.iter_mut().enumerate() {
            let (one, running) = (&self.parts.subscribers[index], slots.of(index));
            let batch = one.handler.batch_max();
            let rows_ahead = (ahead[index] * batch).min(AHEAD_ROWS_MAX);
            // A subscriber that claims ahead leaves no slot free, so the others need a place in the queue.
            let queues = shares(index) && quick > Some(running) && running < one.handlers_max();
            let starts = free[index].max(queues.into());
            let (target, has) = (starts * batch + rows_ahead, buffer.len(index));
            // Without an inbox record, a crash would repeat a call after its successor.
            if has * 2 < rows_ahead && shares(index) {
                wants.extend(buffer.refills(
                    index,
                    self.parts.concurrency,
                    ahead[index].min(AHEAD_ROWS_MAX),
                ));
            }
            let oldest = flow.due.iter().min_by_key(|(_, at)| **at);
            let Some((queue, &from)) = oldest.filter(|_| flow.is_due(now) && has * 2 < target)
            else {
                continue;
            };
            let queue = queue.clone();
            let mut rows_max = target - has + std::mem::take(&mut flow.skipped).min(AHEAD_ROWS_MAX);
            if let Some(outage) = &mut flow.outage {
                (rows_max, outage.next_attempt) =
                    (1, now + UNAVAILABLE.wait_with_jitter(outage.failures));
            }
            flow.due.remove(&queue);
            wants.push(Want::Ready { queue, from, rows_max });
        }
        wants
    }

    /// Advances the queues, and keeps reading those that the claim did not exhaust.
    pub(super) fn claimed(&mut self, exchange: &Exchange, rows: &[DeliveryRow]) {
        let is_refill = |row: &DeliveryRow| {
            exchange
                .wants
                .iter()
                .any(|want| matches!(want, Want::Behind { line, .. } if row.line == Some(*line)))
        };
        for want in &exchange.wants {
            let Want::Ready { queue: name, rows_max, .. } = want else { continue };
            let Some(index) = self.parts.index_of(queue::subscriber(name)) else { continue };
            let rows =
                Vec::from_iter(rows.iter().filter(|row| row.queue == *name && !is_refill(row)));
            let Some(last) = rows.iter().map(|row| row.run_at).max() else { continue };
            let flow = &mut self.flows[index];
            if name == queue::subscriber(name) {
                flow.position = last;
            }
            let bytes: usize = rows.iter().map(|row| row.body.len() + row.headers.len()).sum();
            if rows.len() >= *rows_max || bytes >= exchange.bytes_max || flow.due.contains_key(name)
            {
                flow.due.insert(name.clone(), last);
            }
        }
    }

    /// Returns whether the subscriber is unavailable or throttled.
    pub(super) fn ended(&mut self, run: &Run, outcome: &Outcome, now: Instant) -> bool {
        let (flow, took) = (&mut self.flows[run.subscriber], now - run.started_at);
        // It falls quickly, or one long handler would slow down many short ones.
        let average =
            flow.pace.map_or(took, |(_, average)| (average.min(AHEAD * 2) * 7 + took) / 8);
        flow.pace = Some((now, average));
        let is_news = flow.outage.as_ref().is_none_or(|outage| run.started_at > outage.failed_at);
        let target = || format!("{0} (worker:{0})", self.parts.subscribers[run.subscriber].name);
        if let Outcome::Failed(error) = outcome
            && let PublishClass::Throttled { wait } = error.class()
        {
            (flow.throttled_at, flow.throttled_until) =
                (Some(now), flow.throttled_until.max(Some(now + requested(wait))));
            return true;
        }
        let error = match outcome {
            Outcome::Failed(error) if error.class() == PublishClass::Unreachable => error,
            Outcome::Cancelled | Outcome::Crashed => return false,
            _ => {
                if flow.outage.take_if(|_| is_news).is_some() {
                    self.parts.progress.set_outage(&target(), None);
                    self.parts.emit(&Report::TargetUp { target: target() });
                }
                return false;
            }
        };
        let outage = flow.outage.get_or_insert_with(|| {
            self.parts.progress.set_outage(&target(), Some(error));
            self.parts.emit(&Report::TargetDown { target: target(), error: error.clone() });
            Outage { failures: 0, failed_at: now, next_attempt: now }
        });
        (outage.failures, outage.failed_at) = (outage.failures.saturating_add(is_news.into()), now);
        let wait = UNAVAILABLE.wait_with_jitter(outage.failures);
        outage.next_attempt = outage.next_attempt.max(now + wait);
        true
    }
}
