//! Barriers on the store's own connections, one transaction per call.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use sendoff_core::Result;
use sendoff_core::barrier::plain::{self, Headers};
use sendoff_core::barrier::{
    AckBatch, AckedBatch, Answer, BarrierAdmin, BarrierId, Change, Changed, Created, EVIDENCE_MAX,
    InternalTask, MemberAnswer, MemberName, Outcome, Outcomes, Page, Plan, Status, Why,
};
use sendoff_core::store::delivery::BatchCommand;
use sendoff_core::time::Timestamp;

use super::ledger::Ledger;
use crate::mysql::connection::{Connection, retry_conflicts};
use crate::mysql::fields::{execute, query};
use crate::mysql::sql::barrier as sql;
use crate::mysql::store::MySqlStore;
use crate::sql::barrier::apply::CommandStore;
use crate::sql::barrier::{or_busy, probe, rows};
use crate::sql::delivery::Deliveries;
use crate::sql::value::{Fields, Value};

const READING: &str = "reading a barrier";

/// How long a call waits for a transaction that has locked its barrier.
const LOCK_WAIT: Duration = Duration::from_secs(3);

type Own<'c> = Ledger<'c, Connection>;

#[async_trait]
impl BarrierAdmin for MySqlStore {
    async fn create_barrier(&self, plan: &Plan) -> Result<Answer<Created>> {
        let created = self.write_barrier("creating a barrier", plan, |ledger, plan| {
            Box::pin(plain::create(ledger, plan))
        });
        or_busy(created.await)
    }

    async fn ack_members(&self, batch: &AckBatch) -> Result<Answer<AckedBatch>> {
        let acked =
            self.write_barrier("acknowledging members of a barrier", batch, |ledger, batch| {
                Box::pin(plain::ack(ledger, batch))
            });
        let answer = or_busy(acked.await)?;
        if let Ok(acked) = &answer {
            self.record_evidence(batch, &acked.answers).await;
        }
        Ok(answer)
    }

    async fn change_barrier(&self, id: &BarrierId, change: &Change) -> Result<Answer<Changed>> {
        let input = (id, change);
        let changed = self.write_barrier("changing a barrier", &input, |ledger, (id, change)| {
            Box::pin(plain::change(ledger, id, change))
        });
        or_busy(changed.await)
    }

    async fn barrier_status(&self, id: &BarrierId) -> Result<Option<Status>> {
        plain::status(&mut Ledger::reading(&mut self.admin.get(READING).await?), id).await
    }

    async fn barrier_outcomes(&self, page: &Page) -> Result<Option<Outcomes>> {
        Ledger::reading(&mut self.admin.get(READING).await?).outcomes(page).await
    }

    async fn barrier_late_outcomes(
        &self,
        id: &BarrierId,
        members: &[MemberName],
    ) -> Result<BTreeMap<MemberName, Outcome>> {
        self.deliveries.late_outcomes(id, members).await
    }

    async fn barrier_why(&self, id: &BarrierId) -> Result<Option<Why>> {
        let mut connection = self.admin.get(READING).await?;
        let mut ledger = Ledger::reading(&mut connection);
        let Some(header) = ledger.header(id).await? else { return Ok(None) };
        let evidence = query(ledger.executor, sql::EVIDENCE, [Value::Integer(header.no)]).await?;
        let evidence = evidence.into_iter().map(rows::evidence).collect::<Result<_>>()?;
        plain::why(&mut ledger, id, evidence).await
    }

    async fn barriers(&self, tenant: &str, after: Option<&str>, limit: u32) -> Result<Vec<Status>> {
        let mut connection = self.admin.get(READING).await?;
        let limit = Value::Integer(limit.min(rows::PAGE_MAX).into());
        let values = [Value::text(tenant), Value::text(after.unwrap_or_default()), limit];
        let mut list = Vec::new();
        for mut row in query(&mut connection, sql::LIST, values).await? {
            let id = BarrierId::of_tenant(tenant, row.text()?)?;
            list.extend(plain::status(&mut Ledger::reading(&mut connection), &id).await?);
        }
        Ok(list)
    }

    async fn reconcile_barrier(&self, id: &BarrierId) -> Result<Answer<AckedBatch>> {
        let header =
            plain::readable(&mut Ledger::reading(&mut self.admin.get(READING).await?), id).await?;
        match probe::of(id, header) {
            Ok(probe) => or_busy(self.probe(id, probe, false).await),
            Err(refusal) => Ok(Err(refusal)),
        }
    }

    async fn barrier_has_probe(&self, id: &BarrierId) -> Result<Option<bool>> {
        let header =
            plain::readable(&mut Ledger::reading(&mut self.admin.get(READING).await?), id).await?;
        Ok(header.map(|header| header.probe.is_some()))
    }

    async fn run_errand(&self, task: &InternalTask) -> Result<bool> {
        let due = plain::to_probe(&mut Ledger::reading(&mut self.admin.get(READING).await?), task)
            .await?;
        if let Some((id, probe)) = due {
            plain::note_probe(&id, self.probe(&id, probe, true).await);
        }
        let acked = self.write_barrier("running a barrier task", task, |ledger, task| {
            Box::pin(plain::run(ledger, task))
        });
        if let Some((batch, answers)) = acked.await? {
            self.record_evidence(&batch, &answers).await;
        }
        Ok(true)
    }
}

impl CommandStore for MySqlStore {
    fn members(&self) -> &Deliveries {
        &self.deliveries
    }

    async fn extend(&self, command: &BatchCommand) -> Result<Answer<()>> {
        let done = self.write_barrier("changing a barrier", command, |ledger, command| {
            Box::pin(plain::extend(ledger, command))
        });
        or_busy(done.await)
    }

    async fn report(&self, command: &BatchCommand, acks: &AckBatch) -> Result<Answer<()>> {
        let input = (command, acks);
        let done = self.write_barrier("changing a barrier", &input, |ledger, (command, acks)| {
            Box::pin(plain::report(ledger, command, acks))
        });

        let answer = or_busy(done.await)?;
        if let Ok(acked) = &answer {
            self.record_evidence(acks, &acked.answers).await;
        }
        Ok(answer.map(drop))
    }

    async fn commands(&self, parameters: [Value; 5]) -> Result<Vec<Fields>> {
        let mut values = vec![parameters[0].clone()];
        values.extend(parameters);
        query(&mut self.admin.get(READING).await?, sql::COMMANDS, values).await
    }

    async fn command_keys(&self, parameters: [Value; 2]) -> Result<Vec<Fields>> {
        query(&mut self.admin.get(READING).await?, sql::COMMAND_KEYS, parameters).await
    }

    async fn nested(&self, parameters: [Value; 7]) -> Result<Vec<Fields>> {
        query(&mut self.admin.get(READING).await?, sql::NESTED, parameters).await
    }
}

impl MySqlStore {
    /// Runs `write` in a transaction, and again after a deadlock.
    pub(super) async fn write_barrier<I: Sync, T: Send>(
        &self,
        operation: &'static str,
        input: &I,
        write: for<'a, 'c> fn(&'a mut Own<'c>, &'a I) -> BoxFuture<'a, Result<T>>,
    ) -> Result<T> {
        retry_conflicts(|| async {
            let mut connection = self.admin.get(operation).await?;
            connection.begin_with(self.admin.options.query_timeout, Some(LOCK_WAIT), "").await?;
            let output = write(&mut Ledger::locking(&mut connection), input).await?;
            connection.commit().await.map(|()| output)
        })
        .await
    }

    /// Records rejected acknowledgements. The others are already committed, so a failure is only
    /// logged.
    pub(super) async fn record_evidence(&self, batch: &AckBatch, answers: &[MemberAnswer]) {
        let input = (&batch.id, plain::evidence(batch, answers, Timestamp::UNIX_EPOCH));
        if input.1.is_empty() {
            return;
        }
        let operation = "recording rejected acknowledgements";
        let recorded = self.write_barrier(operation, &input, |ledger, (id, evidence)| {
            Box::pin(async move {
                let Some(header) = ledger.header(id).await? else { return Ok(0) };
                let (no, now) = (Value::Integer(header.no), ledger.now().await?);
                let mut rows = Vec::new();
                for one in evidence {
                    let [at, kind, member, near, ok, channel] = rows::evidence_values(one, now)?;
                    rows.push([no.clone(), at, kind, member, near, ok, channel]);
                }
                ledger.write_rows(sql::add_evidence, rows).await?;
                let keep = Value::count(EVIDENCE_MAX as u64);
                execute(ledger.executor, sql::TRIM_EVIDENCE, [no, keep]).await
            })
        });
        if let Err(error) = recorded.await {
            tracing::warn!(barrier = %batch.id, %error, "failed to record rejected acknowledgements");
        }
    }
}
