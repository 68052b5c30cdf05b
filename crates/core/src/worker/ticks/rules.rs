//! Decides when a schedule gets a tick, and which period that tick stands for.

use std::time::Duration;

use crate::error::Result;
use crate::schedule::{Schedule, Tick, just_before};
use crate::store::delivery::{
    DeliveryRow, Line, NewTick, ScheduleChange, ScheduleRow, ScheduleState, Stage, Wait,
};
use crate::time::{Timestamp, between};
use crate::worker::suspects;

/// If the clock is set back by less than this, the schedule waits for it. Beyond this, the schedule starts anew.
const CLOCK_CORRECTION: Duration = Duration::from_secs(3_600);

/// The least time between two warnings of a growing period.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// One worker's view of a schedule. During a deploy, other workers may have another definition.
pub(super) struct Position<'a> {
    schedule: &'a Schedule,
    period_max: Option<Duration>,
    /// This definition's times count only after this instant.
    counts_after: Option<Timestamp>,
    warned_at: Option<Timestamp>,
}

pub(super) struct Plan {
    pub(super) change: Option<ScheduleChange>,
    /// The next tick's time. It has passed if that tick waits for an earlier one.
    pub(super) next_at: Timestamp,
}

impl<'a> Position<'a> {
    pub(super) fn new(schedule: &'a Schedule, period_max: Option<Duration>) -> Self {
        Self { schedule, period_max, counts_after: None, warned_at: None }
    }

    pub(super) fn plan(&mut self, state: &ScheduleState, makes_ticks: bool) -> Result<Plan> {
        let mut row = self.with_own_definition(state);

        let mut tick = None;
        if makes_ticks
            && !is_busy(state)
            && let Some(at) = self.due_time(&row, state)
        {
            tick = Some(advance(&mut row, state, at)?);
            row.next_at = self.next_after(at);
            self.warn_of_growth(&row, state);
        }

        Ok(Plan { next_at: row.next_at, change: (row != state.row).then(|| change(row, tick)) })
    }

    /// The stored row, with this worker's definition and its first time that has no tick.
    fn with_own_definition(&mut self, state: &ScheduleState) -> ScheduleRow {
        let now = state.now;
        let mut row = ScheduleRow { definition: self.schedule.to_string(), ..state.row.clone() };

        let is_corrected = between(now, covered_until(&row)) > CLOCK_CORRECTION;
        if is_corrected {
            tracing::warn!(
                event = "schedule_reset",
                subscriber = row.name,
                "the database's clock was set back, so the schedule starts anew"
            );
        }
        if row.version == 0 || is_corrected {
            row.last_at = None;
            row.since = self.schedule.latest(now).unwrap_or(now);
            self.counts_after = Some(now);
        } else if row.definition == state.row.definition {
            // A cap can move the position back, to times before this worker's start.
            self.counts_after = self.counts_after.min(Some(just_before(row.next_at)));
        }

        // A changed definition counts from now, unless the stored one has missed a tick.
        let counts_after = self.counts_after.unwrap_or(just_before(row.next_at)).min(now);
        self.counts_after = Some(counts_after);
        row.next_at = self.next_after(counts_after.max(covered_until(&row)));
        row
    }

    /// The `at` of the tick to make now, if there is one.
    fn due_time(&self, row: &ScheduleRow, state: &ScheduleState) -> Option<Timestamp> {
        let since = period_start(row, state);
        let covered = covered_until(row);
        let end_max = self.period_max.and_then(|max| period_end_max(self.schedule, since, max));
        let end_max = end_max.unwrap_or(Timestamp::MAX);

        // The pending tick was made without the cap, so a shorter one replaces it.
        if covered > end_max && Some(between(since, covered)) > self.period_max {
            return Some(end_max);
        }
        if row.next_at > state.now || covered >= end_max {
            return None;
        }
        Some(self.schedule.latest(state.now).unwrap_or(state.now).min(end_max))
    }

    fn next_after(&self, time: Timestamp) -> Timestamp {
        self.schedule.next_after(time).unwrap_or(Timestamp::MAX)
    }

    /// Warns once a second failed tick in a row has been replaced.
    fn warn_of_growth(&mut self, row: &ScheduleRow, state: &ScheduleState) {
        let keeps_growing = self.period_max.is_none()
            && state
                .pending
                .as_ref()
                .is_some_and(|old| old.attempts > 0 && old.inherited.failures > 0);
        if !keeps_growing || self.warned_at.is_some_and(|at| between(at, state.now) < WARN_EVERY) {
            return;
        }

        self.warned_at = Some(state.now);
        tracing::warn!(
            event = "schedule_period_grows",
            subscriber = row.name,
            seconds = between(row.since, covered_until(row)).as_secs(),
            "each tick fails and leaves a longer period to the next; if a run has too much to do, \
             cap the period with the schedule's option period_max (periodMaxMs)"
        );
    }
}

/// The last scheduled time within the cap, or else the first one after `since`.
pub(super) fn period_end_max(
    schedule: &Schedule,
    since: Timestamp,
    period_max: Duration,
) -> Option<Timestamp> {
    let within_cap = schedule.latest(since.checked_add(period_max).ok()?)?;
    Some(within_cap.max(schedule.next_after(since)?))
}

/// A new tick takes over the period of a pending one.
fn period_start(row: &ScheduleRow, state: &ScheduleState) -> Timestamp {
    if state.pending.is_some() { row.since } else { covered_until(row) }
}

/// Where the last tick's period ends.
pub(super) fn covered_until(row: &ScheduleRow) -> Timestamp {
    row.last_at.unwrap_or(row.since)
}

/// Whether the schedule has a tick that a new one must not replace.
pub(super) fn is_busy(ScheduleState { now, row, pending, .. }: &ScheduleState) -> bool {
    let Some(pending) = pending else { return false };
    let is_held = match pending.stage() {
        Stage::Claimed | Stage::Quarantined => true,
        Stage::Queued(Wait::Throttle(until)) => until > *now,
        Stage::Queued(_) => false,
    };

    // The period of an older tick, which an operator has retried, cannot be joined to the next one.
    let is_older = pending.names.id != Tick::new(covered_until(row), row.since).id(&row.name);
    // Its next claim ends or quarantines it, without running the handler.
    let is_finished = pending.is_applied
        || pending.is_aborted
        || suspects::is_fatal(pending)
        || pending.awaits_quarantine();

    is_held || is_older || is_finished
}

/// A tick that has committed, but must wait for the claim that ends it. Its wait would delay the next tick.
pub(super) fn delayed_after_commit(state: &ScheduleState) -> Option<&DeliveryRow> {
    state.pending.as_ref().filter(|tick| {
        let is_queued = matches!(tick.stage(), Stage::Queued(Wait::Handler | Wait::Backoff(_)));
        is_queued && tick.is_applied && tick.run_at > state.now
    })
}

/// Moves the row to a new tick, which takes over the period of a pending one. The schedule must not be busy.
pub(super) fn advance(
    row: &mut ScheduleRow,
    state: &ScheduleState,
    at: Timestamp,
) -> Result<NewTick> {
    let replaces = state.pending.clone();
    let tick = Tick::new(at, period_start(row, state));
    row.last_at = Some(tick.at);
    row.since = tick.since;

    // If no tick ever gets a handler, the wait must keep growing, so that an alert fires.
    let untried = replaces.as_ref().filter(|old| old.is_untried());
    let sent_at = untried.map_or(state.now, |old| old.sent_at);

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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::delivery::DeliveryState;

    const TWO_HOURS: Option<Duration> = Some(Duration::from_secs(7_200));

    fn minute(number: i64) -> Timestamp {
        Timestamp::from_second(number * 60).unwrap()
    }

    fn hourly() -> Schedule {
        Schedule::every(Duration::from_secs(3_600)).unwrap()
    }

    /// An hourly schedule at minute 330, with a waiting tick for the given minutes.
    fn waiting_tick(since: i64, at: i64) -> ScheduleState {
        let row = ScheduleRow {
            name: "report".to_owned(),
            definition: hourly().to_string(),
            next_at: hourly().next_after(minute(at)).unwrap(),
            last_at: Some(minute(at)),
            since: minute(since),
            version: 1,
        };

        let mut pending = DeliveryRow { sent_at: minute(at), ..DeliveryRow::default() };
        pending.names.id = Tick::new(minute(at), minute(since)).id(&row.name);

        ScheduleState { now: minute(330), row, pending: Some(pending), ..ScheduleState::default() }
    }

    fn next_tick(state: &ScheduleState, period_max: Option<Duration>) -> Option<NewTick> {
        Position::new(&hourly(), period_max).plan(state, true).unwrap().change?.tick
    }

    fn replacement_after(edit: impl FnOnce(&mut DeliveryRow)) -> Option<NewTick> {
        let mut state = waiting_tick(0, 60);
        edit(state.pending.as_mut().unwrap());
        next_tick(&state, None)
    }

    #[test]
    fn no_tick_takes_over_the_period_of_an_aborted_one() {
        assert!(replacement_after(|tick| tick.is_aborted = true).is_none());
    }

    #[test]
    fn only_an_untried_tick_passes_on_its_send_time() {
        let of_untried = replacement_after(|_| {}).unwrap();
        assert_eq!(of_untried.sent_at, minute(60));

        let of_failed = replacement_after(|tick| tick.state = DeliveryState::Retrying).unwrap();
        assert_eq!(of_failed.sent_at, minute(330));
    }

    #[test]
    fn an_applied_or_older_tick_is_not_replaced() {
        assert!(replacement_after(|tick| tick.is_applied = true).is_none());

        let older_id = Tick::new(minute(0), minute(-60)).id("report");
        assert!(replacement_after(|tick| tick.names.id = older_id).is_none());
    }

    #[test]
    fn a_committed_tick_waits_only_for_its_worker_or_its_throttle() {
        let is_hastened = |edit: fn(&mut DeliveryRow)| {
            let mut state = waiting_tick(0, 60);
            let tick = state.pending.as_mut().unwrap();
            tick.state = DeliveryState::Retrying;
            tick.is_applied = true;
            tick.run_at = minute(331);

            edit(tick);
            delayed_after_commit(&state).is_some()
        };

        assert!(is_hastened(|_| {}));
        assert!(is_hastened(|tick| tick.state = DeliveryState::Waiting));
        assert!(!is_hastened(|tick| tick.is_applied = false));
        assert!(!is_hastened(|tick| tick.run_at = minute(330)));
        assert!(!is_hastened(|tick| tick.claim = Some(1)));
        assert!(!is_hastened(|tick| tick.queue = "report throttle:1".to_owned()));
    }

    #[test]
    fn a_throttled_tick_is_replaced_only_after_its_pause() {
        for (until, is_replaced) in [(330, true), (331, false)] {
            let replacement = replacement_after(|tick| {
                tick.state = DeliveryState::Retrying;
                tick.queue = format!("report throttle:{}", minute(until).as_millisecond());
                tick.run_at = minute(until);
            });
            assert_eq!(replacement.is_some(), is_replaced, "{until}");
        }
    }

    #[test]
    fn a_tick_that_fills_its_cap_is_kept() {
        assert!(next_tick(&waiting_tick(0, 60), TWO_HOURS).is_some());
        assert!(next_tick(&waiting_tick(0, 120), TWO_HOURS).is_none());

        // An operator's run can end between two scheduled times.
        assert!(next_tick(&waiting_tick(30, 150), TWO_HOURS).is_none());
        assert!(next_tick(&waiting_tick(30, 151), TWO_HOURS).is_some());
    }

    #[test]
    fn a_worker_continues_a_period_that_another_has_split() {
        let schedule = hourly();
        let mut position = Position::new(&schedule, TWO_HOURS);
        position.plan(&waiting_tick(0, 300), false).unwrap();

        let after_first_step = ScheduleState { pending: None, ..waiting_tick(0, 120) };
        let row = position.plan(&after_first_step, true).unwrap().change.unwrap().row;
        assert_eq!((row.since, row.last_at), (minute(120), Some(minute(240))));
    }
}
