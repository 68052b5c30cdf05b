//! Draws a scenario. Each seed leaves out half of the entries, so that the others meet often.
//!
//! Times are in *beats*. A beat is a second of virtual time, and less on a real database.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use fastrand::Rng;

use crate::entries::{
    Command, Conduct, Effect, Entry, Extent, Fault, Feature, Intake, Load, Plan, Setting, Shape,
    Victim,
};
use crate::limits::{self, Limits};
use crate::load;

pub(crate) const TOPICS: [&str; 2] = ["changed", "deleted"];
pub(crate) const OTHER_TOPIC: &str = "other";
pub(crate) const CONTINUATION_TOPIC: &str = "finished";
pub(crate) const KEYS: [&str; 3] = ["ada", "bob", "cy"];
pub(crate) const RETIRED: &str = "retired";
pub(crate) const FINISHER: &str = "finisher";
/// The name and the topic of the subscriber that reads from the broker.
pub(crate) const REMOTE: &str = "remote";
/// The subscriber that shares the queue of [`REMOTE`].
const SHARER: &str = "sharer";
/// One in this many seeds has heavy traffic, which takes far longer to play and check.
const HEAVY_EVERY: u64 = 11;
/// Making a database and running workers costs about as much as this many messages.
const COST_OF_A_RUN: usize = 200;

#[derive(Debug)]
pub(crate) struct Scenario {
    pub(crate) workers: usize,
    pub(crate) concurrency: usize,
    pub(crate) features: Vec<Feature>,
    /// Empty without a broker.
    pub(crate) intake: Vec<Intake>,
    pub(crate) loads: Vec<Load>,
    /// The subscribers at the start, and after each deploy that changes them.
    pub(crate) versions: Vec<Vec<Definition>>,
    /// Each event follows a wait, in tenths of a beat.
    pub(crate) events: Vec<(u32, Event)>,
    /// For how many further beats the handlers misbehave.
    pub(crate) aftermath: u32,
    /// Only PostgreSQL has this option.
    pub(crate) wakes_on_send: bool,
    /// The workers have `postgres.pooler = "prepared"`.
    pub(crate) is_pooled: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct Definition {
    pub(crate) name: &'static str,
    pub(crate) topics: Vec<&'static str>,
    pub(crate) settings: BTreeMap<Setting, u32>,
    pub(crate) limits: Limits,
    /// The first habit that applies decides what a call does.
    pub(crate) habits: Vec<(Conduct, Extent)>,
    pub(crate) give_up_habits: Vec<(Conduct, Extent)>,
}

#[derive(Debug)]
pub(crate) enum Event {
    Send(Vec<Draft>),
    Publish(Vec<Draft>),
    FanOut(Vec<Plan>, Vec<Draft>),
    Command(Command),
    Fault(Fault),
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Draft {
    pub(crate) topic: &'static str,
    pub(crate) key: &'static str,
    pub(crate) shape: Option<Shape>,
    /// The value of the header that names its group.
    pub(crate) tenant: Option<&'static str>,
    /// The size of the body.
    pub(crate) size: usize,
}

impl Definition {
    pub(crate) fn has(&self, setting: Setting) -> bool {
        self.settings.contains_key(&setting)
    }

    pub(crate) fn get(&self, setting: Setting) -> Option<u32> {
        self.settings.get(&setting).copied()
    }

    pub(crate) fn is_schedule(&self) -> bool {
        self.topics.is_empty()
    }

    pub(crate) fn continues_after_give_up(&self) -> bool {
        self.is_schedule() || self.has(Setting::Continue) || self.has(Setting::Latest)
    }
}

impl Scenario {
    pub(crate) fn draw(seed: u64) -> Self {
        let mut swarm = Swarm::new(seed);
        let mut versions = vec![swarm.subscribers()];
        let mut events = Vec::new();

        for _ in 0..swarm.rng.u32(12..32) {
            let event = swarm.event();
            if let Event::Fault(fault @ (Fault::NewOptions | Fault::NewTopics)) = event {
                versions.push(swarm.changed(versions.last().unwrap(), fault));
            }
            events.push((swarm.pick(&[0, 0, 1, 3, 10, 10, 30]), event));
        }

        // Some rules take a minute to apply.
        if swarm.rng.u8(..10) == 0 {
            let place = swarm.rng.usize(events.len() / 2..events.len());
            events[place].0 = 800;
        }

        let mut scenario = Self {
            intake: Vec::new(),
            loads: Vec::new(),
            workers: swarm.pick(&[1, 1, 1, 2, 2, 3]),
            concurrency: swarm.pick(&[1, 2, 4]),
            features: half(&mut swarm.rng),
            aftermath: if swarm.plight.is_some() { 20 } else { swarm.pick(&[0, 8]) },
            wakes_on_send: seed.is_multiple_of(2),
            is_pooled: seed % 4 == 1,
            versions,
            events,
        };

        let has_broker = seed.is_multiple_of(3);
        if seed.is_multiple_of(HEAVY_EVERY) {
            scenario.add_loads(has_broker, &mut swarm.rng);
        }
        if has_broker {
            scenario.add_broker(&mut swarm);
        }
        if swarm.rng.bool() {
            scenario.add_aborts(&mut swarm);
        }
        if swarm.rng.u8(..5) < 2 {
            limits::add(&mut scenario, &mut swarm.rng);
        }
        scenario
    }

    /// A message has many states in which it can be aborted, so aborts come more often than other commands.
    fn add_aborts(&mut self, swarm: &mut Swarm) {
        for _ in 0..swarm.rng.u32(2..14) {
            let command =
                if swarm.rng.u8(..6) == 0 { Command::AbortAndRollBack } else { Command::Abort };
            let place = swarm.rng.usize(1..=self.events.len());
            self.events.insert(place, (swarm.pick(&[0, 0, 1, 3]), Event::Command(command)));
        }
    }

    fn add_loads(&mut self, has_broker: bool, rng: &mut Rng) {
        let shares_transactions = self.versions[0][0].has(Setting::BatchMax);
        self.loads = half(rng);
        self.loads.retain(|load| match load {
            Load::IntakeBytes => has_broker,
            Load::BatchBytes => shares_transactions,
            _ => true,
        });

        for load in &self.loads {
            let place = rng.usize(..self.events.len());
            self.events.insert(place, (1, Event::Send(load::drafts(*load, rng))));
        }
    }

    /// Adds a subscriber that gets from a broker what the first one gets from the outbox.
    fn add_broker(&mut self, swarm: &mut Swarm) {
        self.intake = half(&mut swarm.rng);
        self.intake.push(Intake::Broker);

        for name in self.readers() {
            for version in &mut self.versions {
                version.push(Definition { name, topics: vec![REMOTE], ..version[0].clone() });
            }
        }

        let to_remote = |draft: &Draft| Draft {
            topic: REMOTE,
            shape: draft.shape.filter(|shape| matches!(shape, Shape::Keyless | Shape::Forwarded)),
            ..*draft
        };
        for (wait, event) in std::mem::take(&mut self.events) {
            let copy = match &event {
                Event::Send(drafts) => Some(Event::Publish(drafts.iter().map(to_remote).collect())),
                _ => None,
            };
            self.events.push((wait, event));
            self.events.extend(copy.map(|event| (0, event)));
        }
    }

    /// The subscribers that read from the broker, if there is one.
    pub(crate) fn readers(&self) -> &'static [&'static str] {
        if self.intake.contains(&Intake::SharedQueue) { &[REMOTE, SHARER] } else { &[REMOTE] }
    }

    /// The labels of the entries that it has drawn. Whether they take effect can depend on timing.
    pub(crate) fn drawn(&self) -> BTreeSet<&'static str> {
        let mut labels = BTreeSet::new();
        labels.extend(self.features.iter().map(|feature| feature.label()));
        labels.extend(self.intake.iter().map(|entry| entry.label()));
        labels.extend(self.loads.iter().map(|load| load.label()));
        labels.extend(limits::drawn(self).into_iter().map(Entry::label));

        for definition in self.versions.iter().flatten() {
            labels.extend(definition.settings.keys().map(|setting| setting.label()));
            for (conduct, extent) in &definition.habits {
                labels.extend([conduct.label(), extent.label()]);
            }
        }

        let shapes = |drafts: &[Draft]| {
            Vec::from_iter(drafts.iter().filter_map(|draft| draft.shape).map(Shape::label))
        };
        for (_, event) in &self.events {
            match event {
                Event::Send(drafts) | Event::Publish(drafts) => labels.extend(shapes(drafts)),
                Event::FanOut(plans, drafts) => {
                    labels.extend(plans.iter().map(|plan| plan.label()));
                    labels.extend(shapes(drafts));
                }
                Event::Command(command) => labels.extend([command.label()]),
                Event::Fault(fault) => labels.extend([fault.label()]),
            }
        }

        let victims = Victim::ALL.iter().filter(|victim| self.may_abort(**victim, &labels));
        let victims = Vec::from_iter(victims.map(|victim| victim.label()));
        let effects = Effect::ALL.iter().filter(|effect| self.may_have(**effect, &labels));
        let effects = Vec::from_iter(effects.map(|effect| effect.label()));

        labels.extend(victims.into_iter().chain(effects));
        labels
    }

    fn may_abort(&self, victim: Victim, drawn: &BTreeSet<&str>) -> bool {
        let causes: &[&str] = match victim {
            Victim::Delayed => &[Shape::Delayed.label()],
            Victim::Paused => &[Command::PauseSubscriber.label()],
            Victim::Retrying => &[Conduct::Fails.label(), Conduct::Postpones.label()],
            Victim::Quarantined => &[Conduct::Rejects.label(), Conduct::CannotDecode.label()],
            Victim::Member => &[Plan::Grows.label(), Plan::Unsealed.label(), Plan::Quorum.label()],
            Victim::Tick => &[Setting::Every.label()],
            Victim::Record => &[Intake::Broker.label()],
            Victim::Update => &[Setting::Latest.label()],
            _ => &[Command::Abort.label()],
        };
        drawn.contains(Command::Abort.label()) && causes.iter().any(|cause| drawn.contains(cause))
    }

    fn may_have(&self, effect: Effect, drawn: &BTreeSet<&str>) -> bool {
        let causes: &[&str] = match effect {
            Effect::ResultInTransaction => &[Feature::Results.label()],
            Effect::ResultWithoutTransaction => {
                &[Feature::Results.label(), Setting::NoTransaction.label()]
            }
            Effect::SuccessAfterAbort => &[Command::Abort.label(), Conduct::Slow.label()],
            Effect::FailureAfterAbort => &[Command::Abort.label(), Conduct::Hangs.label()],
            Effect::Expiry => &[Setting::DiscardAfter.label(), Conduct::Rejects.label()],
        };
        causes.iter().all(|cause| drawn.contains(cause))
    }

    /// About how much work it is, in messages.
    pub(crate) fn cost(&self) -> usize {
        let sends = self.events.iter().map(|(_, event)| match event {
            Event::Send(drafts) | Event::Publish(drafts) | Event::FanOut(_, drafts) => drafts.len(),
            Event::Command(_) | Event::Fault(_) => 0,
        });
        COST_OF_A_RUN + sends.sum::<usize>()
    }

    /// A limit on rows that its traffic overflows several times, but not hundreds of times.
    pub(crate) fn few_rows(&self, usual: usize) -> usize {
        if self.loads.iter().any(|load| load::is_busy_key(*load)) { usual * 50 } else { usual }
    }

    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    pub(crate) fn versions_of(&self, name: &str) -> impl Iterator<Item = &Definition> {
        self.versions.iter().flatten().filter(move |definition| definition.name == name)
    }
}

impl fmt::Display for Definition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:?} {:?} {:?}", self.name, self.topics, self.settings, self.habits)?;
        if self.limits != Limits::default() {
            write!(f, ", {:?}", self.limits)?;
        }
        if self.has(Setting::OnGiveUp) {
            write!(f, ", on give-up {:?}", self.give_up_habits)?;
        }
        Ok(())
    }
}

/// The entries that one seed draws from.
struct Swarm {
    rng: Rng,
    settings: Vec<Setting>,
    shapes: Vec<Shape>,
    plans: Vec<Plan>,
    conducts: Vec<Conduct>,
    extents: Vec<Extent>,
    commands: Vec<Command>,
    faults: Vec<Fault>,
    keys: &'static [&'static str],
    has_batches: bool,
    has_long_outage: bool,
    /// One thing goes wrong for long, and little else happens. Some rules need that much time to apply.
    plight: Option<Conduct>,
}

fn half<E: Entry>(rng: &mut Rng) -> Vec<E> {
    let mut entries = E::ALL.to_vec();
    entries.retain(|_| rng.bool());
    entries
}

impl Swarm {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed);

        let plights =
            [Conduct::Slow, Conduct::Hangs, Conduct::Fails, Conduct::Rejects, Conduct::Crashes];
        let plight = if rng.u8(..3) == 0 { rng.choice(plights) } else { None };

        // Faults excuse delays, so half of the seeds have none.
        let is_calm = plight.is_some() || rng.u8(..4) == 0;
        let faults = if is_calm { Vec::new() } else { half(&mut rng) };
        let mut commands = half(&mut rng);
        if plight.is_some() {
            rng.shuffle(&mut commands);
            commands.truncate(2);
        }

        Self {
            settings: half(&mut rng),
            shapes: half(&mut rng),
            plans: half(&mut rng),
            conducts: half(&mut rng),
            extents: half(&mut rng),
            commands,
            plight,
            keys: &KEYS[..rng.usize(1..=KEYS.len())],
            has_batches: rng.u8(..3) > 0,
            has_long_outage: faults.contains(&Fault::DaysPass),
            faults,
            rng,
        }
    }

    fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.rng.usize(..values.len())]
    }

    fn subscribers(&mut self) -> Vec<Definition> {
        let mut wanted = vec![("search", TOPICS.to_vec())];
        if self.rng.bool() {
            wanted.push(("email", TOPICS[..1].to_vec()));
        }
        if self.has_batches {
            wanted.push((FINISHER, vec![CONTINUATION_TOPIC]));
        }
        if self.settings.contains(&Setting::Every) {
            let names = &["report", "cleanup"][..self.rng.usize(1..=2)];
            wanted.extend(names.iter().map(|name| (*name, Vec::new())));
        }

        let define = |(name, topics): (_, Vec<_>)| Definition {
            name,
            settings: self.options(topics.is_empty()),
            limits: Limits::default(),
            topics,
            habits: self.habits(),
            give_up_habits: self.habits(),
        };
        wanted.into_iter().map(define).collect()
    }

    fn options(&mut self, is_schedule: bool) -> BTreeMap<Setting, u32> {
        let mut chosen = BTreeMap::new();
        for setting in self.settings.clone() {
            let values: &[u32] = match setting {
                Setting::Every | Setting::Cron | Setting::PeriodMax if !is_schedule => continue,
                Setting::Every => &[2, 5, 12],
                _ if self.rng.u8(..3) == 0 => continue,
                Setting::Cron if self.rng.bool() => continue,
                Setting::Latest if is_schedule => continue,
                Setting::Wait if !chosen.contains_key(&Setting::Latest) => continue,
                Setting::BatchMax if chosen.contains_key(&Setting::NoTransaction) => continue,
                // Short steps through two days would take too long.
                Setting::PeriodMax if self.has_long_outage => &[30_000],
                Setting::PeriodMax => &[12, 20, 60],
                Setting::BatchMax => &[2, 10],
                Setting::Concurrency | Setting::Isolation | Setting::AttemptsMax => &[1, 2, 3],
                Setting::Timeout => &[2, 8],
                Setting::BackoffFirst => &[1, 1, 4, 600],
                Setting::BackoffMax if chosen.get(&Setting::BackoffFirst) > Some(&4) => &[3_600],
                Setting::BackoffMax => &[4, 3_600],
                Setting::Wait => &[1, 8],
                Setting::DiscardAfter => &[1, 3, 10],
                Setting::Cron
                | Setting::NoTransaction
                | Setting::Continue
                | Setting::Latest
                | Setting::OnGiveUp => &[1],
            };
            chosen.insert(setting, self.pick(values));
        }
        chosen
    }

    fn habits(&mut self) -> Vec<(Conduct, Extent)> {
        if let Some(conduct) = self.plight {
            return if self.rng.u8(..3) == 0 {
                Vec::new()
            } else {
                vec![(conduct, Extent::Always)]
            };
        }

        let mut habits = Vec::new();
        for _ in 0..self.pick(&[0, 1, 1, 2]) {
            // Most rules are about plain failures and quarantines, so those get more weight.
            let conduct = match self.rng.u8(..8) {
                0 => Some(Conduct::Fails),
                1 => Some(Conduct::Rejects),
                _ => self.rng.choice(&self.conducts).copied(),
            };
            habits.extend(conduct.zip(self.rng.choice(&self.extents).copied()));
        }
        habits
    }

    fn changed(&mut self, subscribers: &[Definition], fault: Fault) -> Vec<Definition> {
        let mut subscribers = subscribers.to_vec();
        if fault == Fault::NewTopics {
            let topics = [TOPICS[0], TOPICS[1], OTHER_TOPIC];
            subscribers[0].topics = topics[..self.rng.usize(1..=topics.len())].to_vec();
        } else {
            let changed = self.rng.choice(&mut subscribers).unwrap();
            changed.settings = self.options(changed.is_schedule());
        }
        subscribers
    }

    fn event(&mut self) -> Event {
        match self.rng.u8(..20) {
            0..8 if !self.commands.is_empty() => {
                Event::Command(*self.rng.choice(&self.commands).unwrap())
            }
            8..10 if !self.faults.is_empty() => {
                let fault = *self.rng.choice(&self.faults).unwrap();

                // After a week, inboxes would forget and barriers would expire.
                if fault == Fault::DaysPass {
                    self.faults.retain(|other| *other != fault);
                }
                Event::Fault(fault)
            }
            10..12 if self.has_batches => self.batch(),
            _ => {
                let count = self.pick(&[1, 1, 1, 3]);
                Event::Send(self.drafts(count))
            }
        }
    }

    fn batch(&mut self) -> Event {
        let mut plans = self.plans.clone();
        plans.retain(|_| self.rng.u8(..3) == 0);

        let count = match plans.first() {
            Some(Plan::Empty) => 0,
            Some(Plan::Single) => 1,
            _ => self.rng.usize(2..6),
        };
        Event::FanOut(plans, self.drafts(count))
    }

    fn drafts(&mut self, count: usize) -> Vec<Draft> {
        let draft = |place: usize| Draft {
            topic: TOPICS[usize::from(self.rng.u8(..5) == 0)],
            key: self.pick(self.keys),
            shape: match self.rng.u8(..3) {
                0 => self.rng.choice(&self.shapes).copied(),
                _ => None,
            },
            tenant: None,
            size: [40, 0, 3_000][place % 3],
        };
        (0..count).map(draft).collect()
    }
}
