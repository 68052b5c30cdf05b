//! A schedule and a coalescing subscriber, under the same faults as other workers. Each deploy may change the schedule.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::{join_all, join3};
use sendoff_core::backend::Store;
use sendoff_core::inbox::{ConsumerName, Inbox};
use sendoff_core::relay::RelaySettings;
use sendoff_core::schedule::{Schedule, Tick};
use sendoff_core::store::Which;
use sendoff_core::store::delivery::Subscribers;
use sendoff_core::worker::{Delivery, Handler, Outcome, Subscriber, run_now};
use sendoff_core::{PublishError, Result, Worker};
use tokio::time::{Instant, sleep, timeout};

use super::{Targets, draw};
use crate::faults::{Fault, Fleet};
use crate::link::Link;
use crate::pipe::jittered;
use crate::process::Process;
use crate::scenario::Dice;
use crate::seeds::send;
use crate::trace::{self, note};
use crate::world::{World, millis, seconds, simulate};

#[derive(Debug, Default)]
pub(super) struct Applied {
    ticks: Vec<Tick>,
    /// The messages that had committed when a successful run for their key and topic began.
    seen: BTreeSet<usize>,
}

pub(crate) fn run_seed(seed: u64, records: bool) -> (Vec<String>, Vec<String>) {
    let mut dice = Dice::new(seed);
    let mut scenario = draw(&mut dice);
    let one = scenario.setup.application.as_mut().unwrap();
    (one.is_timed, one.targets) = (true, Targets::None);
    one.replicas.resize(scenario.relays, &[]);
    scenario.faults.retain(|(.., fault)| !matches!(fault, Fault::Broker(..) | Fault::Discard(..)));
    scenario.faults.push((dice.up_to(seconds(6)), millis(500), Fault::Kill(0)));
    let transactions = dice.transactions(&scenario);
    simulate(seed, scenario.setup.clone(), records, async |world| {
        note!("{scenario:?}");
        let search = Subscribers::one("search", vec![">".parse().unwrap()]);
        world.store.deliveries().register(&search, Duration::MAX).await.unwrap();
        let fleet = Fleet::start(world, scenario.relays);
        let faults = scenario.faults.iter().map(async |(at, lasts, fault)| {
            sleep(*at).await;
            fleet.suffer(fault, *lasts).await;
        });
        let operator = async {
            sleep(jittered(seconds(5))).await;
            let tick = run_now(&world.as_store(), "report").await;
            note!("run now: {tick:?}");
        };
        join3(
            join_all(faults),
            join_all(transactions.into_iter().map(|one| send(world, one))),
            operator,
        )
        .await;
        let left = recover(world).await;
        (
            [
                world.audit().violations.clone(),
                world.ledger().violations.clone(),
                Vec::from_iter(left),
            ]
            .concat(),
            trace::end(),
        )
    })
}

/// Returns what is still wrong long after the faults have ended.
async fn recover(world: &World) -> Option<String> {
    world.audit().is_fixed = true;
    let (start, before) = (Instant::now(), world.audit().timed.ticks.len());
    loop {
        sleep(seconds(1)).await;
        world.as_store().admin().requeue(&Which::All).await.unwrap();
        let (ledger, mut audit) = (world.ledger(), world.audit());
        let Applied { ticks, seen } = &mut audit.timed;
        ticks.sort_by_key(|tick| tick.at);
        let is_owed = |id: &usize| ledger.messages[*id].committed.is_some() && !seen.contains(id);
        let problem = if let Some(pair) = ticks.windows(2).find(|pair| pair[0].at != pair[1].since)
        {
            format!("a gap or an overlap between ticks: {pair:?}")
        } else if let Some(id) = (0..ledger.messages.len()).find(is_owed) {
            format!("dropped update: m{id}")
        } else if ticks.len() < before + 2 {
            "the schedule has stopped".to_owned()
        } else {
            return None;
        };
        if start.elapsed() > seconds(900) {
            return Some(problem);
        }
    }
}

pub(super) async fn run(
    process: &Arc<Process>,
    settings: RelaySettings,
    stop: impl Future<Output = ()> + Send,
) {
    let (world, link) = (&process.world, Arc::new(Link::new(process)));
    let store = Store::from_parts(link.clone(), Arc::new(world.store.clone()))
        .with_deliveries(link.clone());
    let (handler, schedule) =
        (Arc::new(Model(link)), Schedule::every(millis(500) * fastrand::u32(2..5)).unwrap());
    let report = Subscriber::scheduled_with_handler("report", schedule, handler.clone()).unwrap();
    let search = Subscriber::with_handler("search", [">"], handler).unwrap().latest();
    Worker::builder(&store)
        .unwrap()
        .settings(settings)
        .clock(world.clock.clone())
        .concurrency(world.application().concurrency)
        .subscribe(report)
        .subscribe(search.wait(millis(300) * fastrand::u32(..2)))
        .build()
        .unwrap()
        .run(stop)
        .await;
}

#[derive(Debug)]
struct Model(Arc<Link>);

#[async_trait]
impl Handler for Model {
    async fn handle(&self, name: &ConsumerName, deliveries: Vec<Delivery>, _: Duration) -> Outcome {
        let ended = timeout(seconds(8), self.transact(name, &deliveries[0])).await;
        self.0.note(format_args!("ends {}: {ended:?}", deliveries[0].message.id()));
        ended
            .ok()
            .and_then(Result::ok)
            .unwrap_or(Outcome::Failed(PublishError::failed("interrupted")))
    }
}

impl Model {
    async fn transact(
        &self,
        name: &ConsumerName,
        Delivery { message, claim, .. }: &Delivery,
    ) -> Result<Outcome> {
        let (link, world) = (&self.0, &self.0.process.world);
        let seen = message.id().parse().map(|id| visible_updates(world, id)).unwrap_or_default();
        let mut transaction = link.ask(async { Ok(world.store.begin()) }).await?;
        if !Inbox::admit(&mut transaction, name, message).await? {
            return Ok(Outcome::Duplicate);
        }
        let luck = if world.audit().is_fixed { u8::MAX } else { fastrand::u8(..12) };
        match luck {
            0 => return Ok(Outcome::Failed(PublishError::permanent("rejected"))),
            1 | 2 => return Ok(Outcome::Failed(PublishError::failed("not now"))),
            3 => sleep(jittered(seconds(3))).await,
            _ => sleep(jittered(world.application().work)).await,
        }
        link.ask(async {
            let Some(row) = link.claimed(claim.seq, Some(claim.token)).await else {
                return Ok(Outcome::Failed(PublishError::failed("the claim is lost")));
            };
            transaction.commit().await?;
            let mut audit = world.audit();
            // A transaction may start before its predecessor's result is stored.
            let is_applied =
                |id: &str| audit.timed.ticks.iter().any(|tick| tick.id("report") == id);
            if row.ahead.as_ref().is_some_and(|(_, id, _)| !is_applied(id))
                || row.line.is_some() != message.key().is_some()
            {
                audit.violations.push(format!("ran out of turn: {row:?}"));
            }
            audit.timed.ticks.extend(Tick::of(message));
            audit.timed.seen.extend(seen);
            Ok(Outcome::Applied)
        })
        .await
    }
}

fn visible_updates(world: &World, id: usize) -> Vec<usize> {
    let ledger = world.ledger();
    let own = &ledger.messages[id].draft;
    let alike = ledger.messages.iter().enumerate().filter(|(_, one)| {
        one.committed.is_some()
            && own.key.is_some()
            && (&one.draft.key, &one.draft.topic) == (&own.key, &own.topic)
    });
    alike.map(|(other, _)| other).chain([id]).collect()
}
