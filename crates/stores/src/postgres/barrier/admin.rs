//! Barrier operations on the admin pool, for callers without a transaction.

use std::collections::BTreeMap;

use async_trait::async_trait;
use sendoff_core::barrier::{
    AckBatch, AckedBatch, Answer, BarrierAdmin, BarrierId, Change, Changed, Created, InternalTask,
    MemberAnswer, MemberName, Outcome, Outcomes, Page, Plan, Refusal, RefusalCode, Status,
    TaskKind, Why,
};
use sendoff_core::store::delivery::BatchCommand;
use sendoff_core::{ErrorKind, Result};

use super::admin_executor::AdminExecutor;
use super::change::{self, CurrentRun};
use super::{Executor, Param, ack, call, close, create, probe, read};
use crate::postgres::{PostgresStore, sql};

/// Turns a conflict that outlasted all retries into a `Busy` refusal.
fn busy<T>(result: Result<Answer<T>>) -> Result<Answer<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::Conflict => {
            Ok(Err(Refusal::new(RefusalCode::Busy, "blocked by another transaction; retry")))
        }
        other => other,
    }
}

impl PostgresStore {
    fn executor(&self, operation: &'static str) -> AdminExecutor<'_> {
        AdminExecutor { store: self, operation }
    }

    pub(in crate::postgres) async fn apply_batch(
        &self,
        command: &BatchCommand,
    ) -> Result<Answer<()>> {
        // The writer role can send commands, and may act on barriers only where there can be batches.
        if self.deliveries.if_subscribed().is_none() {
            return Ok(Err(Refusal::new(RefusalCode::Invalid, "batches need a subscriber")));
        }
        busy(change::apply(&mut self.executor("applying a batch's command"), command).await)
    }
}

#[async_trait]
impl BarrierAdmin for PostgresStore {
    async fn create_barrier(&self, plan: &Plan) -> Result<Answer<Created>> {
        busy(create::create(&mut self.executor("creating a barrier"), plan).await)
    }

    async fn ack_members(&self, batch: &AckBatch) -> Result<Answer<AckedBatch>> {
        let mut executor = self.executor("acknowledging members of a barrier");
        let acked = busy(ack::ack(&mut executor, batch).await)?;
        let recorded = match &acked {
            Ok(acked) => record_rejected(&mut executor, batch, &acked.answers).await,
            Err(_) => Ok(()),
        };
        if let Err(error) = recorded {
            tracing::warn!(%error, barrier = %batch.id, "failed to record rejected acknowledgements");
        }
        if acked.as_ref().is_ok_and(|acked| acked.closing) {
            self.close_now(&batch.id).await;
        }
        Ok(acked)
    }

    async fn change_barrier(&self, id: &BarrierId, change: &Change) -> Result<Answer<Changed>> {
        busy(change::change(&mut self.executor("changing a barrier"), id, change).await)
    }

    async fn barrier_status(&self, id: &BarrierId) -> Result<Option<Status>> {
        let mut executor = self.executor("reading a barrier");
        match read::status(&mut executor, id).await {
            // The acker role may read everything but the saved state.
            Err(error) if error.kind() == ErrorKind::Denied => {
                read::status_without_value(&mut executor, id).await
            }
            status => status,
        }
    }

    async fn barrier_outcomes(&self, page: &Page) -> Result<Option<Outcomes>> {
        read::outcomes(&mut self.executor("reading a barrier's outcomes"), page).await
    }

    async fn barrier_late_outcomes(
        &self,
        id: &BarrierId,
        members: &[MemberName],
    ) -> Result<BTreeMap<MemberName, Outcome>> {
        read::late_outcomes(&mut self.executor("reading a barrier's outcomes"), id, members).await
    }

    async fn barrier_why(&self, id: &BarrierId) -> Result<Option<Why>> {
        read::why(&mut self.executor("reading a barrier's pending members"), id).await
    }

    async fn barriers(&self, tenant: &str, after: Option<&str>, limit: u32) -> Result<Vec<Status>> {
        read::list(&mut self.executor("listing barriers"), tenant, after, limit).await
    }

    async fn reconcile_barrier(&self, id: &BarrierId) -> Result<Answer<AckedBatch>> {
        let mut executor = self.executor("reading a barrier's probe");
        let current: Option<CurrentRun> =
            executor.ask(call(sql::BARRIER_CURRENT_RUN, id, [])).await?;
        match current {
            None => Ok(Err(Refusal::not_found(id))),
            Some(current) => probe::reconcile(self, id, current.probe.as_deref(), None).await,
        }
    }

    async fn barrier_has_probe(&self, id: &BarrierId) -> Result<Option<bool>> {
        let mut executor = self.executor("reading a barrier's probe");
        let current: Option<CurrentRun> =
            executor.ask(call(sql::BARRIER_CURRENT_RUN, id, [])).await?;
        Ok(current.map(|current| current.probe.is_some()))
    }

    async fn run_errand(&self, task: &InternalTask) -> Result<bool> {
        close::run(self, task).await
    }
}

impl PostgresStore {
    /// Runs the closing task that a failed member scheduled, without waiting for a relay.
    async fn close_now(&self, id: &BarrierId) {
        let closed = async {
            let mut executor = self.executor("reading a barrier");
            let current: Option<CurrentRun> =
                executor.ask(call(sql::BARRIER_CURRENT_RUN, id, [])).await?;
            let Some(current) = current else {
                return Ok(true);
            };
            let task = InternalTask {
                tenant: id.tenant().to_owned(),
                barrier: id.id().to_owned(),
                incarnation: current.incarnation,
                epoch: current.epoch,
                act: TaskKind::FirstFailure,
            };
            close::run(self, &task).await
        };
        let closed: Result<bool> = closed.await;
        if let Err(error) = closed {
            tracing::debug!(%error, barrier = %id, "closing the barrier is deferred to the relay");
        }
    }
}

impl PostgresStore {
    pub(in crate::postgres) async fn write_refused(
        &self,
        batch: &AckBatch,
        answers: &[MemberAnswer],
    ) -> Result<()> {
        record_rejected(&mut self.executor("recording rejected acknowledgements"), batch, answers)
            .await
    }
}

/// Records rejected acknowledgements.
async fn record_rejected(
    executor: &mut AdminExecutor<'_>,
    batch: &AckBatch,
    answers: &[MemberAnswer],
) -> Result<()> {
    let refused: Vec<_> = batch
        .acks
        .iter()
        .zip(answers)
        .filter_map(|(ack, answer)| match answer {
            MemberAnswer::Refused(refusal) => match refusal.code() {
                RefusalCode::UnknownMember => Some((ack, "unknown", refusal)),
                RefusalCode::Conflict => Some((ack, "late", refusal)),
                _ => None,
            },
            _ => None,
        })
        .collect();
    if refused.is_empty() {
        return Ok(());
    }
    let mut near = Vec::new();
    let mut near_of = Vec::new();
    for (n, (_, _, refusal)) in (1..).zip(&refused) {
        for name in refusal.near() {
            near.push(name.as_bytes());
            near_of.push(n);
        }
    }
    let params = [
        Param::Texts(Some(refused.iter().map(|(_, kind, _)| *kind).collect())),
        Param::Names(refused.iter().map(|(ack, _, _)| ack.member.as_bytes()).collect()),
        Param::Names(near),
        Param::Ints(near_of),
        Param::Flags(refused.iter().map(|(ack, _, _)| ack.outcome.is_ok()).collect()),
        Param::Text(Some(&batch.channel)),
    ];
    executor.ask::<()>(call(sql::BARRIER_RECORD_REJECTED, &batch.id, params)).await
}
