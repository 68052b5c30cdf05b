//! Decides when a schedule gets a tick, and which period that tick stands for.

use std::time::Duration;

use crate::error::Result;
use crate::schedule::{Schedule, Tick, just_before};
use crate::store::delivery::{
    DeliveryRow, DeliveryState, Line, NewTick, Queue, QueueKind, ScheduleChange, ScheduleRow,
    ScheduleState,
};
use crate::time::{Timestamp, between};

/// If the clock is set back by less than this, the schedule waits for it. Beyond this, the schedule starts anew.
const CLOCK_CORRECTION: Duration = Duration::from_secs(3_600);

/// One worker's view of a schedule. During a deploy, other workers may have another definition.
pub(super) struct Position<'a> {
    schedule: &'a Schedule,
    /// This definition's times count only after this instant.
    counts_after: Option<Timestamp>,
}

pub(super) struct Plan {
    pub(super) change: Option<ScheduleChange>,
    /// The next tick's time. It has passed if that tick waits for an earlier one.
    pub(super) next_at: Timestamp,
}

impl<'a> Position<'a> {
    pub(super) fn new(schedule: &'a Schedule) -> Self {
        Self { schedule, counts_after: None }
    }

    pub(super) fn plan(&mut self, state: &ScheduleState, makes_ticks: bool) -> Result<Plan> {
        let (now, schedule) = (state.now, self.schedule);
        let next_after = |time| schedule.next_after(time).unwrap_or(Timestamp::MAX);
        let latest = || schedule.latest(now).unwrap_or(now);
        let mut row = ScheduleRow { definition: schedule.to_string(), ..state.row.clone() };
        let is_corrected = between(now, covered_until(&row)) > CLOCK_CORRECTION;
        if is_corrected {
            tracing::warn!(
                event = "schedule_reset",
                subscriber = row.name,
                "the database's clock was set back, so the schedule starts anew"
            );
        }
        if row.version == 0 || is_corrected {
            (row.last_at, row.since, self.counts_after) = (None, latest(), Some(now));
        }
        // A changed definition counts from now, unless the stored one has missed a tick.
        let counts_after = self.counts_after.unwrap_or(just_before(row.next_at)).min(now);
        self.counts_after = Some(counts_after);
        row.next_at = next_after(counts_after.max(covered_until(&row)));

        let mut tick = None;
        if makes_ticks && row.next_at <= now && !is_busy(state) {
            tick = Some(advance(&mut row, state, latest())?);
            row.next_at = next_after(now);
        }
        Ok(Plan { next_at: row.next_at, change: (row != state.row).then(|| change(row, tick)) })
    }
}

/// Where the next tick's period begins.
pub(super) fn covered_until(row: &ScheduleRow) -> Timestamp {
    row.last_at.unwrap_or(row.since)
}

/// Whether the schedule has a tick that a new one must not replace.
pub(super) fn is_busy(ScheduleState { now, row, pending }: &ScheduleState) -> bool {
    pending.as_ref().is_some_and(|one| {
        let is_throttled = one.run_at > *now
            && matches!(Queue::parse(&one.queue).kind, QueueKind::Throttled { .. });
        // The period of an older tick, which an operator has retried, cannot be joined to the next one.
        let is_older = one.names.id != Tick::new(covered_until(row), row.since).id(&row.name);
        one.claim.is_some() || one.is_applied || is_throttled || is_older
    })
}

/// Moves the row to a new tick, which takes over the period of a pending one. The schedule must not be busy.
pub(super) fn advance(
    row: &mut ScheduleRow,
    state: &ScheduleState,
    at: Timestamp,
) -> Result<NewTick> {
    let replaces = state.pending.clone();
    let tick = Tick::new(at, if replaces.is_some() { row.since } else { covered_until(row) });
    (row.last_at, row.since) = (Some(tick.at), tick.since);
    // If no tick ever gets a handler, the wait must keep growing, so that an alert fires.
    let is_unstarted = |one: &&DeliveryRow| one.state == DeliveryState::Waiting;
    let sent_at = replaces.as_ref().filter(is_unstarted).map_or(state.now, |one| one.sent_at);
    Ok(NewTick {
        message: tick.message(&row.name)?,
        line: Line::of_schedule(&row.name).0,
        sent_at,
        replaces,
    })
}

pub(super) fn change(row: ScheduleRow, tick: Option<NewTick>) -> ScheduleChange {
    ScheduleChange {
        expected_version: row.version,
        row: ScheduleRow { version: fastrand::i64(1..), ..row },
        tick,
    }
}
