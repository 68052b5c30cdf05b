//! A handler that follows its habits, as a client would report them, and records each call.
//!
//! It works first, and then commits a short transaction. So a slow handler does not keep SQLite's write lock.

use std::future::poll_fn;
use std::ops::Range;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::PublishError;
use sendoff_core::barrier::{Continuation, Json};
use sendoff_core::consumer::{DeliveryClaim, Handled};
use sendoff_core::inbox::ConsumerName;
use sendoff_core::publisher::PublishClass;
use sendoff_core::schedule::Tick;
use sendoff_core::store::delivery::GiveUp;
use sendoff_core::worker::{Delivery, Handler, Outcome};
use tokio::time::sleep;

use crate::database::is_held;
use crate::entries::{Conduct, Effect, Extent, Fault, Feature, Setting};
use crate::fleet::{Host, Life};
use crate::ledger::{Call, Job, Ledger, NEVER};
use crate::limits;
use crate::scenario::{Definition, KEYS};
use crate::sender::Additions;
use crate::world::World;

/// The wait that a handler asks for, in beats.
pub(crate) const RETRY_AFTER: u32 = 7;

#[derive(Debug)]
pub(crate) struct Model {
    pub(crate) host: Host,
    pub(crate) definition: Definition,
    pub(crate) is_give_up: bool,
}

/// Records the end of its calls when it is dropped, so also when its worker is killed.
struct Assignment<'a> {
    world: &'a World,
    calls: Range<usize>,
    /// The timeout, if a client would wait beyond it for the handler to return.
    overdue_after: Option<Duration>,
}

impl Assignment<'_> {
    fn record(&self, change: impl FnMut(&mut Call)) {
        self.world.ledger().calls[self.calls.clone()].iter_mut().for_each(change);
    }

    /// Whether a message has got the signal of its own abort, as opposed to its batch's.
    fn has_aborted_message(&self) -> bool {
        let ledger = self.world.ledger();
        let is_aborted =
            |call: &Call| call.is_signalled && ledger.aborts_of(&call.job.id).count() > 0;
        ledger.calls[self.calls.clone()].iter().any(is_aborted)
    }
}

impl Drop for Assignment<'_> {
    fn drop(&mut self) {
        let mut ledger = self.world.ledger();
        for place in self.calls.clone() {
            let Call { job, conduct, kept_claim, .. } = &ledger.calls[place];
            let remark = if *kept_claim { "" } else { ", interrupted" };
            let event = format!("{job} ends: {conduct:?}{remark}");
            let now = ledger.note(event);

            let call = &mut ledger.calls[place];
            call.span.end = now;
            call.is_overdue = self.overdue_after.is_some_and(|time| now >= call.span.start + time);
        }
    }
}

#[async_trait]
impl Handler for Model {
    fn batch_max(&self) -> usize {
        match self.definition.get(Setting::BatchMax) {
            Some(count) if !self.is_give_up => count as usize,
            _ => 1,
        }
    }

    fn holds_transaction(&self) -> bool {
        self.is_give_up || !self.definition.has(Setting::NoTransaction)
    }

    async fn handle(
        &self,
        consumer: &ConsumerName,
        deliveries: Vec<Delivery>,
        timeout: Duration,
    ) -> Outcome {
        let world = &self.host.world;
        let (assignment, planned) = self.begin(&deliveries, timeout);
        self.set_results(&assignment, &deliveries, planned);
        let conduct = self.work(&deliveries, planned, timeout).await;

        let now = world.ledger().now();
        let mut signals = Vec::from_iter(deliveries.iter().map(Delivery::is_aborted)).into_iter();
        let kept_claim = is_held(&*world.store.deliveries().unwrap(), &deliveries[0].claim).await;
        assignment.record(|call| {
            call.conduct = conduct;
            call.worked_until = now;
            call.is_signalled = signals.next().unwrap();
            call.kept_claim = kept_claim;
        });
        if let Some(failure) = self.failure(conduct).await {
            if assignment.has_aborted_message() {
                world.ledger().reach(Effect::FailureAfterAbort);
            }
            return failure;
        }
        assignment.record(|call| call.has_tried_to_commit = true);

        // A commit outlives a kill in a task of its own, so the ledger always learns its result.
        let commits = commit(
            world.clone(),
            consumer.clone(),
            deliveries,
            assignment.calls.clone(),
            self.holds_transaction(),
        );
        let handled = tokio::spawn(commits).await.unwrap();
        if handled.is_some() && assignment.has_aborted_message() {
            world.ledger().reach(Effect::SuccessAfterAbort);
        }

        match handled {
            Some(Handled::First) if conduct != Conduct::FindsDuplicate => Outcome::Applied,
            Some(_) => Outcome::Duplicate,
            None => {
                assignment.record(|call| call.conduct = Conduct::Unavailable);
                Outcome::Failed(PublishError::unreachable("the commit failed"))
            }
        }
    }
}

impl Model {
    /// A client answers for a call or a tick only once its handler has returned.
    fn waits_for_handler(&self) -> bool {
        !self.is_give_up && (!self.holds_transaction() || self.definition.is_schedule())
    }

    fn begin(&self, deliveries: &[Delivery], timeout: Duration) -> (Assignment<'_>, Conduct) {
        let Host { world, process, .. } = &self.host;
        let suffix = if self.is_give_up { GiveUp::SUFFIX } else { "" };
        let subscriber = format!("{}{suffix}", self.definition.name);

        let mut ledger = world.ledger();
        let calls = ledger.calls.len()..ledger.calls.len() + deliveries.len();
        let mut conduct = Conduct::Succeeds;
        for delivery in deliveries {
            let Delivery { message, attempt, .. } = delivery;
            let job = Job::new(&subscriber, message.id());
            let now = ledger.note(format!("{job} starts attempt {attempt} on worker {process}"));
            ledger.inspect_body(message);

            let claim = ledger.claims.iter().rfind(|claim| {
                claim.seq == delivery.claim.seq && claim.token == Some(delivery.claim.token)
            });
            let claim = claim.unwrap();
            let call = Call {
                job,
                topic: message.topic().to_owned(),
                key: message.key().map(str::to_owned),
                tick: Tick::of(message).ok(),
                batch: delivery.batch().map(str::to_owned),
                epoch: Continuation::parse(message.body()).ok().map(|parsed| parsed.epoch),
                sent_at: delivery.sent_at,
                seq: delivery.claim.seq,
                claimed_at: claim.at,
                granted: claim.granted.clone(),
                attempt: *attempt,
                is_last_attempt: delivery.is_last_attempt,
                process: *process,
                assignment: calls.clone(),
                span: now..NEVER,
                worked_until: now,
                conduct: Conduct::Abandons,
                kept_claim: false,
                has_tried_to_commit: false,
                is_applied: false,
                result: None,
                commits_result: self.holds_transaction() && world.database.commits_results(),
                is_signalled: false,
                is_overdue: false,
            };
            conduct = conduct.max(self.choose(&mut ledger, &call));
            if !self.is_give_up {
                limits::reach(&world.scenario, &mut ledger, &self.definition, &call);
            }
            ledger.calls.push(call);
        }

        ledger.reach(conduct);
        self.definition.settings.keys().for_each(|setting| ledger.reach(*setting));
        let overdue_after = self.waits_for_handler().then_some(timeout);
        (Assignment { world, calls, overdue_after }, conduct)
    }

    /// Each call has another result, so one that a failed attempt has left behind shows.
    fn set_results(&self, assignment: &Assignment<'_>, deliveries: &[Delivery], conduct: Conduct) {
        // A handler whose message is in the inbox is never called.
        if !self.host.world.scenario.has(Feature::Results) || conduct == Conduct::FindsDuplicate {
            return;
        }

        let mut ledger = self.host.world.ledger();
        for (delivery, place) in deliveries.iter().zip(assignment.calls.clone()) {
            if fastrand::u8(..4) > 0 {
                let result = format!(r#"{{"call":{place},"text":"'é\\"}}"#);
                delivery.set_result(Json::parse(&result).unwrap()).unwrap();
                ledger.calls[place].result = Some(result);
            }
        }
    }

    fn choose(&self, ledger: &mut Ledger, call: &Call) -> Conduct {
        let Definition { habits, give_up_habits, .. } = &self.definition;
        if *self.host.world.is_healed.get() {
            return Conduct::Succeeds;
        }

        // A continuation's id differs between two runs of a seed.
        let name = if call.epoch.is_some() { call.key.as_ref().unwrap() } else { &call.job.id };
        for &(conduct, extent) in if self.is_give_up { give_up_habits } else { habits } {
            let applies = match extent {
                Extent::FirstCall => ledger.calls.iter().all(|earlier| earlier.job != call.job),
                Extent::OneKey => call.key.as_deref() == Some(KEYS[0]),
                Extent::SomeMessages => name.bytes().map(u32::from).sum::<u32>() % 3 == 0,
                Extent::UntilDeploy => self.host.is_first_deploy,
                Extent::Always => true,
            };
            if applies {
                ledger.reach(extent);
                return conduct;
            }
        }
        Conduct::Succeeds
    }

    /// Takes the handler's time. Returns what it does in the end, which a signal or a fault can change.
    async fn work(&self, deliveries: &[Delivery], conduct: Conduct, timeout: Duration) -> Conduct {
        let world = &self.host.world;
        let time = match conduct {
            Conduct::Slow => world.beats(7).min(timeout * 3 / 4),
            Conduct::Hangs if self.waits_for_handler() => timeout + world.beats(12),
            Conduct::Hangs => timeout,
            // The worker repeats an abandoned call at once.
            Conduct::Abandons => world.beats(1),
            _ => world.beats(fastrand::choice([2, 20, 200]).unwrap()) / 1_000,
        };
        let returns = world.scenario.has(Feature::ReturnsAtSignal);
        let throws = world.scenario.has(Feature::ThrowsAtSignal) && (!returns || fastrand::bool());
        let was_healed = *world.is_healed.get();

        let conduct = tokio::select! {
            biased;
            () = self.host.crashed() => return Conduct::Crashes,
            () = any_signal(deliveries), if throws || returns => {
                if throws { Conduct::Fails } else { Conduct::Succeeds }
            }
            () = world.is_healed.until(|is_healed| *is_healed), if !was_healed => conduct,
            () = sleep(time) => conduct,
        };
        if world.suffers(Fault::Outage) { Conduct::Disconnects } else { conduct }
    }

    async fn failure(&self, conduct: Conduct) -> Option<Outcome> {
        let wait = self.host.world.beats(RETRY_AFTER);
        let failed = |class| Outcome::Failed(PublishError::new(class, format!("{conduct:?}")));

        Some(match conduct {
            Conduct::Succeeds | Conduct::FindsDuplicate | Conduct::Slow => return None,
            Conduct::Fails | Conduct::Hangs => failed(PublishClass::Failed),
            Conduct::Rejects => failed(PublishClass::Permanent),
            Conduct::CannotDecode => Outcome::Failed(PublishError::undecodable("a new body")),
            Conduct::Postpones => failed(PublishClass::Postponed { wait }),
            Conduct::Throttles => failed(PublishClass::Throttled { wait }),
            Conduct::Unavailable => failed(PublishClass::Unreachable),
            Conduct::Stuck => Outcome::Stuck(PublishError::unreachable("no thread is free")),
            Conduct::Disconnects => failed(PublishClass::Lost),
            Conduct::Abandons => Outcome::Cancelled,
            Conduct::Crashes => {
                self.host.life.update(|life| {
                    if *life != Life::Killed {
                        *life = Life::Crashed;
                    }
                });
                Outcome::Crashed
            }
            Conduct::KillsWorker => {
                self.host.life.set(Life::Killed);
                std::future::pending().await
            }
        })
    }
}

async fn any_signal(deliveries: &[Delivery]) {
    let mut signals = Vec::from_iter(deliveries.iter().map(|one| Box::pin(one.aborted())));

    poll_fn(|context| {
        let has_come = signals.iter_mut().any(|signal| signal.as_mut().poll(context).is_ready());
        if has_come { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

/// Returns `None` if a transaction fails, and `Repeat` if the inbox had every message.
async fn commit(
    world: Arc<World>,
    consumer: ConsumerName,
    deliveries: Vec<Delivery>,
    calls: Range<usize>,
    holds_transaction: bool,
) -> Option<Handled> {
    let mut handled = Handled::Repeat;

    for (delivery, place) in deliveries.iter().zip(calls) {
        let Delivery { message, claim, .. } = delivery;
        let job = world.ledger().calls[place].job.clone();
        let additions = Additions::of(&world, &job);
        let writes = additions.writes.clone();

        // A handler without a transaction leaves its result to the worker, so this claim has none.
        let mut bare_claim = DeliveryClaim::new(claim.seq, claim.token);
        bare_claim.isolation = claim.isolation;
        let claim = if holds_transaction { claim } else { &bare_claim };

        match world.database.transact(&consumer, message, Some(claim), writes).await {
            Ok(Handled::First) => {
                handled = Handled::First;
                record_success(&mut world.ledger(), place, holds_transaction);
                additions.record(&world);
            }
            Ok(Handled::Repeat) => {}
            Err(error) => {
                world.ledger().note(format!("{job} cannot commit: {error:?}"));
                return None;
            }
        }
    }
    Some(handled)
}

fn record_success(ledger: &mut Ledger, place: usize, holds_transaction: bool) {
    ledger.calls[place].is_applied = true;

    if ledger.calls[place].result.is_some() {
        ledger.reach(if holds_transaction {
            Effect::ResultInTransaction
        } else {
            Effect::ResultWithoutTransaction
        });
    }
}
