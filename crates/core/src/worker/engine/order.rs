//! Decides what runs next: whoever has had the least handler time lately.
//!
//! The rule applies among a worker's subscribers, and then between a subscriber's retries and its backlog.
//! Retries win a tie, and only those that fail are charged. Within each, the oldest delivery goes first.

use std::time::Duration;

use tokio::time::Instant;

use crate::store::delivery::QueueKind;
use crate::time::Timestamp;

/// Even a handler that returns at once has cost a claim and a result.
const COST_MIN: Duration = Duration::from_millis(1);

/// The most handler time that a subscriber yields to each other one, so that a long handler still gets its turns.
const SUBSCRIBER_LEAD_MAX: Duration = Duration::from_secs(1);

/// How much more handler time each contender has had than the one whose turn came last.
struct Leads {
    by_contender: Vec<Duration>,
    max: Duration,
}

impl Leads {
    fn new(contenders: usize, max: Duration) -> Self {
        Self { by_contender: vec![Duration::ZERO; contenders], max }
    }

    fn of(&self, contender: usize) -> Duration {
        self.by_contender[contender]
    }

    fn charge(&mut self, contender: usize, time: Duration) {
        let lead = self.of(contender).saturating_add(time.max(COST_MIN));
        self.by_contender[contender] = lead.min(self.max);
    }

    /// A contender that is further behind had nothing to run, so it cannot save that time up.
    fn give_turn(&mut self, contender: usize) {
        let own_lead = self.of(contender);
        for lead in &mut self.by_contender {
            *lead = lead.saturating_sub(own_lead);
        }
    }
}

/// The order among a worker's subscribers, which are given by their indexes.
pub(super) struct SubscriberOrder {
    leads: Leads,
    /// The number of each subscriber's latest start.
    latest_starts: Vec<u64>,
    starts: u64,
}

impl SubscriberOrder {
    pub(super) fn new(subscribers: usize) -> Self {
        let leads = Leads::new(subscribers, SUBSCRIBER_LEAD_MAX);
        Self { leads, latest_starts: vec![0; subscribers], starts: 0 }
    }

    /// A handler is charged only when it ends, so the subscriber with the fewest `running` ones goes first.
    pub(super) fn next(
        &self,
        may_start: impl Iterator<Item = usize>,
        running: impl Fn(usize) -> usize,
    ) -> Option<usize> {
        may_start.min_by_key(|&subscriber| {
            (running(subscriber), self.leads.of(subscriber), self.latest_starts[subscriber])
        })
    }

    pub(super) fn started(&mut self, subscriber: usize) {
        self.starts += 1;
        self.latest_starts[subscriber] = self.starts;
        self.leads.give_turn(subscriber);
    }

    pub(super) fn charge(&mut self, subscriber: usize, time: Duration) {
        self.leads.charge(subscriber, time);
    }
}

/// The two contenders within a subscriber. The first wins a tie.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Work {
    Retries,
    Backlog,
}

impl Work {
    pub(super) fn of(queue: &QueueKind) -> Self {
        if queue.is_backlog() { Self::Backlog } else { Self::Retries }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Ending {
    Success,
    Failure,
    /// A failure that keeps the whole subscriber waiting for this long.
    Pause(Duration),
}

/// The order between a subscriber's retries and its backlog.
pub(super) struct WorkOrder {
    leads: Leads,
    paused_at: Option<Instant>,
    /// Whether a handler that started after the latest pause has succeeded.
    has_recovered: bool,
}

impl Default for WorkOrder {
    fn default() -> Self {
        Self { leads: Leads::new(2, Duration::MAX), paused_at: None, has_recovered: true }
    }
}

impl WorkOrder {
    /// Chooses among the due queues, each with the time of its first delivery.
    pub(super) fn choose<Q>(
        &mut self,
        due: impl Iterator<Item = (Work, Timestamp, Q)>,
    ) -> Option<(Q, Timestamp)> {
        let (work, due_at, queue) =
            due.min_by_key(|(work, due_at, _)| (self.leads.of(*work as usize), *work, *due_at))?;

        self.leads.give_turn(work as usize);
        Some((queue, due_at))
    }

    pub(super) fn ended(&mut self, work: Work, ending: Ending, started_at: Instant, now: Instant) {
        let mut cost = now - started_at;

        match ending {
            Ending::Success => self.has_recovered |= self.paused_at < Some(started_at),
            Ending::Failure => {}
            Ending::Pause(pause) => {
                // While the service refuses every call, no retry is to blame. Otherwise the pause
                // counts, or one message could keep its subscriber paused for ever.
                if work == Work::Backlog || self.has_recovered {
                    cost += pause;
                }
                self.paused_at = Some(now);
                self.has_recovered = false;
            }
        }

        match (work, ending) {
            (Work::Retries, Ending::Success) => {}
            (Work::Retries, _) => self.leads.charge(work as usize, cost),
            (Work::Backlog, _) => {
                // The backlog never stays ahead, because only failing retries could use that time.
                self.leads.charge(work as usize, cost);
                self.leads.give_turn(work as usize);
            }
        }
    }
}

#[cfg(test)]
mod tests;
