//! An application's process: a worker, and handlers that are slow, fail, hang or crash.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::FutureExt;
use sendoff_core::backend::Store;
use sendoff_core::inbox::{ConsumerName, Inbox};
use sendoff_core::publisher::PublishClass;
use sendoff_core::relay::{RelaySettings, Routes};
use sendoff_core::worker::{Delivery, Handler, Outcome, Subscriber};
use sendoff_core::{PublishError, Worker};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use super::audit::{Job, Replica};
use super::{SUBSCRIBERS, Targets};
use crate::link::Link;
use crate::pipe::jittered;
use crate::process::Process;
use crate::world::{millis, seconds};

const TIMEOUT: Duration = seconds(8);

/// A crash of the application stops its worker, and a supervisor starts both again.
pub(crate) async fn run(
    process: &Arc<Process>,
    settings: RelaySettings,
    routes: Routes,
    stop: impl Future<Output = ()> + Send,
) {
    let (world, stop) = (&process.world, stop.shared());
    let application = world.application();
    let (subscribers, is_old) =
        (application.replicas[process.place], application.has_old_version && process.number == 0);
    while stop.peek().is_none() {
        let (link, crashed) = (Arc::new(Link::new(process)), Arc::new(Semaphore::new(0)));
        let store = Store::from_parts(link.clone(), Arc::new(world.store.clone()))
            .with_deliveries(link.clone());
        let mut worker =
            Worker::builder(&store).unwrap().settings(settings.clone()).clock(world.clock.clone());
        for &subscriber in subscribers {
            let ((name, topics), handler) = (
                SUBSCRIBERS[subscriber],
                Model { link: link.clone(), subscriber, crashed: crashed.clone() },
            );
            let topics = if is_old { &topics[..1] } else { topics };
            let one =
                Subscriber::with_handler(name, topics, Arc::new(handler)).unwrap().timeout(TIMEOUT);
            let one = one.backoff_first(settings.backoff.first).backoff_max(settings.backoff.max);
            worker = worker.subscribe(
                application.own_limit(subscriber).into_iter().fold(one, Subscriber::concurrency),
            );
        }
        if application.targets == Targets::Workers {
            worker = worker.routes(routes.clone());
        }
        let replica = Replica {
            subscribers,
            is_old,
            running: [0; 2],
            last_end: Instant::now(),
            disturbed_at: None,
        };
        world.audit().workers.insert(process.number, replica);
        let stopping = async {
            tokio::select! {
                biased;
                () = stop.clone() => {}
                _ = crashed.acquire() => {}
            }
            world.audit().workers.remove(&process.number);
        };
        worker
            .concurrency(application.concurrency)
            .stop_timeout(seconds(6))
            .build()
            .unwrap()
            .run(stopping)
            .await;
        sleep(millis(100)).await;
    }
}

#[derive(Debug)]
struct Model {
    link: Arc<Link>,
    subscriber: usize,
    /// A crash closes it. A watch channel would wake the handlers in an order that the seed does not decide.
    crashed: Arc<Semaphore>,
}

/// A transaction, entered in the audit until it is dropped.
struct Running<'a>(&'a Model, Vec<Job>);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let (process, subscriber) = (&self.0.link.process, self.0.subscriber);
        let mut audit = process.world.audit();
        self.1.iter().for_each(|job| audit.of(*job).running -= 1);
        audit.workers.entry(process.number).and_modify(|worker| {
            worker.running[subscriber] -= 1;
            worker.last_end = Instant::now();
        });
    }
}

#[async_trait]
impl Handler for Model {
    fn batch_max(&self) -> usize {
        if self.holds_transaction() { self.link.process.world.application().batch_max } else { 1 }
    }

    fn holds_transaction(&self) -> bool {
        self.link.process.world.application().calls_of(self.subscriber).is_none()
    }

    async fn handle(
        &self,
        name: &ConsumerName,
        deliveries: Vec<Delivery>,
        limit: Duration,
    ) -> Outcome {
        if self.crashed.is_closed() {
            return Outcome::Cancelled;
        }
        let running = self.start(&deliveries);
        let outcome = tokio::select! {
            biased;
            _ = self.crashed.acquire() => Outcome::Crashed,
            ended = timeout(limit, self.transact(name, &deliveries)) => {
                ended.unwrap_or(Err(PublishError::failed("timed out"))).unwrap_or_else(Outcome::Failed)
            }
        };
        self.link.note(format_args!("ends {:?}: {outcome:?}", running.1));
        let mut audit = self.link.process.world.audit();
        running
            .1
            .iter()
            .for_each(|job| audit.of(*job).has_failed = matches!(outcome, Outcome::Failed(_)));
        // The worker retries a failed batch, and may be stopped while it looks into a lost connection.
        let is_final = match &outcome {
            Outcome::Failed(error) => deliveries.len() == 1 && error.class() != PublishClass::Lost,
            outcome => matches!(outcome, Outcome::Applied | Outcome::Duplicate),
        };
        for Delivery { claim, .. } in deliveries.iter().filter(|_| is_final) {
            audit
                .claims
                .entry((claim.seq, claim.token))
                .and_modify(|claim| claim.has_result = true);
        }
        if let (Outcome::Failed(error), [job]) = (&outcome, &running.1[..]) {
            let record = audit.of(*job);
            record.may_count += u32::from(matches!(
                error.class(),
                PublishClass::Failed | PublishClass::Permanent | PublishClass::Lost
            ));
            record.must_count += u32::from(error.class() == PublishClass::Failed);
            record.is_rejected |= error.class() == PublishClass::Permanent;
        }
        outcome
    }
}

impl Model {
    fn job(&self, delivery: &Delivery) -> Job {
        (self.subscriber, delivery.message.id().parse().unwrap())
    }

    fn start(&self, deliveries: &[Delivery]) -> Running<'_> {
        let Process { world, number, .. } = &*self.link.process;
        let (mut audit, jobs) =
            (world.audit(), Vec::from_iter(deliveries.iter().map(|one| self.job(one))));
        self.link.note(format_args!("starts {jobs:?}"));
        deliveries.iter().for_each(|one| audit.started(world, self.job(one), one.claim.token));
        if let Some(worker) = audit.workers.get_mut(number) {
            worker.running[self.subscriber] += 1;
            let (used, limit) = world.application().load(worker.running, self.subscriber);
            let is_over_own = world
                .application()
                .own_limit(self.subscriber)
                .is_some_and(|own| worker.running[self.subscriber] > own);
            let is_unknown = worker.is_old
                && deliveries
                    .iter()
                    .any(|one| one.message.topic() != SUBSCRIBERS[self.subscriber].1[0]);
            audit.forbid(
                used > limit || is_over_own || jobs.len() > self.batch_max(),
                jobs[0],
                "started beyond a limit",
            );
            audit.forbid(is_unknown, jobs[0], "given to a version without its topic");
        }
        Running(self, jobs)
    }

    async fn transact(
        &self,
        name: &ConsumerName,
        deliveries: &[Delivery],
    ) -> Result<Outcome, PublishError> {
        let (world, mut new) = (&self.link.process.world, Vec::new());
        if !self.holds_transaction() {
            self.work(self.job(&deliveries[0])).await?;
        }
        let begun = self.link.ask(async { Ok(world.store.begin()) }).await;
        let mut transaction = begun.map_err(|_| PublishError::unreachable("no connection"))?;
        for delivery in deliveries {
            if Inbox::admit(&mut transaction, name, &delivery.message)
                .await
                .map_err(|_| PublishError::failed("deadlock"))?
            {
                if self.holds_transaction() {
                    self.work(self.job(delivery)).await?;
                }
                new.push(self.job(delivery));
            }
        }
        let commit = async {
            for Delivery { claim, .. } in
                deliveries.iter().filter(|_| world.application().checks_claims)
            {
                if self.link.claimed(claim.seq, Some(claim.token)).await.is_none() {
                    return Ok(Outcome::Failed(PublishError::failed("the claim is lost")));
                }
            }
            transaction.commit().await?;
            new.iter().for_each(|job| world.audit().applied(&world.ledger(), *job));
            Ok(if new.is_empty() { Outcome::Duplicate } else { Outcome::Applied })
        };
        self.link
            .ask(commit)
            .await
            .map_err(|_| PublishError::new(PublishClass::Lost, "disconnected"))
    }

    async fn work(&self, job: Job) -> Result<(), PublishError> {
        let Process { world, number, .. } = &*self.link.process;
        let application = world.application();
        sleep(jittered(application.work)).await;
        if application.is_poison(job) {
            self.crashed.close();
            return std::future::pending().await;
        }
        // A handler that has failed is likely to fail again.
        let odds = if world.audit().of(job).starts > 1 { 2 } else { application.odds };
        if world.audit().is_fixed || fastrand::u32(..odds) > 0 {
            return Ok(());
        }
        match fastrand::u8(..16) {
            0 => std::future::pending().await,
            1 => sleep(jittered(TIMEOUT)).await,
            2..5 => sleep(jittered(seconds(1))).await,
            5 => return Err(PublishError::permanent("rejected")),
            6 => {
                world.audit().disturb(*number);
                return Err(PublishError::unreachable("the service is down"));
            }
            7 => {
                return Err(PublishError::new(
                    PublishClass::Postponed { wait: seconds(1) },
                    "later",
                ));
            }
            8 => {
                world.audit().throttled_at[job.0] = Some(Instant::now());
                return Err(PublishError::new(
                    PublishClass::Throttled { wait: millis(500) },
                    "too many",
                ));
            }
            _ => return Err(PublishError::failed("not now")),
        }
        Ok(())
    }
}
