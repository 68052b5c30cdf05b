//! The ticks that operators and tests ask for.

use super::rules;
use crate::backend::Store;
use crate::error::{Error, ErrorKind, Result};
use crate::schedule::Tick;
use crate::store::delivery::{Line, NewTick, ScheduleRow, ScheduleState};

const OPERATION: &str = "running a schedule";
/// How often a change is tried while workers keep changing the schedule first.
const TRIES: usize = 5;

/// Makes a tick for the present instant. It replaces a waiting tick, and the next tick's period starts where it ends.
///
/// # Errors
/// [`ErrorKind::NotFound`] for an unknown schedule, [`ErrorKind::Conflict`] while a tick is running, and database errors.
pub async fn run_now(store: &Store, name: &str) -> Result<Tick> {
    add(store, name, &|row, state| {
        if rules::is_busy(state) {
            return Err(Error::new(ErrorKind::Conflict, OPERATION)
                .detail("an earlier tick has not ended")
                .advice("try again once it has"));
        }
        let earliest = rules::covered_until(row).checked_add(Tick::PRECISION).unwrap_or(state.now);
        rules::advance(row, state, state.now.max(earliest))
    })
    .await
}

/// Gives a registered schedule this tick, without moving its position. It is for tests: see
/// [`without_timers`](crate::worker::WorkerBuilder::without_timers) and [`has_work`](crate::worker::has_work).
///
/// # Errors
/// [`ErrorKind::NotFound`] for an unknown schedule, and database errors.
pub async fn run_tick(store: &Store, name: &str, tick: Tick) -> Result<()> {
    let line = Line::of_schedule(name).0;
    add(store, name, &|_, state| {
        Ok(NewTick { message: tick.test_message(name)?, line, sent_at: state.now, replaces: None })
    })
    .await
    .map(drop)
}

type MakeTick<'a> = dyn Fn(&mut ScheduleRow, &ScheduleState) -> Result<NewTick> + Sync + 'a;

async fn add(store: &Store, name: &str, make: &MakeTick<'_>) -> Result<Tick> {
    let unknown = || {
        Error::new(ErrorKind::NotFound, OPERATION)
            .detail("there is no schedule with this name")
            .advice("`sendoff subscribers` lists them")
    };
    let deliveries = store.deliveries()?;
    let store = deliveries.schedules().ok_or_else(unknown)?;
    for _ in 0..TRIES {
        let state = store.read_schedules(&[(name, Line::of_schedule(name).0)]).await?.pop();
        let state = state.filter(|state| state.row.version != 0).ok_or_else(unknown)?;
        let mut row = state.row.clone();
        let new = make(&mut row, &state)?;
        let tick = Tick::of(&new.message)?;
        if store.change_schedule(&rules::change(row, Some(new))).await? {
            return Ok(tick);
        }
    }
    Err(Error::new(ErrorKind::Conflict, OPERATION).detail("workers kept changing the schedule"))
}
