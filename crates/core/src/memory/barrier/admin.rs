//! The barrier admin API, for callers without a transaction.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;

use crate::barrier::{
    Ack, AckBatch, AckedBatch, Answer, BarrierAdmin, BarrierId, BarrierTransaction, Change,
    Changed, Created, Evidence, InternalTask, KeyProbe, MemberAnswer, MemberName, Outcome,
    Outcomes, Page, Plan, Probe, Refusal, RefusalCode, Status, Why, plain,
};
use crate::error::Result;
use crate::memory::store::MemoryStore;
use crate::memory::transaction::MemoryTransaction;

/// The maximum page size when listing barriers.
const LIST_MAX: u32 = 1_000;

/// Commits unless the operation was refused.
async fn end<T>(transaction: MemoryTransaction, answer: Answer<T>) -> Result<Answer<T>> {
    if answer.is_ok() {
        transaction.commit().await?;
    }
    Ok(answer)
}

#[async_trait]
impl BarrierAdmin for MemoryStore {
    async fn create_barrier(&self, plan: &Plan) -> Result<Answer<Created>> {
        let mut transaction = self.begin();
        let answer = transaction.create_barrier(plan).await?;
        end(transaction, answer).await
    }

    async fn ack_members(&self, batch: &AckBatch) -> Result<Answer<AckedBatch>> {
        let mut transaction = self.begin();
        let answer = transaction.ack_members(batch).await?;
        let answer = end(transaction, answer).await?;
        if let Ok(acked) = &answer {
            self.record_evidence(batch, &acked.answers).await;
        }
        Ok(answer)
    }

    async fn change_barrier(&self, id: &BarrierId, change: &Change) -> Result<Answer<Changed>> {
        let mut transaction = self.begin();
        let answer = transaction.change_barrier(id, change).await?;
        end(transaction, answer).await
    }

    async fn barrier_status(&self, id: &BarrierId) -> Result<Option<Status>> {
        self.begin().barrier_status(id).await
    }

    async fn barrier_outcomes(&self, page: &Page) -> Result<Option<Outcomes>> {
        self.begin().barrier_outcomes(page).await
    }

    async fn barrier_late_outcomes(
        &self,
        id: &BarrierId,
        members: &[MemberName],
    ) -> Result<BTreeMap<MemberName, Outcome>> {
        let mut transaction = self.begin();
        let ledger = transaction.ledger().await?;
        let Some(barrier) = ledger.session.tables().last(id) else { return Ok(BTreeMap::new()) };

        let late =
            |name: &MemberName| Some((name.clone(), barrier.members.get(name)?.late_outcome()?));
        Ok(members.iter().filter_map(late).collect())
    }

    async fn barrier_why(&self, id: &BarrierId) -> Result<Option<Why>> {
        let mut transaction = self.begin();
        let mut ledger = transaction.ledger().await?;
        let evidence: Vec<Evidence> = ledger
            .session
            .tables()
            .last(id)
            .map(|barrier| barrier.evidence.iter().cloned().collect())
            .unwrap_or_default();
        plain::why(&mut ledger, id, evidence).await
    }

    async fn barriers(&self, tenant: &str, after: Option<&str>, limit: u32) -> Result<Vec<Status>> {
        let mut transaction = self.begin();
        let mut ledger = transaction.ledger().await?;
        let ids = ledger.session.tables().ids.keys();
        let mut ids: Vec<BarrierId> = ids
            .filter(|id| id.tenant() == tenant && after.is_none_or(|after| id.id() > after))
            .cloned()
            .collect();
        ids.sort_unstable();
        ids.truncate(usize::try_from(limit.min(LIST_MAX)).unwrap_or(0));
        let mut list = Vec::with_capacity(ids.len());
        for id in ids {
            list.extend(plain::status(&mut ledger, &id).await?);
        }
        Ok(list)
    }

    async fn reconcile_barrier(&self, id: &BarrierId) -> Result<Answer<AckedBatch>> {
        let header = plain::readable(&mut self.begin().ledger().await?, id).await?;
        Ok(Err(match header.map(|header| header.probe) {
            None => Refusal::not_found(id),
            Some(None) => Refusal::new(
                RefusalCode::Invalid,
                format!("the barrier {id} was created without a probe"),
            ),
            Some(Some(Probe::Keys(prefix))) => {
                return self.probe_keys(id, &prefix, false).await;
            }
            Some(Some(Probe::Sql(_))) => Refusal::new(
                RefusalCode::Invalid,
                "the memory store cannot run SQL probes; acknowledge the members yourself",
            ),
        }))
    }

    async fn run_errand(&self, task: &InternalTask) -> Result<bool> {
        let probe = plain::to_probe(&mut self.begin().ledger().await?, task).await?;
        if let Some((id, Probe::Keys(prefix))) = probe {
            plain::note_probe(&id, self.probe_keys(&id, &prefix, true).await);
        }
        let mut transaction = self.begin();
        let mut ledger = transaction.ledger().await?;
        let marks = ledger.marks();
        let done = plain::run(&mut ledger, task).await;
        let done = ledger.end(marks, done)?;
        transaction.commit().await?;
        if let Some((batch, answers)) = done {
            self.record_evidence(&batch, &answers).await;
        }
        Ok(true)
    }
}

impl MemoryStore {
    /// Acknowledges the keys under the prefix, one page per transaction.
    async fn probe_keys(
        &self,
        id: &BarrierId,
        prefix: &str,
        at_deadline: bool,
    ) -> Result<Answer<AckedBatch>> {
        KeyProbe::run(self.keys.as_ref(), id, prefix, at_deadline, |acks| self.take(id, acks)).await
    }

    async fn take(&self, id: &BarrierId, acks: Vec<Ack>) -> Result<Answer<AckedBatch>> {
        let mut transaction = self.begin();
        let mut ledger = transaction.ledger().await?;
        let marks = ledger.marks();
        let done = plain::ack_probed(&mut ledger, id, acks).await;
        let (batch, answer) = ledger.end(marks, done)?;
        let answer = end(transaction, answer).await?;
        if let Ok(acked) = &answer {
            self.record_evidence(&batch, &acked.answers).await;
        }
        Ok(answer)
    }

    pub(super) async fn record_evidence(&self, batch: &AckBatch, answers: &[MemberAnswer]) {
        let evidence = plain::evidence(batch, answers, self.shared.now());
        if evidence.is_empty() {
            return;
        }
        let mut tables = Arc::clone(&self.shared.barriers).lock_owned().await;
        let no = tables.ids.get(&batch.id).copied();
        if let Some(barrier) = no.and_then(|no| tables.barriers.get_mut(&no)) {
            barrier.add_evidence(evidence);
        }
    }
}
