//! A worker's connections to its deliveries and to the target, which can be slow, fail or lose replies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::store::RetainedMessage;
use sendoff_core::store::delivery::{
    Abort, AbortStore, Assigned, Attempts, BatchMember, BatchStore, Change, Claims, DeliveryCount,
    DeliveryFilter, DeliveryRow, DeliveryStore, EndedDelivery, Exchange, Followers, GrantStore,
    HandlingStore, HistoryOf, Holder, Incoming, IntakeStore, MemberResult, MemberStore, Original,
    Peers, Period, QueueFront, QueueScan, Queues, ScheduleChange, ScheduleState, ScheduleStore,
    Snapshot, StoredLimit, SubscriberAdmin, Subscribers, UndeliveredMember, Update, WorkerReport,
};
use sendoff_core::time::Timestamp;
use sendoff_core::{Error, ErrorKind, Message, PublishError, Publisher, Result};
use tokio::time::sleep;

use crate::entries::{Command, Effect, Fault, Feature};
use crate::ledger::{Act, Claim, Expiry, Job, Moment};
use crate::view::{ROWS_MAX, Row};
use crate::world::World;

#[derive(Debug, Clone)]
pub(crate) struct Link {
    pub(crate) world: Arc<World>,
    pub(crate) store: Arc<dyn DeliveryStore>,
    /// The worker's place in the ledger.
    pub(crate) process: usize,
}

impl Link {
    async fn call<T>(&self, statement: impl Future<Output = Result<T>>) -> Result<T> {
        let failure = || Error::new(ErrorKind::Unreachable, "calling the database");
        let is_slow = self.world.scenario.has(Feature::SlowLink);
        let latency = self.world.beats(fastrand::u32(1..20)) / 1_000;
        self.world.ledger().count_store_call();

        if is_slow {
            sleep(latency).await;
        }
        if self.world.suffers(Fault::Outage) {
            return Err(failure());
        }

        let reply = statement.await;
        if is_slow {
            sleep(latency).await;
        }
        if self.world.suffers(Fault::LostReplies) && fastrand::u8(..3) == 0 {
            return Err(failure());
        }
        reply
    }

    fn delivery_store(&self) -> &dyn DeliveryStore {
        &*self.store
    }

    fn abort_store(&self) -> &dyn AbortStore {
        self.store.aborts().unwrap()
    }

    fn grant_store(&self) -> &dyn GrantStore {
        self.store.grants().unwrap()
    }

    fn intake_store(&self) -> &dyn IntakeStore {
        self.store.intake().unwrap()
    }

    fn schedule_store(&self) -> &dyn ScheduleStore {
        self.store.schedules().unwrap()
    }

    fn record_claims(&self, exchange: &Exchange, rows: &[DeliveryRow], at: Moment) {
        let process = self.process;
        let mut ledger = self.world.ledger();
        let statement = at..ledger.now();

        for row in rows {
            let continued_line = row.line.filter(|line| exchange.successors.contains(line));
            let predecessor = continued_line.and_then(|line| {
                let mut claims = ledger.claims.iter();
                claims.rfind(|claim| claim.line == Some(line) && claim.process == process)
            });
            let granted = predecessor.map_or(&statement, |claim| &claim.granted).clone();

            let job = Job::new(&row.subscriber, &row.names.id);
            if !exchange.grant.is_empty() {
                ledger.note(format!("{job} is claimed by worker {process}"));
            }

            let DeliveryRow { seq, line, claim: token, .. } = *row;
            ledger.claims.push(Claim { job, seq, line, token, process, at, granted });
        }
    }

    /// Stores the updates, and records the discards among them. A worker discards only what has expired.
    async fn expire(self, updates: Vec<Update>) -> Result<Vec<bool>> {
        let began = self.world.ledger().now();
        let rows = self.store.list(&DeliveryFilter::first(ROWS_MAX)).await?;
        let applied = self.store.update(&updates).await?;

        let mut ledger = self.world.ledger();
        for (update, _) in updates
            .iter()
            .zip(&applied)
            .filter(|(update, is_applied)| **is_applied && update.change == Change::Discard)
        {
            let row = Row::from(rows.iter().find(|row| row.seq == update.seq).unwrap().clone());
            let give_up = row.job.give_up().subscriber;
            let awaits_give_up = rows
                .iter()
                .any(|other| other.subscriber == give_up && other.names.id == row.job.id);

            let at = ledger.note(format!("{} expires on worker {}", row.job, self.process));
            ledger.reach(Effect::Expiry);
            ledger.acts.push(Act {
                command: Command::DiscardQuarantined,
                id: Some(row.job.id.clone()),
                subscriber: Some(row.job.subscriber.clone()),
                span: began..at,
                was_in_flight: false,
            });
            ledger.expiries.push(Expiry { row, process: self.process, at, awaits_give_up });
        }
        Ok(applied)
    }
}

/// Implements a trait by passing each listed method through [`Link::call`].
macro_rules! forward {
    ($name:ident to $inner:ident {
        $($method:ident($($argument:ident: [$($kind:tt)*]),*) -> $reply:ty;)*
    } $($others:tt)*) => {
        #[async_trait]
        impl $name for Link {
            $(async fn $method(&self, $($argument: $($kind)*),*) -> Result<$reply> {
                self.call(self.$inner().$method($($argument),*)).await
            })*
            $($others)*
        }
    };
}

forward! {
    DeliveryStore to delivery_store {
        subscribers() -> Subscribers;
        register(subscribers: [&Subscribers], keep: [Duration]) -> ();
        fan_out(subscribers: [&Subscribers], messages: [&[Original]]) -> BTreeSet<String>;
        heartbeat(worker: [&str], lease: [Duration], report: [&WorkerReport]) -> Vec<DeliveryRow>;
        queues() -> Queues;
        list(filter: [&DeliveryFilter]) -> Vec<DeliveryRow>;
        count(count_max: [u32]) -> Vec<DeliveryCount>;
        peers() -> Peers;
    }

    async fn exchange(&self, exchange: &Exchange) -> Result<Claims> {
        let statement = async {
            let at = self.world.ledger().now();
            let claims = self.store.exchange(exchange).await?;

            if claims.is_grant_outdated {
                self.world.ledger().lost_races.push(at);
            }
            self.record_claims(exchange, &claims.rows, at);
            Ok(claims)
        };
        self.call(statement).await
    }

    async fn update(&self, updates: &[Update]) -> Result<Vec<bool>> {
        if updates.iter().all(|update| update.change != Change::Discard) {
            return self.call(self.store.update(updates)).await;
        }

        // The write outlives a kill in a task of its own, so the ledger always learns its result.
        let expires = self.clone().expire(updates.to_vec());
        self.call(async { tokio::spawn(expires).await.unwrap() }).await
    }

    async fn followers(&self, of: &[(i64, i64)], rows_max: usize) -> Result<Vec<Followers>> {
        // Small pages give a short line several rounds.
        let page = fastrand::usize(1..self.world.scenario.few_rows(8));
        self.call(self.store.followers(of, page.min(rows_max))).await
    }

    fn aborts(&self) -> Option<&dyn AbortStore> {
        Some(self)
    }

    fn grants(&self) -> Option<&dyn GrantStore> {
        Some(self)
    }

    fn handling(&self) -> Option<&dyn HandlingStore> {
        self.store.handling()
    }

    fn batches(&self) -> Option<&dyn BatchStore> {
        self.store.batches()
    }

    fn has_timed_out_claims(&self) -> bool {
        self.store.has_timed_out_claims()
    }

    fn intake(&self) -> Option<&dyn IntakeStore> {
        Some(self)
    }

    fn schedules(&self) -> Option<&dyn ScheduleStore> {
        Some(self)
    }
}

forward! {
    AbortStore to abort_store {
        pending_aborts(after_id: [&str], rows_max: [u32]) -> Vec<Abort>;
        aborted_deliveries(ids: [&[&str]]) -> Vec<DeliveryRow>;
        settle_aborts(aborts: [&[(&Abort, Vec<&str>)]]) -> ();
    }
}

forward! {
    GrantStore to grant_store {
        fronts(scans: [&[QueueScan]]) -> Vec<QueueFront>;
        limits(names: [&[String]]) -> (Timestamp, Vec<StoredLimit>);
        holders(claims: [&[i64]]) -> Vec<Holder>;
        assign_groups(subscriber: [&str], header: [&str], after: [i64]) -> Assigned;
        largest_groups(subscriber: [&str], count_max: [u32], groups_max: [usize]) -> Vec<(String, u64)>;
    }
}

forward! {
    MemberStore to delivery_store {
        members(seqs: [&[i64]]) -> Vec<UndeliveredMember>;
        quarantined_seqs(after: [i64], rows_max: [usize]) -> Vec<i64>;
        fail(members: [&[(BatchMember, String)]]) -> ();
        keep_result(result: [&MemberResult]) -> ();
        backlog(within: [Duration]) -> BTreeMap<String, Timestamp>;
    }
}

forward! {
    SubscriberAdmin to delivery_store {
        snapshot(count_max: [u32]) -> Snapshot;
        periods(subscriber: [&str], length: [Duration]) -> Vec<Period>;
        history(of: [HistoryOf<'_>], before: [i64], rows_max: [u32]) -> Vec<EndedDelivery>;
        history_retention(new: [Option<Duration>]) -> Duration;
        redeliver(subscriber: [&str], messages: [&[(&RetainedMessage, Option<i64>)]]) -> u64;
    }
}

forward! {
    ScheduleStore to schedule_store {
        read_schedules(schedules: [&[(&str, i64)]]) -> Vec<ScheduleState>;
        change_schedule(change: [&ScheduleChange]) -> bool;
        remove_schedule(name: [&str]) -> ();
    }
}

#[async_trait]
impl IntakeStore for Link {
    async fn take_in(&self, subscriber: &str, messages: &[Incoming]) -> Result<Vec<usize>> {
        let statement = async {
            let known = self.intake_store().take_in(subscriber, messages).await?;

            let mut ledger = self.world.ledger();
            let now = ledger.now();
            for incoming in messages {
                let id = incoming.message.id();
                ledger.taken_in.entry(id.to_owned()).or_insert(now);
                ledger.reads.push((now, id.to_owned()));
            }
            Ok(known)
        };
        self.call(statement).await
    }

    fn first_write(&self, messages: &[Incoming]) -> usize {
        self.intake_store().first_write(messages)
    }

    async fn add_counts(&self, counts: &BTreeMap<String, Attempts>) -> Result<()> {
        self.call(self.intake_store().add_counts(counts)).await
    }

    async fn pending(&self, subscriber: &str, rows_max: u64) -> Result<(u64, u64)> {
        let (rows, bytes) = self.call(self.intake_store().pending(subscriber, rows_max)).await?;

        if rows >= rows_max {
            let mut ledger = self.world.ledger();
            let now = ledger.now();
            ledger.full_backlogs.push(now);
        }
        Ok((rows, bytes))
    }
}

#[async_trait]
impl Publisher for Link {
    fn address(&self) -> &str {
        "scenario:"
    }

    async fn publish(&self, message: &Message) -> Result<(), PublishError> {
        if self.world.suffers(Fault::TargetOutage) {
            return Err(PublishError::unreachable("the target is down"));
        }

        let mut ledger = self.world.ledger();
        let now = ledger.note(format!("the target gets {}", message.id()));
        ledger.inspect_body(message);
        ledger.published.push((message.id().to_owned(), now));
        Ok(())
    }
}
