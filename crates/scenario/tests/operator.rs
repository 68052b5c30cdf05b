//! Runs an operator's commands, each on whatever happens to exist.

use std::time::Duration;

use sendoff_core::ErrorKind;
use sendoff_core::barrier::members::{self, Removal};
use sendoff_core::barrier::{Ack, AckBatch, BarrierId, Change, MemberName, Outcome};
use sendoff_core::store::{
    ActionOutcome, MessageAction, MessageRef, PauseScope, Resend, Wanted, Which,
};
use sendoff_core::worker::{remove_subscriber, run_now};

use crate::database::Write;
use crate::entries::Command;
use crate::ledger::{Act, Moment, NEVER};
use crate::scenario::{KEYS, RETIRED, TOPICS};
use crate::view::Row;
use crate::world::World;
use crate::{aborts, sender, view};

/// One run of a command. Its methods return `None` if there is nothing to act on, or the command is refused.
pub(crate) struct Operation<'a> {
    world: &'a World,
    command: Command,
    began: Moment,
}

pub(crate) async fn run(world: &World, command: Command) {
    let rows = view::take(world).await;
    if Operation::new(world, command).on_anything(&rows).await.is_some() {
        world.ledger().reach(command);
    }
}

impl<'a> Operation<'a> {
    pub(crate) fn new(world: &'a World, command: Command) -> Self {
        Self { world, command, began: world.ledger().now() }
    }

    fn record(&self, subscriber: Option<&str>, id: Option<&str>, was_in_flight: bool) {
        let words = [subscriber, id, was_in_flight.then_some("(in flight)")];
        let words = Vec::from_iter(words.into_iter().flatten()).join(" ");

        let mut ledger = self.world.ledger();
        let now = ledger.note(format!("operator: {:?} {words}", self.command));
        ledger.acts.push(Act {
            command: self.command,
            id: id.map(str::to_owned),
            subscriber: subscriber.map(str::to_owned),
            span: self.began..now,
            was_in_flight,
        });
    }

    pub(crate) async fn on_anything(&self, rows: &[Row]) -> Option<()> {
        let World { store, scenario, .. } = self.world;
        let subscriber = fastrand::choice(&scenario.versions[0])?.name;

        match self.command {
            Command::Retry | Command::Quarantine | Command::Discard | Command::Cancel => {
                self.on_any_message(rows).await?;
            }
            Command::Abort | Command::AbortAndRollBack => {
                let id = aborts::run(self.world, self.command, rows).await?;
                self.record(None, Some(&id), false);
            }
            Command::RequeueAll => {
                store.admin().requeue(&Which::All).await.unwrap();
                self.record(None, None, false);
            }
            Command::DiscardQuarantined => self.discard_quarantined(rows).await?,
            Command::PauseSubscriber => self.pause(PauseScope::Target(subscriber.into())).await,
            Command::PauseTopic => self.pause(PauseScope::Topic(TOPICS[1].parse().unwrap())).await,
            Command::PauseKey => self.pause(PauseScope::Key(fastrand::choice(KEYS)?.into())).await,
            Command::Resume => self.resume().await,
            Command::RunNow => match run_now(store, subscriber).await.map_err(|error| error.kind())
            {
                Err(ErrorKind::NotFound | ErrorKind::Conflict) => return None,
                tick => self.record(Some(subscriber), Some(&tick.unwrap().id(subscriber)), false),
            },
            Command::Resend => self.resend(None).await?,
            Command::RunAgain => self.resend(Some(scenario.versions[0][0].name)).await?,
            Command::Remove => self.remove(Removal::Fail).await?,
            Command::RemoveAndExcuse => self.remove(Removal::Excuse).await?,
            Command::Acknowledge | Command::Exclude => self.resolve_member().await?,
            Command::Seal
            | Command::Reopen
            | Command::Reconcile
            | Command::RetryBatch
            | Command::CancelBatch
            | Command::AbortBatch => {
                let batch = fastrand::choice(self.world.ledger().batches.keys())?.clone();
                self.on_batch(&batch).await?;
            }
        }
        Some(())
    }

    async fn on_any_message(&self, rows: &[Row]) -> Option<()> {
        if rows.is_empty() || fastrand::u8(..4) == 0 {
            let recent = self.world.ledger().sent.iter().rev().take(4).cloned().collect::<Vec<_>>();
            let sent =
                recent.iter().find(|sent| sent.due.is_some()).or(fastrand::choice(&recent))?;
            return self.on_message(None, &sent.id).await;
        }

        // Most rows only wait, so the state is drawn first.
        let mut states = Vec::from_iter(rows.iter().map(|row| (row.state, row.is_claimed)));
        states.sort();
        states.dedup();
        let state = fastrand::choice(states)?;

        let alike = Vec::from_iter(rows.iter().filter(|row| (row.state, row.is_claimed) == state));
        let job = &fastrand::choice(alike)?.job;
        self.on_message(Some(&job.subscriber), &job.id).await
    }

    pub(crate) async fn on_message(&self, subscriber: Option<&str>, id: &str) -> Option<()> {
        let action = match self.command {
            Command::Retry => MessageAction::Retry,
            Command::Quarantine => MessageAction::Quarantine,
            Command::Cancel => MessageAction::Cancel,
            _ => MessageAction::Discard,
        };
        let message = MessageRef::of(&view::find(self.world, subscriber, id).await?)?;

        // A relay soon hands a message over, but a handler may hang.
        let wait = Duration::from_secs(if subscriber.is_some() { 0 } else { 60 });
        let result = self.world.store.admin().act(action, &[message], wait).await.unwrap();
        match result.outcomes[0] {
            ActionOutcome::Done => self.record(subscriber, Some(id), false),
            ActionOutcome::InFlight => self.record(subscriber, Some(id), true),
            _ => return None,
        }
        Some(())
    }

    async fn discard_quarantined(&self, rows: &[Row]) -> Option<()> {
        let job = &rows.iter().find(|row| row.is_quarantined())?.job;
        let status = view::find(self.world, Some(&job.subscriber), &job.id).await?;

        let which = Which::Id { id: status.id, source: Some(status.source) };
        let result = self.world.store.admin().discard(&which).await.unwrap();
        (result.messages > 0).then(|| self.record(Some(&job.subscriber), Some(&job.id), false))
    }

    async fn pause(&self, scope: PauseScope) {
        self.world.store.pauses().unwrap().pause(&scope, "").await.unwrap();

        let mut ledger = self.world.ledger();
        let now = ledger.note(format!("operator: pause {scope}"));
        ledger.pauses.push((scope, now..NEVER));
    }

    async fn resume(&self) {
        self.world.store.pauses().unwrap().resume(None).await.unwrap();
        self.record(None, None, false);

        for (_, span) in &mut self.world.ledger().pauses {
            span.end = span.end.min(self.began);
        }
    }

    async fn resend(&self, subscriber: Option<&str>) -> Option<()> {
        let store = &self.world.store;
        let id = fastrand::choice(&self.world.ledger().sent)?.id.clone();

        // MySQL cannot retain messages.
        let retention = store.retention().ok()?;
        let mut resend = Resend::new(Wanted { id: Some(id.clone()), ..Wanted::default() });
        match subscriber {
            Some(name) => resend.step_for(&*retention, &*store.deliveries().unwrap(), name).await,
            None => resend.step(&*retention).await,
        }
        .unwrap();

        (resend.progress().resent.sent > 0).then(|| self.record(subscriber, Some(&id), false))
    }

    async fn remove(&self, removal: Removal) -> Option<()> {
        let removed = remove_subscriber(&self.world.store, RETIRED, removal).await.unwrap();
        removed.0.then(|| self.record(Some(RETIRED), None, false))
    }

    async fn resolve_member(&self) -> Option<()> {
        let sent = self.world.ledger().sent.iter().rfind(|sent| sent.batch.is_some())?.clone();
        let batch = BarrierId::new(sent.batch?).unwrap();
        let member = MemberName::new(&sent.id).unwrap();

        let barriers = self.world.store.barriers().unwrap();
        if self.command == Command::Exclude {
            barriers.change_barrier(&batch, &Change::Exclude(member)).await.unwrap().ok()?;
        } else {
            let acks = AckBatch::new(batch, vec![Ack { member, outcome: Outcome::ok() }]);
            barriers.ack_members(&acks).await.unwrap().ok()?;
        }

        self.record(None, Some(&sent.id), false);
        Some(())
    }

    pub(crate) async fn on_batch(&self, batch: &str) -> Option<()> {
        let store = &self.world.store;
        let barriers = store.barriers().unwrap();
        let id = BarrierId::new(batch).unwrap();
        let change = async |change| barriers.change_barrier(&id, &change).await.unwrap().is_ok();

        let is_done = match self.command {
            Command::Seal => change(Change::Seal).await,
            Command::Reopen => change(Change::Reopen(Vec::new())).await,
            Command::CancelBatch => change(Change::Cancel).await,
            Command::AbortBatch => {
                sender::write(self.world, Write::Abort(batch.into())).await.is_ok()
            }
            Command::RetryBatch => {
                let deliveries = store.deliveries().unwrap();
                members::retry(&*barriers, &*store.admin(), &*deliveries, &id)
                    .await
                    .unwrap()
                    .is_ok()
            }
            _ => {
                // A batch has no probe, so a reconciliation must resolve nothing.
                let found = barriers.reconcile_barrier(&id).await.unwrap();
                assert_eq!(found.map_or(0, |acked| acked.resolved()), 0);
                true
            }
        };
        is_done.then(|| self.record(None, Some(batch), false))
    }
}
