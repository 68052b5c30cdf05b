//! Decides what runs next: whoever has had the least handler time lately.
//!
//! The rule applies among a worker's subscribers, between a subscriber's retries and its backlog, and among its groups.
//! Retries win a tie, and only those that fail are charged. Within each, the oldest delivery goes first.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::store::delivery::QueueKind;
use crate::time::Timestamp;

/// Even a handler that returns at once has cost a claim and a result.
const COST_MIN: Duration = Duration::from_millis(1);

/// The most handler time that a subscriber or group yields to each other one, so that a long handler still gets its turns.
const LEAD_MAX: Duration = Duration::from_secs(1);

/// Every group's lead shrinks by this fraction of all handler time, or an endless stream of new groups would starve it.
const GROUP_LEAD_FADES: u32 = 64;

/// The most groups whose turns a worker remembers for one subscriber.
const GROUPS_MAX: usize = 4_096;

/// The order among a worker's subscribers, which are given by their indexes.
pub(super) struct SubscriberOrder {
    /// How much more handler time each has had than the one that started last.
    leads: Vec<Duration>,
    /// The number of each one's latest start.
    latest_starts: Vec<u64>,
    starts: u64,
}

impl SubscriberOrder {
    pub(super) fn new(subscribers: usize) -> Self {
        Self {
            leads: vec![Duration::ZERO; subscribers],
            latest_starts: vec![0; subscribers],
            starts: 0,
        }
    }

    /// A handler is charged only when it ends, so the subscriber with the fewest `running` ones goes first.
    pub(super) fn next(
        &self,
        may_start: impl Iterator<Item = usize>,
        running: impl Fn(usize) -> usize,
    ) -> Option<usize> {
        may_start.min_by_key(|&subscriber| {
            (running(subscriber), self.leads[subscriber], self.latest_starts[subscriber])
        })
    }

    pub(super) fn started(&mut self, subscriber: usize) {
        self.starts += 1;
        self.latest_starts[subscriber] = self.starts;

        // A subscriber that is further behind had nothing to run, so it cannot save that time up.
        let own_lead = self.leads[subscriber];
        for lead in &mut self.leads {
            *lead = lead.saturating_sub(own_lead);
        }
    }

    pub(super) fn charge(&mut self, subscriber: usize, time: Duration) {
        let lead = self.leads[subscriber] + time.max(COST_MIN);
        self.leads[subscriber] = lead.min(LEAD_MAX);
    }
}

/// The order among a subscriber's groups. They are too many to adjust each lead, so all leads count from one `level`.
#[derive(Default)]
pub(super) struct GroupOrder {
    /// Each group's handler time, and the number of its latest start.
    accounts: BTreeMap<String, (Duration, u64)>,
    /// The handler time that counts as no lead.
    level: Duration,
    starts: u64,
}

impl GroupOrder {
    pub(super) fn lead(&self, group: &str) -> Duration {
        self.accounts.get(group).map_or(Duration::ZERO, |(time, _)| time.saturating_sub(self.level))
    }

    /// How many starts other groups have had since this one's latest. `None` if it is new, or is owed its turn.
    pub(super) fn starts_since(&self, group: &str) -> Option<u64> {
        let (_, latest_start) = self.accounts.get(group).filter(|(_, start)| *start > 0)?;
        Some(self.starts - latest_start)
    }

    pub(super) fn started(&mut self, group: &str) {
        self.starts += 1;
        self.level += self.lead(group);

        if self.accounts.len() >= GROUPS_MAX {
            let oldest_kept = self.starts.saturating_sub(GROUPS_MAX as u64 / 2);
            self.accounts.retain(|_, (_, latest_start)| *latest_start > oldest_kept);
        }
        self.accounts.insert(group.to_owned(), (self.level, self.starts));
    }

    /// Gives a group its turn back, because the claim that it got has not started.
    pub(super) fn not_started(&mut self, group: &str) {
        if let Some((_, latest_start)) = self.accounts.get_mut(group) {
            *latest_start = 0;
        }
    }

    pub(super) fn charge(&mut self, group: &str, time: Duration) {
        let time = time.clamp(COST_MIN, LEAD_MAX);
        self.level += time / GROUP_LEAD_FADES;

        if let Some((own_time, _)) = self.accounts.get_mut(group) {
            *own_time = (self.level.max(*own_time) + time).min(self.level + LEAD_MAX);
        }
    }
}

/// The two kinds of work within a subscriber.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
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
///
/// A retry's pause is charged only if new messages succeed around it. While a service refuses every call, no
/// retry is to blame. But if no pause were charged, one message could keep its subscriber paused for ever.
#[derive(Default)]
pub(super) struct WorkOrder {
    /// Under a rate limit, starts are what is scarce. So each costs at least the time between two of them.
    start_cost: Duration,
    /// How much more time failing retries have had than the backlog.
    retries_lead: Duration,
    /// The retries' pauses that may still be charged.
    open_pauses: Duration,
    /// When the latest pause began.
    paused_at: Option<Instant>,
    /// Whether a new message that started after that has succeeded.
    backlog_gets_through: bool,
    /// Whether a new message has ended since the backlog last seemed empty.
    backlog_has_run: bool,
}

impl WorkOrder {
    pub(super) fn new(start_cost: Duration) -> Self {
        Self { start_cost, ..Self::default() }
    }

    pub(super) fn first(&self) -> Work {
        if self.retries_lead.is_zero() { Work::Retries } else { Work::Backlog }
    }

    /// Chooses among the due queues, each with the time of its first delivery.
    pub(super) fn next<Q>(
        &self,
        due: impl Iterator<Item = (QueueKind, Timestamp, Q)>,
    ) -> Option<(Q, Timestamp)> {
        let first = self.first();

        // A release gives a delivery a new time, but a returned one is older than the rest of the backlog.
        let (_, due_at, queue) = due.min_by_key(|(kind, due_at, _)| {
            (Work::of(kind) != first, *kind != QueueKind::Returned, *due_at)
        })?;
        Some((queue, due_at))
    }

    /// Without a backlog, the failures have delayed nobody. A key's backlog also seems empty between two of its messages.
    pub(super) fn backlog_seems_empty(&mut self) {
        if std::mem::take(&mut self.backlog_has_run) {
            return;
        }

        self.retries_lead = Duration::ZERO;
        self.open_pauses = Duration::ZERO;
    }

    pub(super) fn ended(&mut self, work: Work, ending: Ending, started_at: Instant, now: Instant) {
        let took = (now - started_at).max(self.start_cost).max(COST_MIN);
        let follows_pause = self.paused_at < Some(started_at);
        self.backlog_has_run |= work == Work::Backlog;

        match (work, ending) {
            (Work::Backlog, _) => self.retries_lead = self.retries_lead.saturating_sub(took),
            (Work::Retries, Ending::Success) => {}
            (Work::Retries, _) => self.retries_lead += took,
        }

        match (work, ending) {
            (_, Ending::Failure) => {}
            (Work::Backlog, Ending::Success) if follows_pause => self.backlog_gets_through = true,
            (Work::Backlog, Ending::Success) => self.charge_open_pauses(),
            (Work::Backlog, Ending::Pause(pause)) => {
                self.retries_lead = self.retries_lead.saturating_sub(pause);
                self.open_pauses = Duration::ZERO;
            }
            (Work::Retries, Ending::Success) => self.open_pauses = Duration::ZERO,
            // Calls that are refused side by side share one pause.
            (Work::Retries, Ending::Pause(_)) if !follows_pause => {}
            (Work::Retries, Ending::Pause(pause)) => {
                self.open_pauses += pause;
                if self.backlog_gets_through {
                    self.charge_open_pauses();
                }
            }
        }

        if follows_pause && matches!(ending, Ending::Pause(_)) {
            self.paused_at = Some(now);
            self.backlog_gets_through = false;
        }
    }

    fn charge_open_pauses(&mut self) {
        self.retries_lead += std::mem::take(&mut self.open_pauses);
    }
}

#[cfg(test)]
mod tests;
