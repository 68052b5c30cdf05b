//! The barrier admin API, for callers without a transaction. It runs on the store's threads.

use std::collections::BTreeMap;

use async_trait::async_trait;
use sendoff_core::Result;
use sendoff_core::barrier::{
    AckBatch, AckedBatch, Answer, BarrierAdmin, BarrierId, Change, Changed, Created, EVIDENCE_MAX,
    Evidence, InternalTask, MemberAnswer, MemberName, Outcome, Outcomes, Page, Plan, Status, Why,
    plain,
};
use sendoff_core::store::delivery::BatchCommand;
use sendoff_core::time::Timestamp;

use super::blocking::{Blocking, now};
use super::ledger::Ledger;
use super::read;
use super::statements::Statements;
use crate::sql::barrier::apply::CommandStore;
use crate::sql::barrier::{or_busy, rows};
use crate::sql::delivery::Deliveries;
use crate::sql::value::{Fields, Value};
use crate::sqlite::error::Failure;
use crate::sqlite::sql::barrier as on;
use crate::sqlite::store::SqliteStore;

const CHANGING: &str = "changing a barrier";
const READING: &str = "reading a barrier";
const RECORDING: &str = "recording rejected acknowledgements";

/// A ledger on one of the store's own connections.
type OwnLedger<'a> = Ledger<Blocking<'a>>;

#[async_trait]
impl BarrierAdmin for SqliteStore {
    async fn create_barrier(&self, plan: &Plan) -> Result<Answer<Created>> {
        let plan = plan.clone();
        let done =
            self.write_barrier("creating a barrier", move |admin| now(plain::create(admin, &plan)));
        or_busy(done.await)
    }

    async fn ack_members(&self, batch: &AckBatch) -> Result<Answer<AckedBatch>> {
        let own = batch.clone();
        let done = self.write_barrier("acknowledging members of a barrier", move |admin| {
            now(plain::ack(admin, &own))
        });
        let answer = or_busy(done.await)?;
        if let Ok(acked) = &answer {
            self.record_evidence(batch, &acked.answers).await;
        }
        Ok(answer)
    }

    async fn change_barrier(&self, id: &BarrierId, change: &Change) -> Result<Answer<Changed>> {
        let (id, change) = (id.clone(), change.clone());
        let done =
            self.write_barrier(CHANGING, move |admin| now(plain::change(admin, &id, &change)));
        or_busy(done.await)
    }

    async fn barrier_status(&self, id: &BarrierId) -> Result<Option<Status>> {
        let id = id.clone();
        self.read_barrier(move |admin| now(plain::status(admin, &id))).await
    }

    async fn barrier_outcomes(&self, page: &Page) -> Result<Option<Outcomes>> {
        let page = page.clone();
        self.read_barrier(move |admin| now(read::outcomes(admin, &page))).await
    }

    async fn barrier_late_outcomes(
        &self,
        id: &BarrierId,
        members: &[MemberName],
    ) -> Result<BTreeMap<MemberName, Outcome>> {
        self.deliveries.late_outcomes(id, members).await
    }

    async fn barrier_why(&self, id: &BarrierId) -> Result<Option<Why>> {
        let id = id.clone();
        self.read_barrier(move |admin| {
            let why = async {
                let evidence = read::evidence(admin, &id).await?;
                plain::why(admin, &id, evidence).await
            };
            now(why)
        })
        .await
    }

    async fn barriers(&self, tenant: &str, after: Option<&str>, limit: u32) -> Result<Vec<Status>> {
        let (tenant, after) = (tenant.to_owned(), after.map(str::to_owned));
        self.read_barrier(move |admin| now(read::list(admin, &tenant, after.as_deref(), limit)))
            .await
    }

    async fn reconcile_barrier(&self, id: &BarrierId) -> Result<Answer<AckedBatch>> {
        self.reconcile(id).await
    }

    async fn barrier_has_probe(&self, id: &BarrierId) -> Result<Option<bool>> {
        let id = id.clone();
        let header = self.read_barrier(move |admin| now(plain::readable(admin, &id))).await?;
        Ok(header.map(|header| header.probe.is_some()))
    }

    async fn run_errand(&self, task: &InternalTask) -> Result<bool> {
        let own = task.clone();
        let probe = self.read_barrier(move |admin| now(plain::to_probe(admin, &own))).await?;
        if let Some((id, probe)) = probe {
            plain::note_probe(&id, self.probe(&id, probe, true).await);
        }
        let own = task.clone();
        let acked = self
            .write_barrier("running a barrier task", move |admin| now(plain::run(admin, &own)))
            .await?;
        if let Some((batch, answers)) = acked {
            self.record_evidence(&batch, &answers).await;
        }
        Ok(true)
    }
}

impl CommandStore for SqliteStore {
    fn members(&self) -> &Deliveries {
        &self.deliveries
    }

    async fn extend(&self, command: &BatchCommand) -> Result<Answer<()>> {
        let command = command.clone();
        let done = self.write_barrier(CHANGING, move |admin| now(plain::extend(admin, &command)));
        or_busy(done.await)
    }

    async fn report(&self, command: &BatchCommand, acks: &AckBatch) -> Result<Answer<()>> {
        let command = command.clone();
        let own = acks.clone();
        let done =
            self.write_barrier(CHANGING, move |admin| now(plain::report(admin, &command, &own)));

        let answer = or_busy(done.await)?;
        if let Ok(acked) = &answer {
            self.record_evidence(acks, &acked.answers).await;
        }
        Ok(answer.map(drop))
    }

    async fn commands(&self, parameters: [Value; 5]) -> Result<Vec<Fields>> {
        self.read_barrier(move |admin| now(admin.0.query(on::COMMANDS, parameters.into()))).await
    }

    async fn command_keys(&self, parameters: [Value; 2]) -> Result<Vec<Fields>> {
        self.read_barrier(move |admin| now(admin.0.query(on::COMMAND_KEYS, parameters.into())))
            .await
    }

    async fn nested(&self, parameters: [Value; 7]) -> Result<Vec<Fields>> {
        self.read_barrier(move |admin| now(admin.0.query(on::NESTED, parameters.into()))).await
    }
}

impl SqliteStore {
    /// Runs a call in a transaction on the writing thread.
    pub(super) async fn write_barrier<T, J>(&self, operation: &'static str, job: J) -> Result<T>
    where
        T: Send + 'static,
        J: FnOnce(&mut OwnLedger<'_>) -> rusqlite::Result<T> + Send + 'static,
    {
        self.writes
            .run(operation, move |session| {
                session.write(|tx| job(&mut Ledger(Blocking(tx))).map_err(unwrap_error))
            })
            .await
    }

    pub(super) async fn read_barrier<T, J>(&self, job: J) -> Result<T>
    where
        T: Send + 'static,
        J: FnOnce(&mut OwnLedger<'_>) -> rusqlite::Result<T> + Send + 'static,
    {
        self.admin
            .run(READING, move |session| {
                session.read(|tx| job(&mut Ledger(Blocking(tx))).map_err(unwrap_error))
            })
            .await
    }

    /// Records the latest rejected acknowledgements of a barrier, for diagnosis. The batch has
    /// already committed, so a failure here is only logged.
    pub(super) async fn record_evidence(&self, batch: &AckBatch, answers: &[MemberAnswer]) {
        if let Err(error) = self.write_refused(batch, answers).await {
            tracing::warn!(barrier = %batch.id, %error, "failed to record rejected acknowledgements");
        }
    }

    pub(in crate::sqlite) async fn write_refused(
        &self,
        batch: &AckBatch,
        answers: &[MemberAnswer],
    ) -> Result<()> {
        let evidence = plain::evidence(batch, answers, Timestamp::UNIX_EPOCH);
        if evidence.is_empty() {
            Ok(())
        } else {
            self.write_evidence(batch.id.clone(), evidence).await
        }
    }

    async fn write_evidence(&self, id: BarrierId, evidence: Vec<Evidence>) -> Result<()> {
        self.write_barrier(RECORDING, move |admin| {
            let record = async {
                let at = plain::Headers::now(admin).await?;
                let (tenant, id) = (Value::text(id.tenant()), Value::text(id.id()));
                for one in evidence {
                    let mut values = vec![tenant.clone(), id.clone()];
                    values.extend(rows::evidence_values(&one, at).map_err(Blocking::unexpected)?);
                    admin.0.execute(on::EVIDENCE_ADD, values).await?;
                }
                let recorded = Value::count(EVIDENCE_MAX as u64);
                admin.0.execute(on::EVIDENCE_CAP, vec![tenant, id, recorded]).await
            };
            now(record)
        })
        .await
        .map(drop)
    }
}

/// Unwraps a Sendoff error that was carried inside a driver error.
fn unwrap_error(error: rusqlite::Error) -> Failure {
    match error {
        rusqlite::Error::FromSqlConversionFailure(at, kind, source) => {
            match source.downcast::<sendoff_core::Error>() {
                Ok(error) => Failure::Reported(*error),
                Err(source) => {
                    Failure::Driver(rusqlite::Error::FromSqlConversionFailure(at, kind, source))
                }
            }
        }
        other => Failure::Driver(other),
    }
}
