//! The deliveries over a [`Link`]. Each claim and result is entered in the audit as it takes effect.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::Result;
use sendoff_core::store::delivery::{
    BatchMember, Claims, DeliveryCount, DeliveryFilter, DeliveryRow, DeliveryStore, EndedDelivery,
    Exchange, HistoryOf, MemberResult, MemberStore, Original, Period, Queues, Snapshot,
    SubscriberAdmin, Subscribers, UndeliveredMember, Update, WorkerReport,
};
use sendoff_core::store::{PauseScope, RetainedMessage};
use sendoff_core::time::Timestamp;
use tokio::time::Instant;

use super::audit::{Claim, job};
use super::locks;
use crate::link::Link;

pub(super) fn is_paused(pauses: &[PauseScope], row: &DeliveryRow) -> bool {
    pauses.iter().any(|pause| match pause {
        PauseScope::Key(key) => row.names.key.as_ref() == Some(key),
        PauseScope::Topic(pattern) => pattern.matches(&row.names.topic),
        PauseScope::Target(name) => *name == row.subscriber,
    })
}

impl Link {
    /// The delivery, if it has this claim.
    pub(super) async fn claimed(&self, seq: i64, claim: Option<i64>) -> Option<DeliveryRow> {
        let mut filter = DeliveryFilter::first(1);
        filter.after = seq - 1;
        self.store
            .deliveries()
            .list(&filter)
            .await
            .unwrap()
            .pop()
            .filter(|row| (row.seq, row.claim) == (seq, claim))
    }
}

#[async_trait]
impl DeliveryStore for Link {
    async fn subscribers(&self) -> Result<Subscribers> {
        self.ask(self.store.deliveries().subscribers()).await
    }

    async fn register(&self, subscribers: &Subscribers, keep: Duration) -> Result<()> {
        self.ask(self.store.deliveries().register(subscribers, keep)).await
    }

    async fn fan_out(&self, all: &Subscribers, messages: &[Original]) -> Result<BTreeSet<String>> {
        let statement = async {
            self.note(format_args!(
                "fans out {:?}",
                Vec::from_iter(messages.iter().map(|one| one.seq))
            ));
            self.store.deliveries().fan_out(all, messages).await
        };
        self.ask(statement).await
    }

    async fn heartbeat(
        &self,
        worker: &str,
        lease: Duration,
        report: &WorkerReport,
    ) -> Result<Vec<DeliveryRow>> {
        let until = Instant::now() + lease;
        let rows = self.ask(self.store.deliveries().heartbeat(worker, lease, report)).await?;
        self.process.world.audit().leases.insert(worker.to_owned(), until);
        Ok(rows)
    }

    async fn queues(&self) -> Result<Queues> {
        self.ask(self.store.deliveries().queues()).await
    }

    async fn exchange(&self, exchange: &Exchange) -> Result<Claims> {
        let world = &self.process.world;
        let has_lease =
            world.audit().leases.get(&exchange.worker).is_some_and(|until| Instant::now() < *until);
        let statement = async {
            let (mut exchange, locked) = (exchange.clone(), world.audit().locked.clone());
            let blocked = exchange.updates.extract_if(.., |one| locked.contains(&one.seq));
            let blocked = BTreeSet::from_iter(blocked.map(|one| one.seq));
            world.audit().excuse_unstored(&blocked);
            for Update { seq, claim, change, .. } in &exchange.updates {
                let Some(row) = self.claimed(*seq, *claim).await else { continue };
                self.note(format_args!("stores {:?}: {change:?}", job(&row)));
                world.audit().stored(world, &exchange.worker, &row, change);
            }
            let mut claims = locks::exchange(world, &exchange).await?;
            claims.locked = blocked;
            world.audit().paused.retain(|row| is_paused(&claims.pauses, row));
            for row in &claims.rows {
                self.note(format_args!("claims {:?}", job(row)));
                let is_second_call = world.application().calls_of(job(row).0).is_some()
                    && self
                        .claimed(row.seq, row.claim)
                        .await
                        .is_some_and(|row| row.ahead.is_some());
                let mut audit = world.audit();
                audit.saw(row);
                audit.forbid(!has_lease, job(row), "claimed without a lease");
                audit.forbid(is_second_call, job(row), "claimed behind a call");
                let claim =
                    Claim { worker: exchange.worker.clone(), is_known: false, has_result: false };
                audit.claims.insert((row.seq, exchange.claim), claim);
                audit.paused.extend(is_paused(&claims.pauses, row).then(|| row.clone()));
                if row.suspicion > 1 {
                    audit.disturb(self.process.number);
                }
            }
            Ok(claims)
        };
        let claims = self.ask(statement).await?;
        for row in &claims.rows {
            world
                .audit()
                .claims
                .entry((row.seq, exchange.claim))
                .and_modify(|claim| claim.is_known = true);
        }
        Ok(claims)
    }

    async fn update(&self, updates: &[Update]) -> Result<Vec<bool>> {
        self.ask(self.store.deliveries().update(updates)).await
    }

    async fn list(&self, filter: &DeliveryFilter) -> Result<Vec<DeliveryRow>> {
        self.ask(self.store.deliveries().list(filter)).await
    }

    async fn count(&self, count_max: u32) -> Result<Vec<DeliveryCount>> {
        self.ask(self.store.deliveries().count(count_max)).await
    }
}

#[async_trait]
impl MemberStore for Link {
    async fn members(&self, seqs: &[i64]) -> Result<Vec<UndeliveredMember>> {
        self.ask(self.store.deliveries().members(seqs)).await
    }

    async fn quarantined_seqs(&self, after: i64, rows_max: usize) -> Result<Vec<i64>> {
        self.ask(self.store.deliveries().quarantined_seqs(after, rows_max)).await
    }

    async fn fail(&self, members: &[(BatchMember, String)]) -> Result<()> {
        self.ask(self.store.deliveries().fail(members)).await
    }

    async fn keep_result(&self, result: &MemberResult) -> Result<()> {
        self.ask(self.store.deliveries().keep_result(result)).await
    }

    async fn backlog(&self, within: Duration) -> Result<BTreeMap<String, Timestamp>> {
        self.ask(self.store.deliveries().backlog(within)).await
    }
}

#[async_trait]
impl SubscriberAdmin for Link {
    async fn snapshot(&self, count_max: u32) -> Result<Snapshot> {
        self.ask(self.store.deliveries().snapshot(count_max)).await
    }

    async fn periods(&self, subscriber: &str, length: Duration) -> Result<Vec<Period>> {
        self.ask(self.store.deliveries().periods(subscriber, length)).await
    }

    async fn history(
        &self,
        of: HistoryOf<'_>,
        before: i64,
        rows_max: u32,
    ) -> Result<Vec<EndedDelivery>> {
        self.ask(self.store.deliveries().history(of, before, rows_max)).await
    }

    async fn history_retention(&self, new: Option<Duration>) -> Result<Duration> {
        self.ask(self.store.deliveries().history_retention(new)).await
    }

    async fn redeliver(
        &self,
        subscriber: &str,
        messages: &[(&RetainedMessage, Option<i64>)],
    ) -> Result<u64> {
        self.ask(self.store.deliveries().redeliver(subscriber, messages)).await
    }
}
