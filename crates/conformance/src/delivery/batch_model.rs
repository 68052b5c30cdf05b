//! Runs random workers, kills and operators' actions on a batch, and compares it with the barrier's model.

use std::collections::BTreeMap;

use sendoff_core::Result;
use sendoff_core::barrier::{self, BarrierId, Counting, Policy, Reason};
use sendoff_core::store::delivery::{
    BatchAction, Change, DeliveryRow, DeliveryState, GiveUp, MemberResult, Release, Update, Want,
};
use sendoff_core::time::Timestamp;

use super::batch::member;
use super::fixture::{Client, Subject, start};
use crate::barrier::model::{Member, Model};
use crate::cases::scaled;

struct Run<'a> {
    client: &'a Client,
    random: fastrand::Rng,
    batch: String,
    model: Model,
    /// What workers believe that they have claimed.
    running: Vec<DeliveryRow>,
    sent: usize,
    continuations: usize,
}

fn quarantine() -> Change {
    let mut release = Release::default();
    (release.state, release.reason) = (Some(DeliveryState::Quarantined), Some("attempts".into()));
    release.give_up = Some(GiveUp::default());
    release.into()
}

impl Run<'_> {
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
        if self.model.is_open {
            self.model.members.insert(id.clone(), Member::Pending);
        }
        Ok(id)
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
        if is_success {
            let member = *row.member.clone().unwrap_or_default();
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
        if is_found && (is_failure || is_success && is_last) && self.model.members.contains_key(id)
        {
            self.model.ack(&[(id.clone(), is_success)]);
        }
        Ok(())
    }

    async fn step(&mut self, row: &DeliveryRow) -> Result<()> {
        self.random.shuffle(&mut self.running);
        match (self.random.u8(..40), self.running.last().cloned()) {
            (0..3, _) => self.relay().await?,
            // Its worker is taken for dead, but may yet answer.
            (3..7, _) if row.claim.is_some() => self.update(row, Release::default().into()).await?,
            (7..9, _) => self.update(row, Change::Discard).await?,
            (9, _) => self.update(row, quarantine()).await?,
            (10, _) if self.random.u8(..4) == 0 => {
                self.relay().await?;
                let cancelled = self
                    .client
                    .store
                    .barriers()?
                    .change_barrier(&BarrierId::new(&self.batch)?, &barrier::Change::Cancel)
                    .await?;
                assert_eq!(cancelled.is_ok(), self.model.cancel(), "{}", self.batch);
            }
            _ if row.state == DeliveryState::Quarantined => {
                self.update(row, Release::requeue().into()).await?
            }
            (11..15, Some(_)) if self.sent < 7 => {
                let id = self.send().await?;
                self.client.command(BatchAction::Add, &self.batch, &id).await?;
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
                self.running.extend(self.client.want(want).await?);
            }
        }
        Ok(())
    }

    async fn check(&mut self) -> Result<()> {
        self.relay().await?;
        let Self { client, batch, model, .. } = &*self;
        let status = client.store.barriers()?.barrier_status(&BarrierId::new(batch)?).await?;
        assert_eq!(
            Vec::from_iter(status.and_then(|status| status.reason)),
            model.endings,
            "{batch}"
        );
        assert_eq!(
            self.continuations,
            usize::from(model.endings != [Reason::Cancelled]),
            "{batch}"
        );
        let outcomes = client.outcomes(batch).await?;
        assert_eq!(
            Vec::from_iter(outcomes.keys().cloned()),
            model.names(&[Member::Succeeded, Member::Failed])
        );
        for (id, outcome) in outcomes {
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

/// Once every member's message has ended, there is one continuation, and each member has its first outcome.
pub async fn a_batch_continues_once_whatever_happens<S: Subject>() -> Result<()> {
    let (_subject, client) = start::<S>().await?;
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
            client: &client,
            random: fastrand::Rng::with_seed(seed),
            batch,
            model,
            running: Vec::new(),
            sent: 0,
            continuations: 0,
        };
        for _ in names {
            run.send().await?;
        }
        while let Some(row) = run.random.choice(client.all().await?) {
            run.step(&row).await?;
        }
        run.check().await?;
    }
    Ok(())
}
