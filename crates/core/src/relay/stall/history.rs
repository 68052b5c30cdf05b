//! Decides from successive checks whether an outbox is stalled, and picks the cause.

use std::time::Duration;

use tokio::time::Instant;

use crate::store::{LockHolder, ProgressCheck, Stall, StallCause};

/// Allows for query latency when comparing the ages from two checks.
const AGE_TOLERANCE: Duration = Duration::from_millis(100);

/// What the relay in this process adds to a check.
#[derive(Debug)]
pub(super) struct RelayView {
    pub(super) settled: u64,
    pub(super) is_ready: bool,
    pub(super) is_publishing: bool,
    /// Its unresolved failure.
    pub(super) failure: Option<Stall>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct History {
    last: Option<(Instant, ProgressCheck)>,
    settled: u64,
    /// Since when messages have been due without progress.
    waiting_since: Option<Instant>,
    lock: Option<(Instant, Option<LockHolder>)>,
    /// The last check found a lock or an overdue message, and no sign that it is harmless.
    pub(super) is_undecided: bool,
}

impl History {
    /// Returns a stall if a lock, or a message older than `overdue`, saw no change for `window`.
    pub(super) fn observe(
        &mut self,
        mut check: ProgressCheck,
        relay: Option<RelayView>,
        window: Duration,
        overdue: Duration,
    ) -> Option<Stall> {
        let now = Instant::now();
        if let Some(relay) = &relay {
            // A relay knows whether its target is down or only slow.
            check.may_hide_outage &=
                relay.failure.as_ref().is_some_and(|failure| failure.cause == StallCause::Target);
        }
        let is_failing = relay.as_ref().is_some_and(|relay| relay.failure.is_some());
        let settled = relay.as_ref().map_or(0, |relay| relay.settled);
        let progressed = self.has_progressed(&check, settled, is_failing, now);
        // A relay that cannot write may be reading a stale copy, where nothing looks due.
        let is_waiting = check.has_due.unwrap_or(is_failing)
            || relay.as_ref().is_some_and(|relay| !relay.is_ready);
        let since = self.waiting_since.filter(|_| !progressed).unwrap_or(now);
        let is_overdue = is_waiting && check.oldest_due.unwrap_or(now - since) >= overdue;
        let locked_for = self.track_lock(check.fault.as_ref(), now);
        self.waiting_since = is_waiting.then_some(since);
        self.is_undecided = locked_for.is_some() || (is_overdue && !progressed);
        self.settled = settled;
        self.last = Some((now, check.clone()));
        if check.fault.is_some() && locked_for.is_none_or(|time| time >= window) {
            return check.fault;
        }
        if is_overdue && now - since >= window {
            Some(explain(check, relay, now - since))
        } else {
            check.subscriber
        }
    }

    fn has_progressed(
        &self,
        check: &ProgressCheck,
        settled: u64,
        is_failing: bool,
        now: Instant,
    ) -> bool {
        let Some((at, last)) = &self.last else { return false };
        if check.may_hide_outage {
            return last.position != check.position;
        }
        // The store's count wins: a trigger can discard what the relay believes it has settled.
        if let Some((before, after)) = last.published.zip(check.published) {
            return before != after;
        }
        let moved = match (&last.position, &check.position, last.oldest_due.zip(check.oldest_due)) {
            (Some(before), Some(after), _) => before != after,
            (.., Some((before, after))) => after + AGE_TOLERANCE < before + (now - *at),
            _ => false,
        };
        settled != self.settled || (moved && !is_failing)
    }

    /// Returns how long the same transaction has held the blocking lock.
    fn track_lock(&mut self, fault: Option<&Stall>, now: Instant) -> Option<Duration> {
        let before = self.lock.take();
        let holder = &fault.filter(|fault| fault.cause == StallCause::Locked)?.blocker;
        let since = before.filter(|(_, before)| before == holder).map_or(now, |(at, _)| at);
        self.lock = Some((since, holder.clone()));
        Some(now - since)
    }
}

fn explain(check: ProgressCheck, relay: Option<RelayView>, waited: Duration) -> Stall {
    let unknown = || {
        let detail = format!("messages are due, and none was published in the last {waited:.0?}");
        Stall::new(StallCause::Unknown, detail)
    };
    let mut hint = check.fault.or(check.hint);
    if check.may_hide_outage && hint.as_ref().is_none_or(|hint| hint.cause != StallCause::Target) {
        let age = check.oldest_due.unwrap_or(waited);
        let detail = format!("a message has waited {age:.0?} for a target that is down or slow");
        hint = Some(Stall::new(StallCause::Target, detail));
    }
    let Some(relay) = relay else { return hint.unwrap_or_else(unknown) };
    match (
        relay.failure,
        hint.filter(|hint| !matches!(hint.cause, StallCause::NoRelay | StallCause::Unknown)),
    ) {
        // The relay only sees its calls time out; the store knows who blocks them.
        (Some(Stall { cause: StallCause::Store | StallCause::Locked, .. }), Some(hint))
            if hint.blocker.is_some() =>
        {
            hint
        }
        (Some(stall), _) | (None, Some(stall)) => stall,
        (None, None) if relay.is_publishing => {
            Stall::new(StallCause::Target, "publishes are waiting for a response")
        }
        (None, None) => unknown(),
    }
}
