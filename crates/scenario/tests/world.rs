//! Plays a scenario on a store.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use sendoff_core::backend::Store;
use sendoff_core::store::Retention;
use sendoff_core::store::delivery::Subscribers;
use sendoff_core::time::{Clock, Timestamp};
use tokio::time::{Instant, sleep_until};

use crate::broker::Log;
use crate::database::{Backend, Database};
use crate::entries::{Fault, Feature, Setting};
use crate::fleet::Fleet;
use crate::ledger::Ledger;
use crate::scenario::{Definition, Event, RETIRED, Scenario, TOPICS};
use crate::signal::Signal;
use crate::{details, operator, recovery, sender, view};

/// Longer than any scenario.
const RETENTION: Duration = Duration::from_secs(30 * 86_400);

#[derive(Debug)]
pub(crate) struct World {
    pub(crate) scenario: Scenario,
    pub(crate) database: Database,
    /// The operator's connection, which no fault touches.
    pub(crate) store: Store,
    pub(crate) clock: Clock,
    /// The time of the ledger's first moment.
    pub(crate) origin: Timestamp,
    /// True once every handler succeeds.
    pub(crate) is_healed: Signal<bool>,
    pub(crate) broker: Signal<Log>,
    ledger: Mutex<Ledger>,
}

impl World {
    pub(crate) async fn new(backend: Backend, scenario: Scenario) -> Arc<Self> {
        let clock = if backend.is_virtual() { Clock::tokio() } else { Clock::system() };
        let database = Database::create(backend, &clock).await;
        let store = database.open_for_operator();
        store.admin().migrate().await.unwrap();
        if let Database::Postgres(_, pool) = &database {
            let set = sqlx::query("SELECT sendoff.wake_on_send($1)").bind(scenario.wakes_on_send);
            set.execute(pool).await.unwrap();
        }

        let deliveries = store.deliveries().unwrap();
        let kept_for = if scenario.has(Feature::NoOutcomes) { Duration::ZERO } else { RETENTION };
        deliveries.history_retention(Some(kept_for)).await.unwrap();
        if let Ok(retention) = store.retention() {
            retention.set_retention(Retention::KeepFor(RETENTION)).await.unwrap();
        }
        if scenario.has(Feature::RetiredSubscriber) {
            let retired = Subscribers::one(RETIRED, vec![TOPICS[1].parse().unwrap()]);
            deliveries.register(&retired, Duration::MAX).await.unwrap();
        }

        let mut ledger = Ledger::default();
        scenario.features.iter().for_each(|feature| ledger.reach(*feature));
        scenario.intake.iter().for_each(|entry| ledger.reach(*entry));
        scenario.loads.iter().for_each(|load| ledger.reach(*load));
        ledger.now();

        Arc::new(Self {
            origin: clock.now(),
            is_healed: Signal::new(false),
            broker: Signal::default(),
            ledger: Mutex::new(ledger),
            scenario,
            database,
            store,
            clock,
        })
    }

    pub(crate) async fn play(self: Arc<Self>) {
        let mut fleet = Fleet::start(&self).await;

        for (tenths, event) in &self.scenario.events {
            self.watch_for(self.beats(*tenths) / 10).await;
            match event {
                Event::Send(drafts) => sender::send(&self, drafts).await,
                Event::Publish(drafts) => sender::publish(&self, drafts),
                Event::FanOut(plans, drafts) => sender::fan_out(&self, plans, drafts).await,
                Event::Command(command) => operator::run(&self, *command).await,
                Event::Fault(fault) => fleet.suffer(*fault).await,
            }
        }

        self.watch_for(self.beats(self.scenario.aftermath)).await;

        // Few messages are unfinished after the recovery. Heavy traffic takes too long to read twice.
        if self.scenario.loads.is_empty() {
            details::take_census(&self).await;
        }
        recovery::run(&self, fleet).await;
    }

    /// Waits, and takes a view about every second.
    pub(crate) async fn watch_for(&self, time: Duration) {
        let second = Duration::from_secs(1);
        let end = Instant::now() + if self.is_virtual() { time } else { time.min(second) };

        while Instant::now() < end {
            sleep_until(end.min(Instant::now() + second)).await;

            let last = self.ledger().views.last().map(|view| view.at).unwrap_or_default();
            if self.ledger().now() > last + second / 2 {
                view::take(self).await;
            }
        }
    }

    pub(crate) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn is_virtual(&self) -> bool {
        matches!(self.database, Database::Memory(_) | Database::SimulatedSqlite(_))
    }

    pub(crate) fn beats(&self, count: u32) -> Duration {
        Duration::from_millis(if self.is_virtual() { 1_000 } else { 100 }) * count
    }

    pub(crate) fn time_of(&self, definition: &Definition, setting: Setting) -> Option<Duration> {
        definition.get(setting).map(|count| self.beats(count))
    }

    /// The time between a schedule's ticks. A run on a database cannot wait for a cron expression.
    pub(crate) fn interval(&self, schedule: &Definition) -> Duration {
        if self.is_virtual() && schedule.has(Setting::Cron) {
            return Duration::from_secs(60);
        }
        self.time_of(schedule, Setting::Every).unwrap().max(Duration::from_secs(1))
    }

    /// The option must be at least a second.
    pub(crate) fn discard_after(&self, definition: &Definition) -> Option<Duration> {
        Some(self.time_of(definition, Setting::DiscardAfter)?.max(Duration::from_secs(1)))
    }

    pub(crate) fn lease(&self) -> Duration {
        Duration::from_secs(if self.is_virtual() { 4 } else { 3 })
    }

    pub(crate) fn suffers(&self, fault: Fault) -> bool {
        let mut ledger = self.ledger();
        let now = ledger.now();
        ledger.faults.iter().any(|(other, span)| *other == fault && span.contains(&now))
    }
}
