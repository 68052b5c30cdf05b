//! Makes the ticks of a worker's schedules.
//!
//! There is no leader. Every worker wakes when a tick is due by the database's clock, and the first write wins.

mod manual;
mod rules;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, timeout, timeout_at};

pub use manual::{run_now, run_tick};

use self::rules::Position;
use super::setup::Setup;
use crate::error::{ErrorKind, Result};
use crate::relay::local_worker::Arrival;
use crate::schedule::Tick;
use crate::store::delivery::{DeliveryRow, Line, ScheduleStore, Transition};
use crate::time::between;

/// One query reads all schedules this often, in case a clock has jumped.
const REFRESH_EVERY: Duration = Duration::from_secs(10);
/// The wait after a failure, and between checks of a tick that waits for another worker's run.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Replicas wake about this far apart, so that most find the tick made and need not write.
const STAGGER: Duration = Duration::from_millis(15);

pub(super) async fn run(
    setup: &Setup,
    arrivals: mpsc::Sender<Arrival>,
    stop: impl Future<Output = ()>,
) {
    let Some(ticker) = Ticker::new(setup) else { return };
    tokio::select! {
        biased;
        () = stop => {}
        () = ticker.run(arrivals) => {}
    }
}

/// No new tick replaces one whose period has reached its cap. That tick is retried at the next scheduled time
/// instead, so this returns how long it is until then.
pub(super) fn backoff_max(setup: &Setup, row: &DeliveryRow) -> Option<Duration> {
    let subscriber = setup.subscriber(&row.subscriber)?;
    let schedule = subscriber.schedule.as_ref()?;
    let tick = Tick::of(&row.message().ok()?).ok()?;
    if tick.at < rules::period_end_max(schedule, tick.since, subscriber.period_max?)? {
        return None;
    }

    let now = setup.clock.now();
    Some(between(now, schedule.next_after(now)?))
}

struct Timer<'a> {
    position: Position<'a>,
    check_at: Instant,
    /// A due tick waits for an earlier one to end.
    is_waiting: bool,
}

pub(super) struct Ticker<'a> {
    setup: &'a Setup,
    store: &'a dyn ScheduleStore,
    timers: BTreeMap<&'a str, Timer<'a>>,
    refresh_at: Instant,
}

impl<'a> Ticker<'a> {
    /// `None` for a worker without schedules.
    pub(super) fn new(setup: &'a Setup) -> Option<Self> {
        let now = Instant::now();
        let timers = BTreeMap::from_iter(setup.subscribers.iter().filter_map(|one| {
            let position = Position::new(one.schedule.as_ref()?, one.period_max);
            Some((one.name.as_str(), Timer { position, check_at: now, is_waiting: false }))
        }));
        let store = setup.deliveries.schedules().filter(|_| !timers.is_empty())?;
        Some(Self { setup, store, timers, refresh_at: now })
    }

    /// Runs until it is dropped.
    async fn run(mut self, arrivals: mpsc::Sender<Arrival>) {
        loop {
            let turn = timeout(STAGGER, self.setup.idle_turn.lock()).await;
            match self.check().await {
                // If the engine is too busy to hear of the ticks, its next poll finds them.
                Ok(ticked) => drop(arrivals.try_send(Arrival::FannedOut(ticked))),
                Err(error) => self.setup.store_failed(error),
            }
            drop(turn);
            let next =
                self.timers.values().map(|one| one.check_at).fold(self.refresh_at, Instant::min);
            let others = self.setup.replicas.load(Ordering::Relaxed).saturating_sub(1).min(50);
            let next = next + STAGGER.mul_f64(others as f64 * fastrand::f64());
            if timeout_at(next, self.setup.tick_ended.notified()).await.is_ok() {
                self.timers
                    .values_mut()
                    .filter(|one| one.is_waiting)
                    .for_each(|one| one.check_at = Instant::now());
            }
        }
    }

    /// Registers new schedules, and makes the ticks that are due. Returns the schedules that got a tick.
    pub(super) async fn check(&mut self) -> Result<BTreeSet<String>> {
        let (due, mut ticked) = (self.take_due(Instant::now()), BTreeSet::new());
        if due.is_empty() {
            return Ok(ticked);
        }
        let mut states = self.store.read_schedules(&due).await?;
        let read_at = Instant::now();
        // Replicas that wake together then work on different schedules.
        fastrand::shuffle(&mut states);
        for state in states {
            let Some(timer) = self.timers.get_mut(state.row.name.as_str()) else { continue };
            if let Some(tick) = rules::delayed_after_commit(&state) {
                self.setup.deliveries.update(&[Transition::Hasten.of(tick)]).await?;
            }

            let plan = timer.position.plan(&state, self.setup.makes_ticks)?;
            if let Some(change) = plan.change {
                match self.store.change_schedule(&change).await {
                    Ok(true) => ticked.extend(change.tick.map(|_| change.row.name)),
                    Ok(false) => continue,
                    // One locked schedule must not stop the others.
                    Err(error) if error.kind() == ErrorKind::Locked => {
                        self.setup
                            .store_failed(error.subject(format!("schedule {:?}", change.row.name)));
                        continue;
                    }
                    Err(error) => return Err(error),
                }
            }
            let due_in = if self.setup.makes_ticks {
                between(state.now, plan.next_at)
            } else {
                Duration::MAX
            };
            timer.is_waiting = due_in.is_zero();
            if !timer.is_waiting {
                timer.check_at = read_at + due_in.min(REFRESH_EVERY * 2);
            }
        }
        Ok(ticked)
    }

    /// Returns the names and lines to read. Each is checked again soon, unless this check finds its next time.
    fn take_due(&mut self, now: Instant) -> Vec<(&'a str, i64)> {
        let is_refresh = now >= self.refresh_at;
        if is_refresh {
            self.refresh_at = now + REFRESH_EVERY;
        }
        let mut due = Vec::new();
        for (name, timer) in
            self.timers.iter_mut().filter(|(_, one)| is_refresh || one.check_at <= now)
        {
            timer.check_at = now + RETRY_AFTER;
            due.push((*name, Line::of_schedule(name).0));
        }
        due
    }
}
