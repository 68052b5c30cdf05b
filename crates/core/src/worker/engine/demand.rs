//! Decides what to claim: enough for the free handlers, and a moment's work more for quick ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::attempt::AttemptResult;
use super::buffer::Buffer;
use super::coalesce::Coalescer;
use super::order::Work;
use super::poll::Polled;
use super::results::Results;
use super::slots::{Run, Slots};
use super::supply::{AHEAD, AHEAD_ROWS_MAX, Supply};
use crate::store::delivery::{DeliveryRow, Exchange, FanOut, Queue, QueueKind, Want};
use crate::time::Timestamp;
use crate::worker::setup::Setup;

/// Successors overtake other keys' ready deliveries. A smaller claim would save too little for that.
const SUCCESSORS_FROM: usize = 8;

pub(super) struct Demand {
    setup: Arc<Setup>,
    /// By subscriber.
    supplies: Vec<Supply>,
    /// When the first delivery of each due queue became due, as of the last poll. `None` before the first
    /// poll, when it is not known yet which subscribers are throttled.
    polled_heads: Option<BTreeSet<Timestamp>>,
}

impl Demand {
    pub(super) fn new(setup: &Arc<Setup>) -> Self {
        let supplies = setup.subscribers.iter().map(Supply::new).collect();
        Self { setup: Arc::clone(setup), supplies, polled_heads: None }
    }

    /// Notes that the subscriber's main queue may have a new due delivery.
    pub(super) fn expect(&mut self, name: &str) {
        if let Some(supply) = self.setup.index_of(name).map(|index| &mut self.supplies[index]) {
            supply.expect(name, supply.due.get(name).copied().unwrap_or(supply.position));
        }
    }

    pub(super) fn supply(&mut self, subscriber: usize) -> &mut Supply {
        &mut self.supplies[subscriber]
    }

    /// When the next wait for a grant ends.
    pub(super) fn grant_due_at(&self, now: Instant) -> Option<Instant> {
        self.supplies.iter().filter_map(|supply| supply.grant_due_at(now)).min()
    }

    /// Notes that the end of a claim may make another delivery of its line due.
    pub(super) fn expect_successor(&mut self, subscriber: usize, row: &DeliveryRow) {
        self.expect(&row.subscriber);

        // Deliveries that were requeued together share their queue.
        if row.behind > 0 && row.queue_kind() == QueueKind::Retry {
            self.supplies[subscriber].due.entry(row.queue.clone()).or_insert(row.run_at);
        }
    }

    pub(super) fn skipped(&mut self, subscriber: usize) {
        // A limited subscriber gets a start for each claim, so it claims no more than it can start.
        if !self.setup.subscribers[subscriber].limits.is_limited() {
            self.supplies[subscriber].skipped += 1;
        }
    }

    pub(super) fn needs_handler(&mut self, subscriber: usize, now: Instant) {
        self.supplies[subscriber].needs_handler(now);
    }

    pub(super) fn is_throttled(&self, subscriber: usize, now: Instant) -> bool {
        self.supplies[subscriber].is_throttled(now)
    }

    /// Whether the subscriber may have a due delivery, and is free to claim it.
    pub(super) fn may_claim(&self, subscriber: usize, now: Instant) -> bool {
        let supply = &self.supplies[subscriber];
        supply.may_claim(now) && !supply.due.is_empty()
    }

    pub(super) fn has_due(&self) -> bool {
        self.supplies.iter().any(|supply| !supply.due.is_empty())
    }

    pub(super) fn outages(&self) -> usize {
        self.supplies.iter().filter(|supply| supply.has_outage()).count()
    }

    pub(super) fn handler_ended(&mut self, run: &Run, result: &AttemptResult, now: Instant) {
        self.supplies[run.subscriber].handler_ended(&self.setup, run, result, now);
    }

    /// Returns whether the poll found work that was not expected, and how soon more work is due.
    pub(super) fn polled(
        &mut self,
        polled: &Polled,
        slots: &Slots,
        now: Instant,
    ) -> (bool, Duration) {
        let backlogs = polled.queues.heads().filter(|head| head.queue.kind.is_backlog());
        let mut with_backlog = Vec::from_iter(backlogs.map(|head| head.queue.subscriber));

        // A poll does not show the deliveries that wait behind a running one.
        let running = slots.runs().filter(|run| run.work() == Work::Backlog);
        with_backlog
            .extend(running.map(|run| self.setup.subscribers[run.subscriber].name.as_str()));

        for (subscriber, supply) in self.setup.subscribers.iter().zip(&mut self.supplies) {
            supply.forget_stored_throttle(polled.began_at);

            if !with_backlog.contains(&subscriber.name.as_str()) {
                supply.order.backlog_seems_empty();
            }
        }

        let earlier = self.polled_heads.take().unwrap_or_default();
        let heads = self.polled_heads.insert(BTreeSet::new());
        let (mut is_news, mut next) = (false, Duration::MAX);
        for head in polled.queues.heads() {
            let Some(index) = self.setup.index_of(head.queue.subscriber) else { continue };
            let (own, supply) = (&self.setup.subscribers[index], &mut self.supplies[index]);
            let mut registered =
                polled.registry.topics.get(own.name.as_str()).into_iter().flatten();
            let is_for_others = registered
                .any(|topic| !self.setup.registered_topics(own).contains(topic))
                && head.queue.kind == QueueKind::for_versions_other_than(&own.topics);
            if is_for_others || head.queue.is_paused(&polled.queues.pauses) {
                supply.due.remove(head.name);
            } else if head.due_in.is_zero() {
                let was_expected = supply.expect(head.name, head.due_at);
                // A locked delivery shows in every poll, and must not keep the polls quick.
                is_news |= !was_expected && !earlier.contains(&head.due_at);
                heads.insert(head.due_at);
            } else {
                next = next.min(head.due_in);
                if head.throttles() {
                    supply.throttle(now + head.due_in);
                    // Nothing is claimed until then, and the backlog must not get in before the next poll.
                    supply.due.insert(head.name.to_owned(), head.due_at);
                }
            }
        }
        (is_news, next)
    }

    /// Returns the claims of the next exchange. They include the `offered` fan-out if a handler has room for it.
    /// Also returns, by subscriber, the room of those that need a grant.
    pub(super) fn plan(
        &mut self,
        slots: &Slots,
        buffer: &mut Buffer,
        coalescer: &Coalescer,
        results: &Results,
        offered: Option<FanOut>,
        now: Instant,
    ) -> (Exchange, BTreeMap<usize, usize>) {
        let mut plan = Exchange::default();
        let mut awaiting_grant = BTreeMap::new();
        if self.polled_heads.is_none() {
            return (plan, awaiting_grant);
        }

        let subscribers = &self.setup.subscribers;
        let is_offered = |index: usize| {
            let name = subscribers[index].name.as_str();
            !subscribers[index].limits.needs_grants()
                && offered.as_ref().is_some_and(|new| new_deliveries(new, name) > 0)
        };
        let has_work = Vec::from_iter(self.supplies.iter().enumerate().map(|(index, supply)| {
            supply.may_claim(now)
                && (!supply.due.is_empty() || is_offered(index) || coalescer.len(index) > 0)
        }));
        let free = slots.free_for(|index| has_work[index]);
        let ahead = self.calls_ahead(&free, slots, results, now);
        let claiming_ahead = (0..ahead.len())
            .filter(|index| ahead[*index] > 0 && subscribers[*index].holds_transaction());
        let busiest = claiming_ahead.map(|index| slots.of(index)).max();
        let (mut claims_max, mut takes_offer) = (BTreeMap::new(), false);
        for (index, (one, supply)) in subscribers.iter().zip(&mut self.supplies).enumerate() {
            let (running, buffered, per_call) =
                (slots.of(index), buffer.len(index) + coalescer.len(index), slots.batch_max(index));
            let rows_ahead = (ahead[index] * per_call).min(AHEAD_ROWS_MAX);
            if buffered * 2 < rows_ahead && one.claims_behind() {
                plan.wants.extend(buffer.refills(
                    index,
                    self.setup.concurrency,
                    ahead[index].min(AHEAD_ROWS_MAX),
                ));
            }
            // A subscriber that claims ahead leaves no slot free. So a subscriber with fewer running
            // handlers claims for one call, which gets the next slot.
            let is_owed_a_slot =
                one.holds_transaction() && busiest > Some(running) && running < slots.limit(index);
            let rows_ahead = if supply.defers_retries() { 0 } else { rows_ahead };
            let target = free[index].max(is_owed_a_slot.into()) * per_call + rows_ahead;
            // A claim is worth an exchange of its own only once half the buffer is used.
            let refill_below = if results.is_due(now) { target } else { target.div_ceil(2) };
            if !has_work[index] || buffered >= refill_below {
                continue;
            }

            let mut rows_max = supply.claim_size(target - buffered);
            if one.limits.needs_grants() {
                awaiting_grant.insert(index, rows_max);
                continue;
            }

            supply.skipped = 0;
            takes_offer |= is_offered(index);
            let Some((queue, from)) = supply.next_queue() else {
                claims_max.insert(one.name.to_string(), rows_max);
                continue;
            };
            if rows_max >= SUCCESSORS_FROM {
                let lines = Vec::from_iter(results.lines_to_continue(index).take(rows_max));
                rows_max -= lines.len();
                plan.successors.extend(lines);
            }
            if rows_max > 0 {
                supply.due.remove(&queue);
                plan.wants.push(Want::Ready { queue, from, rows_max });
            }
        }
        plan.fan_out = offered.filter(|_| takes_offer).map(|new| FanOut { claims_max, ..new });
        (plan, awaiting_grant)
    }

    /// By subscriber, how many calls to claim for beyond its free handlers. A limited subscriber claims none.
    fn calls_ahead(
        &self,
        free: &[usize],
        slots: &Slots,
        results: &Results,
        now: Instant,
    ) -> Vec<usize> {
        let mut handlers = free.to_vec();
        for run in slots.runs().rev().take_while(|run| now < run.started_at + AHEAD) {
            handlers[run.subscriber] += 1;
        }

        let ahead = |(index, handlers): (usize, usize)| {
            let may_claim =
                results.has_room() && !self.setup.subscribers[index].limits.is_limited();
            if may_claim { self.supplies[index].ahead(handlers, now) } else { 0 }
        };
        handlers.into_iter().enumerate().map(ahead).collect()
    }

    /// Advances the queues, and keeps reading those that the exchange did not exhaust.
    pub(super) fn claimed(&mut self, exchange: &Exchange, rows: &[DeliveryRow]) {
        let is_refilled = |own| {
            exchange
                .wants
                .iter()
                .any(|want| matches!(want, Want::Behind { line, .. } if *line == own))
        };
        let was_ready = |row: &DeliveryRow| {
            row.line.is_none_or(|line| !exchange.successors.contains(&line) && !is_refilled(line))
        };
        for want in &exchange.wants {
            let Want::Ready { queue: name, rows_max, .. } = want else { continue };
            let queue = Queue::parse(name);
            let Some(index) = self.setup.index_of(queue.subscriber) else { continue };
            let rows =
                Vec::from_iter(rows.iter().filter(|row| row.queue == *name && was_ready(row)));
            let Some(last) = rows.iter().map(|row| row.run_at).max() else { continue };
            let supply = &mut self.supplies[index];
            if queue.kind == QueueKind::Main {
                supply.position = last;
            }
            let bytes: usize = rows.iter().map(|row| row.body.len() + row.headers.len()).sum();
            if rows.len() >= *rows_max
                || bytes >= exchange.bytes_max
                || supply.due.contains_key(name)
            {
                supply.due.insert(name.clone(), last);
            }
        }
        let Some(fan_out) = &exchange.fan_out else { return };
        for (name, _) in fan_out.subscribers.iter() {
            if rows.iter().filter(|row| row.queue == name).count() < new_deliveries(fan_out, name) {
                self.expect(name);
            }
        }
    }
}

fn new_deliveries(fan_out: &FanOut, subscriber: &str) -> usize {
    let names = fan_out.messages.iter().filter_map(|one| one.names.as_ref());
    names.filter(|names| fan_out.subscribers.takes(subscriber, &names.topic)).count()
}
