//! Random scenarios in which the processes are workers. The relay's guarantees are checked here too.

mod audit;
mod handler;
mod idle;
mod locks;
mod store;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{OptionFuture, join_all, join4};
use sendoff_core::backend::Store;
use sendoff_core::relay::Hold;
use sendoff_core::store::delivery::{DeliveryFilter, DeliveryState, Subscribers};
use sendoff_core::store::{
    ActionOutcome, MessageAction, MessageFilter, MessageRef, PauseScope, Which,
};
use tokio::time::{Instant, sleep};

pub(crate) use self::audit::Audit;
pub(crate) use self::handler::run;
use crate::broker::BrokerFault;
use crate::faults::{Fault, Fleet};
use crate::link::LinkFault;
use crate::scenario::{Dice, Scenario};
use crate::seeds::{check_drain, send};
use crate::trace::{self, note};
use crate::world::{Mode, World, millis, seconds, simulate};

/// Each with its topics. An old version has only the first.
const SUBSCRIBERS: [(&str, &[&str]); 2] = [("billing", &["a", "b"]), ("email", &["b"])];

#[derive(Debug, Clone)]
pub(crate) struct Application {
    /// The subscribers at each place of the fleet. A further place has a plain relay.
    pub(crate) replicas: Vec<&'static [usize]>,
    pub(crate) targets: Targets,
    /// The first process runs an old version.
    has_old_version: bool,
    /// The clients of 0.1.3 do not.
    checks_claims: bool,
    concurrency: usize,
    /// If set, `email` holds no transaction, and has this concurrency.
    calls: Option<usize>,
    /// The limit of `billing`'s own, within the worker's concurrency.
    billing_max: Option<usize>,
    batch_max: usize,
    /// The usual duration of a handler.
    work: Duration,
    /// One handler in this many misbehaves.
    odds: u32,
    /// The message that kills its process.
    poison: Option<usize>,
    /// Every process keeps its lease.
    is_gentle: bool,
    /// How far the database's clock may be behind.
    clock_error: Duration,
}

/// Who publishes to the brokers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Targets {
    None,
    Workers,
    Relay,
}

impl World {
    fn application(&self) -> &Application {
        self.setup.application.as_ref().unwrap()
    }

    fn as_store(&self) -> Store {
        Store::new(Arc::new(self.store.clone())).with_deliveries(self.store.deliveries())
    }
}

fn draw(dice: &mut Dice) -> Scenario {
    let has_lanes = |one: &Scenario| matches!(&one.setup.mode, Mode::Lanes(settings) if settings.hold != Hold::All);
    let mut scenario = std::iter::repeat_with(|| dice.scenario()).find(has_lanes).unwrap();
    let lease = scenario.lease;
    // Most runs are short, since each delivery takes several round trips.
    if let (true, Mode::Lanes(settings)) = (dice.percent(95), &mut scenario.setup.mode) {
        (scenario.traffic.transactions, scenario.traffic.burst) = (dice.pick(&[2, 4, 6]), 8);
        settings.poll = (lease / 2).min(seconds(1));
    }
    let targets = dice.pick(&[Targets::None, Targets::None, Targets::Workers, Targets::Relay]);
    let workers =
        (scenario.relays - usize::from(targets == Targets::Relay)).max(dice.pick(&[1, 1, 2, 2, 4]));
    scenario.relays = workers + usize::from(targets == Targets::Relay);
    let mut replicas =
        Vec::from_iter((1..workers).map(|_| dice.pick(&[&[0, 1][..], &[0, 1], &[0], &[1]])));
    replicas.push(&[0, 1]);

    let deploy = (0..workers)
        .zip(1..)
        .map(|(place, turn)| (lease / 2 * turn, millis(100), Fault::Stop(place)));
    scenario.faults.extend(dice.percent(30).then_some(deploy).into_iter().flatten());
    let outage = Fault::Broker(0, dice.pick(&[BrokerFault::Down, BrokerFault::Silent]));
    for (lasts, fault) in [
        (lease * 3 + seconds(10), outage),
        (lease, Fault::Pause(PauseScope::Target("email".to_owned()))),
    ] {
        if dice.percent(10) {
            scenario.faults.push((dice.up_to(lease), lasts, fault));
        }
    }
    scenario.setup.link.connections = None;
    let is_rough = |fault: &Fault| {
        matches!(
            fault,
            Fault::Kill(_) | Fault::Freeze(_) | Fault::Link(..) | Fault::Crash | Fault::ClockStep
        )
    };
    scenario.setup.application = Some(Application {
        has_old_version: workers > 1 && lease < seconds(10) && dice.percent(20),
        checks_claims: dice.percent(85),
        concurrency: dice.pick(&[1, 4, 4, 16]),
        batch_max: dice.pick(&[1, 1, 10]),
        work: dice.pick(&[millis(0), millis(2), millis(60)]),
        odds: dice.pick(&[6, 20, 100]),
        poison: dice.percent(8).then(|| dice.pick(&[0, 3, 10])),
        is_gentle: !scenario.faults.iter().any(|(.., fault)| is_rough(fault)),
        clock_error: scenario
            .faults
            .iter()
            .filter(|(.., fault)| matches!(fault, Fault::ClockStep))
            .map(|(_, by, _)| *by)
            .sum(),
        calls: dice.pick(&[None, None, Some(2), Some(50)]),
        billing_max: dice.pick(&[None, None, Some(1), Some(2)]),
        replicas,
        targets,
    });
    scenario
}

/// Returns the run's violations, and its trace if it `records`.
pub(crate) fn run_seed(seed: u64, records: bool) -> (Vec<String>, Vec<String>) {
    let mut dice = Dice::new(seed);
    play(seed, &draw(&mut dice), dice, records)
}

/// Few random scenarios have a quick handler, which claims ahead, that suddenly takes long.
#[test]
fn an_idle_replica_takes_what_a_busy_one_has_claimed_ahead() {
    for seed in 1..=12 {
        let mut dice = Dice::new(seed);
        let mut scenario = draw(&mut dice);
        (scenario.relays, scenario.setup.link) = (2, crate::scripted::LINK);
        (scenario.traffic.transactions, scenario.traffic.burst, scenario.traffic.keys) =
            (3, 30, 300);
        scenario.faults.clear();
        let one = scenario.setup.application.as_mut().unwrap();
        (one.replicas, one.targets, one.is_gentle) = (vec![&[0, 1][..]; 2], Targets::None, true);
        one.calls = None;
        (one.concurrency, one.batch_max, one.work, one.odds) = (1, 1, millis(2), 10);
        assert_eq!(play(seed, &scenario, dice, false).0.first(), None, "seed {seed}");
    }
}

/// Few random scenarios lose the reply to a claim while the worker keeps its lease.
#[test]
fn a_claim_whose_reply_is_lost_is_returned_without_blame() {
    for seed in 1..=12 {
        let mut dice = Dice::new(seed);
        let mut scenario = draw(&mut dice);
        (scenario.relays, scenario.setup.link) = (1, crate::scripted::LINK);
        (scenario.traffic.transactions, scenario.traffic.burst) = (6, 8);
        scenario.faults =
            vec![(Duration::ZERO, seconds(60), Fault::Link(0, LinkFault::LosesResponses))];
        let one = scenario.setup.application.as_mut().unwrap();
        (one.replicas, one.targets, one.is_gentle) = (vec![&[0, 1][..]], Targets::None, false);
        one.has_old_version = false;
        assert_eq!(play(seed, &scenario, dice, false).0.first(), None, "seed {seed}");
    }
}

fn play(
    seed: u64,
    scenario: &Scenario,
    mut dice: Dice,
    records: bool,
) -> (Vec<String>, Vec<String>) {
    let transactions = dice.transactions(scenario);
    let actions = [MessageAction::Retry, MessageAction::Quarantine, MessageAction::Discard];
    let actions = Vec::from_iter(
        (0..dice.pick(&[0, 0, 6])).map(|_| (dice.up_to(scenario.lease * 3), dice.pick(&actions))),
    );
    let lock = dice
        .percent(25)
        .then(|| (dice.up_to(scenario.lease), dice.pick(&[millis(300), seconds(8)])));
    simulate(seed, scenario.setup.clone(), records, async |world| {
        note!("{scenario:?}");
        register(world).await;
        let fleet = Fleet::start(world, scenario.relays);
        let faults = scenario.faults.iter().map(async |(at, lasts, fault)| {
            sleep(*at).await;
            fleet.suffer(fault, *lasts).await;
        });
        let actions = actions.iter().filter(|_| world.application().checks_claims).map(
            async |(at, action)| {
                sleep(*at).await;
                act(world, *action).await;
            },
        );
        let transactions = transactions.into_iter().map(|one| send(world, one));
        let script = async {
            let locks = OptionFuture::from(lock.map(|(at, lasts)| locks::hold(world, at, lasts)));
            join4(join_all(faults), join_all(transactions), join_all(actions), locks).await;
            drain(world).await;
            check_drain(world, scenario).await;
        };
        tokio::select! {
            biased;
            () = script => {}
            () = idle::watch(world, &fleet, scenario.lease) => {}
        }
        (
            [world.audit().violations.clone(), world.ledger().violations.clone()].concat(),
            trace::end(),
        )
    })
}

/// As earlier processes left it.
async fn register(world: &World) {
    let mut all = Subscribers::default();
    for (name, topics) in SUBSCRIBERS {
        topics.iter().for_each(|topic| all.add(name, topic));
    }
    if world.application().targets == Targets::Relay {
        all.add(Subscribers::RELAYS, ">");
    }
    world.store.deliveries().register(&all, Duration::MAX).await.unwrap();
}

/// An operator acts on a few deliveries, often the oldest ones, which are likely to be running.
async fn act(world: &World, action: MessageAction) {
    let (admin, mut filter) = (world.as_store().admin(), MessageFilter::default());
    (filter.topic, filter.rows_max) =
        (Some("_subscriber.billing.>".parse().unwrap()), fastrand::u32(1..20));
    let listed = admin.browse(&filter).await.unwrap().messages;
    for status in listed.iter().rev().take(3).map(|one| &one.status) {
        let result = admin.try_act(action, &[MessageRef::of(status).unwrap()]).await.unwrap();
        note!("{action:?} billing's m{}: {:?}", status.id, result.outcomes);
        if result.outcomes == [ActionOutcome::Done] {
            world.audit().acted((0, status.id.parse().unwrap()), action);
        }
    }
}

/// The handlers are fixed, and the operator requeues the quarantine, except for the poison.
async fn drain(world: &World) {
    note!("the faults have ended");
    world.audit().is_fixed = true;
    let (mut fewest, mut since) = (usize::MAX, Instant::now());
    loop {
        let rows = world.store.deliveries().list(&DeliveryFilter::first(u32::MAX)).await.unwrap();
        for row in rows.iter().filter(|row| row.state == DeliveryState::Quarantined) {
            let (admin, job) = (world.as_store().admin(), audit::job(row));
            let source = Some(format!("_subscriber.{}.{}", row.subscriber, row.names.source));
            let which = Which::Id { id: row.names.id.clone(), source };
            let (action, done) = match world.application().is_poison(job) {
                true => (MessageAction::Discard, admin.discard(&which).await),
                false => (MessageAction::Retry, admin.requeue(&which).await),
            };
            assert_eq!(done.unwrap().messages, 1);
            world.audit().acted(job, action);
        }
        let open = world.audit().open(&world.ledger());
        match open.len() + rows.len() {
            0 => return,
            left if left < fewest => (fewest, since) = (left, Instant::now()),
            // Longer than the delay that an operator's request leaves.
            _ if since.elapsed() > seconds(120) => {
                return world.audit().violations.push(format!(
                    "progress: {:?} and {:?} remain",
                    open.first(),
                    rows.first()
                ));
            }
            _ => {}
        }
        sleep(millis(500).max(since.elapsed() / 4)).await;
    }
}

impl Application {
    fn calls_of(&self, subscriber: usize) -> Option<usize> {
        self.calls.filter(|_| subscriber == 1)
    }

    fn own_limit(&self, subscriber: usize) -> Option<usize> {
        [self.billing_max, self.calls][subscriber]
    }

    /// How many handlers count against the subscriber's limit, and that limit.
    fn load(&self, running: [usize; 2], subscriber: usize) -> (usize, usize) {
        let used = if self.calls.is_some() { running[subscriber] } else { running.iter().sum() };
        (used, self.calls_of(subscriber).unwrap_or(self.concurrency))
    }

    fn is_poison(&self, (subscriber, id): audit::Job) -> bool {
        subscriber == 0 && self.poison == Some(id)
    }
}
