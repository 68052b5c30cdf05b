//! Starts, stops and harms the workers.

use std::sync::Arc;
use std::time::Duration;

use sendoff_core::Worker;
use sendoff_core::relay::{RelaySettings, Routes};
use sendoff_core::schedule::Schedule;
use sendoff_core::worker::{Isolation, Subscriber};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::broker;
use crate::database::Database;
use crate::entries::{Fault, Feature, Intake, Setting};
use crate::handler::Model;
use crate::ledger::{NEVER, Process};
use crate::limits::{self, Limits};
use crate::link::Link;
use crate::scenario::Definition;
use crate::signal::Signal;
use crate::simulated::SimulatedSqlite;
use crate::world::World;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Life {
    Running,
    Frozen(Duration),
    /// The application is dead, and its relay releases its deliveries.
    Crashed,
    Killed,
}

/// What a worker and its handlers share.
#[derive(Debug, Clone)]
pub(crate) struct Host {
    pub(crate) world: Arc<World>,
    pub(crate) life: Arc<Signal<Life>>,
    /// The worker's place in the ledger.
    pub(crate) process: usize,
    pub(crate) is_first_deploy: bool,
    version: usize,
    makes_ticks: bool,
}

/// A worker that is started again whenever it dies.
struct Replica {
    life: Arc<Signal<Life>>,
    stop: watch::Sender<bool>,
    supervisor: JoinHandle<()>,
}

pub(crate) struct Fleet {
    world: Arc<World>,
    replicas: Vec<Replica>,
    version: usize,
    is_first_deploy: bool,
}

impl Fleet {
    pub(crate) async fn start(world: &Arc<World>) -> Self {
        let mut fleet =
            Self { world: world.clone(), replicas: Vec::new(), version: 0, is_first_deploy: true };
        fleet.host(0).worker().register().await.unwrap();
        fleet.deploy().await;
        fleet
    }

    fn host(&self, place: usize) -> Host {
        Host {
            world: self.world.clone(),
            life: Arc::new(Signal::new(Life::Running)),
            process: 0,
            is_first_deploy: self.is_first_deploy,
            version: self.version,
            makes_ticks: place != 1 || !self.world.scenario.has(Feature::WithoutTicks),
        }
    }

    /// Replaces the replicas one at a time, so that both versions run for a while.
    async fn deploy(&mut self) {
        let mut old = std::mem::take(&mut self.replicas).into_iter();

        for place in 0..self.world.scenario.workers {
            let host = self.host(place);
            let stop = watch::Sender::new(false);
            self.replicas.push(Replica {
                life: host.life.clone(),
                supervisor: tokio::spawn(host.supervise(stop.subscribe())),
                stop,
            });

            if let Some(replica) = old.next() {
                self.world.watch_for(self.world.beats(1)).await;
                replica.stop.send_replace(true);
                replica.supervisor.await.unwrap();
            }
        }
        self.is_first_deploy = false;
    }

    pub(crate) async fn stop(&mut self) {
        for replica in &self.replicas {
            replica.stop.send_replace(true);
        }
        for replica in self.replicas.drain(..) {
            replica.supervisor.await.unwrap();
        }
    }

    pub(crate) async fn suffer(&mut self, fault: Fault) {
        let world = self.world.clone();
        let start = world.ledger().note(format!("fault: {fault:?}"));
        let length = fastrand::choice([world.beats(1), world.lease() * 2]).unwrap();
        let victim = fastrand::choice(&self.replicas).unwrap();

        let mut remaining = Duration::ZERO;
        match fault {
            Fault::Kill => victim.life.set(Life::Killed),
            Fault::Freeze if *victim.life.get() != Life::Running => return,
            Fault::Freeze => {
                victim.life.set(Life::Frozen(length));
                remaining = length;
            }
            Fault::Outage | Fault::LostReplies | Fault::TargetOutage => remaining = length,
            Fault::Restart => self.deploy().await,
            Fault::NewOptions | Fault::NewTopics => {
                self.version += 1;
                self.deploy().await;
            }
            Fault::DaysPass => {
                self.stop().await;
                sleep(Duration::from_secs(if world.is_virtual() { 2 * 86_400 } else { 2 })).await;
                self.deploy().await;
            }
            Fault::ClockSetBack => {
                let lag = world.beats(3);
                match &world.database {
                    Database::Memory(memory) => memory.set_time(world.clock.now() - lag),
                    Database::SimulatedSqlite(_) => SimulatedSqlite::set_lag(lag),
                    _ => return,
                }
                remaining = NEVER;
            }
        }

        let mut ledger = world.ledger();
        let end = ledger.now() + remaining;
        ledger.faults.push((fault, start..end));
        ledger.reach(fault);
    }
}

impl Host {
    async fn supervise(mut self, stop: watch::Receiver<bool>) {
        while !*stop.borrow() {
            self.life.set(Life::Running);
            self.record_start();
            self.run(stop.clone()).await;
            self.record_end();

            if !*stop.borrow() {
                sleep(self.world.beats(1)).await;
            }
        }
    }

    async fn run(&self, mut stop: watch::Receiver<bool>) {
        let mut state = *self.life.get();
        let mut running = Box::pin(self.worker().run(async {
            tokio::select! {
                biased;
                _ = stop.wait_for(|stops| *stops) => {}
                () = self.crashed() => {}
            }
        }));

        loop {
            tokio::select! {
                biased;
                () = self.life.until(|life| *life != state) => {}
                _ = &mut running => return,
            }

            state = *self.life.get();
            match state {
                Life::Killed => return,
                Life::Frozen(time) => sleep(time).await,
                Life::Running | Life::Crashed => {}
            }
        }
    }

    pub(crate) async fn crashed(&self) {
        self.life.until(|life| *life == Life::Crashed).await;
    }

    fn record_start(&mut self) {
        let version = self.version;
        let mut ledger = self.world.ledger();
        self.process = ledger.processes.len();

        let now = ledger.note(format!("worker {} starts with version {version}", self.process));
        ledger.processes.push(Process { version, span: now..NEVER });
    }

    fn record_end(&self) {
        let life = *self.life.get();
        let mut ledger = self.world.ledger();
        let now = ledger.note(format!("worker {} ends: {life:?}", self.process));
        ledger.processes[self.process].span.end = now;

        if matches!(life, Life::Crashed | Life::Killed) {
            // The relay outlives a crashed application for a moment.
            let mut calls = ledger.calls.iter();
            let crash = calls.find(|call| call.process == self.process && call.has_crashed());
            let died_at = crash.map_or(now, |call| call.span.end);
            ledger.faults.push((Fault::Kill, died_at..now));
        }
    }

    fn worker(&self) -> Worker {
        let world = &self.world;
        let store = if world.scenario.is_pooled {
            world.database.open_as_pooled()
        } else {
            world.database.open()
        };
        let link = Arc::new(Link {
            world: world.clone(),
            store: store.deliveries().unwrap(),
            process: self.process,
        });
        let settings = RelaySettings {
            lease: world.lease(),
            publish_timeout: world.lease() * 9 / 10,
            poll: world.beats(1),
            cancel_after: world.beats(2),
            ..RelaySettings::default()
        };

        let mut builder = Worker::builder(&store.with_deliveries(link.clone()))
            .unwrap()
            .settings(settings)
            .clock(world.clock.clone())
            .stop_timeout(world.beats(2))
            .concurrency(world.scenario.concurrency);
        if world.scenario.has(Feature::Target) {
            builder = builder.routes(Routes::single(link).unless_subscribed().resolving_members());
        }
        if world.scenario.intake.contains(&Intake::SmallBacklog) {
            builder = builder.intake_backlog_max(world.scenario.few_rows(3) as u64);
        }
        if !self.makes_ticks {
            builder = builder.without_ticks();
        }

        for definition in &world.scenario.versions[self.version] {
            builder = builder.subscribe(self.subscriber(definition));
        }
        builder.build().unwrap()
    }

    fn subscriber(&self, definition: &Definition) -> Subscriber {
        let model = |is_give_up| {
            Arc::new(Model { host: self.clone(), definition: definition.clone(), is_give_up })
        };

        let mut subscriber = if definition.is_schedule() {
            let schedule = match self.world.interval(definition) {
                interval if interval.as_secs() == 60 => Schedule::cron("* * * * *"),
                interval => Schedule::every(interval),
            };
            Subscriber::scheduled_with_handler(definition.name, schedule.unwrap(), model(false))
        } else {
            Subscriber::with_handler(definition.name, &definition.topics, model(false))
        }
        .unwrap();

        if self.world.scenario.readers().contains(&definition.name) {
            subscriber = subscriber.broker(broker::subscribe(&self.world));
        }
        for (&setting, &value) in &definition.settings {
            let time = self.world.beats(value);
            subscriber = match setting {
                Setting::Every | Setting::Cron | Setting::NoTransaction | Setting::BatchMax => {
                    subscriber
                }
                Setting::PeriodMax => subscriber.period_max(time),
                Setting::Concurrency => subscriber.concurrency(value as usize),
                Setting::Timeout => subscriber.timeout(time),
                Setting::Isolation => subscriber.isolation(match value {
                    1 => Isolation::ReadCommitted,
                    2 => Isolation::RepeatableRead,
                    _ => Isolation::Serializable,
                }),
                Setting::AttemptsMax => subscriber.attempts_max(value),
                Setting::BackoffFirst => subscriber.backoff_first(time),
                Setting::BackoffMax => subscriber.backoff_max(time),
                Setting::Continue => subscriber.continue_after_give_up(),
                Setting::Latest => subscriber.latest(),
                Setting::Wait => subscriber.wait(time),
                Setting::OnGiveUp => subscriber.on_give_up_with_handler(model(true)),
                Setting::DiscardAfter => {
                    subscriber.discard_after(self.world.discard_after(definition).unwrap())
                }
            };
        }
        self.with_limits(subscriber, definition.limits)
    }

    fn with_limits(&self, mut subscriber: Subscriber, limits: Limits) -> Subscriber {
        if let Some(bound) = limits.shared {
            subscriber = subscriber.limit(bound.to_limit(&self.world));
        }
        if limits.has_groups {
            subscriber = subscriber.group_by(limits::HEADER);
        }
        if let Some(bound) = limits.per_group {
            subscriber = subscriber.group_limit(bound.to_limit(&self.world));
        }
        subscriber
    }
}
