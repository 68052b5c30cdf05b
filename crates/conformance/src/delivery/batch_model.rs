//! Runs random workers, kills, outages and operators' actions on a batch, and compares it with the barrier's model.

use std::collections::{BTreeMap, BTreeSet};

use sendoff_core::Result;
use sendoff_core::barrier::members::{Removal, release};
use sendoff_core::barrier::{self, BarrierId, Counting, Policy, Reason};
use sendoff_core::store::delivery::{
    BatchAction, Change, DeliveryRow, DeliveryState, MemberResult, Release, Update, Want,
};
use sendoff_core::time::Timestamp;

use super::batch::member;
use super::fixture::{Client, HOUR, Subject, start};
use crate::barrier::model::{Member, Model};
use crate::cases::scaled;

struct Run<'a, S> {
    subject: &'a S,
    client: &'a Client,
    random: fastrand::Rng,
    batch: String,
    model: Model,
    /// What workers believe that they have claimed.
    running: Vec<DeliveryRow>,
    /// Whether each message that is gone was handled.
    ended: BTreeMap<String, bool>,
    /// The messages that the subscriber `billing` has handled.
    billed: BTreeSet<String>,
    is_cancelled: bool,
    has_aged: bool,
    sent: usize,
    continuations: usize,
}

pub(super) fn quarantine() -> Change {
    let mut release = Release::default();
    (release.state, release.reason) = (Some(DeliveryState::Quarantined), Some("attempts".into()));
    release.give_up.get_or_insert_default().reason = "attempts".into();
    release.into()
}

impl<S: Subject> Run<'_, S> {
    /// The members' deliveries may overtake the commands before them.
    async fn send(&mut self) -> Result<String> {
        let (id, topic) = (
            format!("{}-{}", self.batch, self.sent),
            ["row.one", "row.both"][self.random.usize(..2)],
        );
        self.sent += 1;
        let original = self.client.send(member(&self.batch, topic, &id).build()?).await?;
        self.client
            .deliveries
            .fan_out(&self.client.deliveries.subscribers().await?, &[original])
            .await?;
        Ok(id)
    }

    fn list(&mut self, id: String) {
        let member = match self.model.endings.last().filter(|_| !self.model.is_open) {
            Some(Reason::All | Reason::Unmet) if self.model.names(&[Member::Failed]).is_empty() => {
                return;
            }
            Some(Reason::FirstFailure) => Member::Missing,
            _ => Member::Pending,
        };
        self.model.members.insert(id, member);
    }

    fn report(&mut self, id: &str, is_success: bool, is_gone: bool) {
        if self.model.members.contains_key(id) {
            let is_repair = is_success && self.model.is_open && !self.ended.contains_key(id);
            if is_repair && self.model.members[id] == Member::Failed {
                self.model.members.insert(id.to_owned(), Member::Pending);
            }
            self.model.ack(&[(id.to_owned(), is_success)]);
            if is_gone {
                self.ended.entry(id.to_owned()).or_insert(is_success);
            }
        }
    }

    /// Returns whether the change was accepted. A relay catches up first.
    async fn change(&mut self, change: barrier::Change) -> Result<bool> {
        self.relay().await?;
        if self.has_aged {
            self.subject.open()?.outbox().sweep(1_000).await?;
        }
        Ok(self
            .client
            .store
            .barriers()?
            .change_barrier(&BarrierId::new(&self.batch)?, &change)
            .await?
            .is_ok())
    }

    async fn reopen(&mut self) -> Result<()> {
        let is_accepted = !self.is_cancelled && self.model.reopen(None);
        assert_eq!(
            self.change(barrier::Change::Reopen(Vec::new())).await?,
            is_accepted,
            "{}",
            self.batch
        );
        if is_accepted {
            self.model.resolve_ended(&self.ended);
        }
        Ok(())
    }

    /// The subscriber `email` turns out to be an old name of `billing`.
    async fn rename(&mut self, row: &DeliveryRow) -> Result<()> {
        let (all, id) = (self.client.all().await?, &row.names.id);
        // The model takes one report at a time.
        if all.iter().all(|one| (one.subscriber == "email") == (one.seq == row.seq)) {
            release(&*self.client.deliveries, "email", Removal::Excuse).await?;
            if all.iter().filter(|one| one.names.id == *id).count() == 1 {
                self.report(id, self.billed.contains(id), self.billed.contains(id));
            }
        }
        Ok(())
    }

    async fn relay(&mut self) -> Result<()> {
        self.continuations += self.client.relay().await?.len();
        Ok(())
    }

    async fn update(&mut self, row: &DeliveryRow, change: Change) -> Result<()> {
        let (id, is_success) = (&row.names.id, change == Change::Complete);
        let is_failure = [Change::Discard, quarantine()].contains(&change);
        let before = self.client.all().await?;
        let is_found = before.iter().any(|one| (one.seq, one.claim) == (row.seq, row.claim));
        if is_success && let Some(member) = row.member.as_deref().cloned() {
            self.client
                .deliveries
                .keep_result(&MemberResult::new(member, &row.subscriber, format!("{id:?}")))
                .await?;
        }
        // A worker repeats a call whose response was lost.
        for _ in 0..=usize::from(row.claim.is_some() && self.random.bool()) {
            self.client.deliveries.update(&[Update::new(row, change.clone())]).await?;
        }
        let is_last = before.iter().filter(|one| one.names.id == *id).count() == 1;
        if is_found && is_success && row.subscriber == "billing" {
            self.billed.insert(id.clone());
        }
        if is_found && (is_failure || is_success && is_last) {
            self.report(id, is_success, change != quarantine());
        }
        Ok(())
    }

    async fn step(&mut self, row: &DeliveryRow) -> Result<()> {
        self.random.shuffle(&mut self.running);
        match (self.random.u8(..52), self.running.last().cloned()) {
            (0..3, _) => self.relay().await?,
            // Its worker is taken for dead, but may yet answer.
            (3..7, _) if row.claim.is_some() => self.update(row, Release::default().into()).await?,
            (7..9, _) => self.update(row, Change::Discard).await?,
            (9, _) => self.update(row, quarantine()).await?,
            (10, _) if self.random.u8(..2) == 0 => {
                assert!(self.change(barrier::Change::Cancel).await?, "{}", self.batch);
                self.model.cancel();
                self.is_cancelled = true;
            }
            (40..44, _) => self.reopen().await?,
            // A handler forwards its headers.
            (44..46, _) if self.sent < 7 => drop(self.send().await?),
            (46..50, _) if !self.has_aged => self.rename(row).await?,
            _ if row.state == DeliveryState::Quarantined => {
                self.update(row, Release::requeue().into()).await?
            }
            (50.., _)
                if self.model.is_open
                    && self.model.members.get(&row.names.id) == Some(&Member::Pending) =>
            {
                self.has_aged |= self.subject.age(HOUR * 24 * 8).await
            }
            (11..15, Some(_)) if self.sent < 7 => {
                let id = self.send().await?;
                self.client.command(BatchAction::Add, &self.batch, &id).await?;
                self.list(id);
            }
            (choice @ 15..30, Some(own)) => {
                self.running.pop();
                self.update(&own, if choice < 18 { quarantine() } else { Change::Complete })
                    .await?;
            }
            _ => {
                let want = Want::Ready {
                    queue: row.queue.clone(),
                    from: Timestamp::UNIX_EPOCH,
                    rows_max: 2,
                };
                let is_up_to_date = self.random.bool();
                if is_up_to_date {
                    self.relay().await?;
                }
                for row in self.client.want(want).await? {
                    let is_listed = self.model.members.contains_key(&row.names.id);
                    if is_listed || is_up_to_date {
                        assert_eq!(
                            (row.member.is_some(), row.is_cancelled),
                            (is_listed, is_listed && self.is_cancelled),
                            "{row:?}"
                        );
                    }
                    self.running.push(row);
                }
            }
        }
        Ok(())
    }

    async fn check(&mut self) -> Result<()> {
        self.relay().await?;
        let Self { client, batch, model, .. } = &*self;
        let status = client.store.barriers()?.barrier_status(&BarrierId::new(batch)?).await?;
        assert_eq!(
            status.map(|status| (status.epoch as usize, status.reason)),
            Some((model.endings.len(), model.endings.last().copied())),
            "{batch}"
        );
        assert_eq!(
            self.continuations,
            model.endings.iter().filter(|reason| **reason != Reason::Cancelled).count(),
            "{batch}"
        );
        let outcomes = client.outcomes(batch).await?;
        assert_eq!(
            Vec::from_iter(outcomes.keys().cloned()),
            model.names(&[Member::Succeeded, Member::Failed])
        );

        for (id, was_handled) in &self.ended {
            let late = client.late(batch, &[id]).await?.remove(0);
            let shown = if late == "-" {
                outcomes.get(id).map(barrier::Outcome::is_ok)
            } else {
                Some(late.starts_with("ok"))
            };
            assert_eq!(shown, Some(*was_handled), "{id}");
        }

        for (id, outcome) in outcomes {
            assert!(!outcome.is_ok() || self.billed.contains(&id), "{id} was never handled");
            let result = (model.members[&id] == Member::Succeeded).then(|| id.clone());
            assert_eq!(
                (outcome.is_ok(), outcome.result().map(barrier::Json::to_text)),
                (result.is_some(), result),
                "{id}"
            );
        }
        Ok(())
    }
}

/// Once every member's message has ended, the batch has ended too. Each completion has one continuation.
pub async fn a_batch_continues_once_whatever_happens<S: Subject>() -> Result<()> {
    let (subject, client) = start::<S>().await?;
    for seed in 0..scaled(12, 200) {
        let policy = match seed % 4 {
            0 => Policy::all().or_first_failure(),
            1 => Policy::at_least(3, Counting::Successful),
            _ => Policy::all(),
        };
        let batch = format!("seed-{seed}");
        let names = [0, 1, 2].map(|n| format!("{batch}-{n}"));
        client.create(&batch, &names.each_ref().map(String::as_str), policy.clone()).await?;
        let model = Model {
            members: BTreeMap::new(),
            policy,
            is_sealed: true,
            has_deadline: false,
            is_overdue: false,
            is_open: true,
            endings: Vec::new(),
        };
        let mut run = Run {
            subject: &subject,
            ended: BTreeMap::new(),
            billed: BTreeSet::new(),
            is_cancelled: false,
            has_aged: false,
            client: &client,
            random: fastrand::Rng::with_seed(seed),
            batch,
            model,
            running: Vec::new(),
            sent: 0,
            continuations: 0,
        };
        for _ in names {
            let id = run.send().await?;
            run.list(id);
        }
        while let Some(row) = run.random.choice(client.all().await?) {
            run.step(&row).await?;
        }
        run.check().await?;
        // Nothing is left to run, so each member now shows what became of its message.
        run.reopen().await?;
        run.check().await?;
    }
    Ok(())
}
