//! Barrier operations: the shared algorithm, wrapped in DynamoDB-specific checks.

use sendoff_core::Result;
use sendoff_core::barrier::{
    AckBatch, AckedBatch, Answer, BarrierId, Change, Changed, Created, InternalTask, MemberAnswer,
    Plan, Probe, Refusal, RefusalCode, STATE_BYTES_MAX, plain,
};

use super::dispatch::Dispatched;
use super::ledger::{CountsNeeded, Ledger};

/// The refusal message while another call is sending the continuation.
const BUSY: &str = "barrier completion is being dispatched by another call; retry";
/// The size of a header's rules, excluding the state value. An item is limited to 400 KB.
const RULES_BYTES_MAX: usize = 64 << 10;

fn busy<T>() -> Answer<T> {
    Err(Refusal::new(RefusalCode::Busy, BUSY))
}

impl Ledger<'_> {
    pub(in crate::dynamodb) async fn create(&mut self, plan: &Plan) -> Result<Answer<Created>> {
        if let Err(refusal) = check_size(plan) {
            return Ok(Err(refusal));
        }
        Box::pin(plain::create(self, plan)).await
    }

    pub(in crate::dynamodb) async fn ack(
        &mut self,
        batch: &AckBatch,
    ) -> Result<Answer<AckedBatch>> {
        if self.is_being_sent(&batch.id).await? {
            return Ok(busy());
        }
        let answer = Box::pin(plain::ack(self, batch)).await?;
        let index = self.draft(&batch.id).await?;
        let is_counted = index.is_some_and(|index| self.drafts[index].remaining.is_some());
        Ok(answer.map(|mut acked| {
            acked.remaining = acked.remaining.filter(|_| is_counted || acked.complete);
            acked
        }))
    }

    pub(in crate::dynamodb) async fn change(
        &mut self,
        id: &BarrierId,
        change: &Change,
    ) -> Result<Answer<Changed>> {
        if matches!(change, Change::Reopen(_))
            && let Err(refusal) = self.can_be_reopened(id).await?
        {
            return Ok(Err(refusal));
        }
        let counts_needed = match change {
            Change::Seal => CountsNeeded::Pending,
            // For the report to a parent.
            Change::Reopen(_) => CountsNeeded::Counts,
            _ => CountsNeeded::AnyLeft,
        };
        let before = std::mem::replace(&mut self.counts_needed, counts_needed);
        let answer = Box::pin(plain::change(self, id, change)).await;
        self.counts_needed = before;
        answer
    }

    /// Runs an internal task. Returns the acknowledgement that it made, if any.
    pub(super) async fn run_task(
        &mut self,
        task: &InternalTask,
    ) -> Result<Option<(AckBatch, Vec<MemberAnswer>)>> {
        self.counts_needed = CountsNeeded::Counts;
        Box::pin(plain::run(self, task)).await
    }

    /// Returns whether another call holds the barrier's dispatch claim.
    async fn is_being_sent(&mut self, id: &BarrierId) -> Result<bool> {
        let (now, index) = (self.now, self.draft(id).await?);
        let stored = index.and_then(|index| self.drafts[index].stored.as_ref());
        Ok(stored.is_some_and(|stored| {
            stored.is_to_be_sent()
                && !stored.is_near_expiry(now)
                && stored.claimed_until.is_some_and(|until| until > now)
        }))
    }

    /// Ensures that the ending epoch's continuation is sent, since reopening erases its record.
    async fn can_be_reopened(&mut self, id: &BarrierId) -> Result<Answer<()>> {
        let Some(index) = self.draft(id).await? else { return Ok(Ok(())) };
        let draft = &self.drafts[index];
        let was_open = draft.stored.as_ref().is_none_or(super::Header::is_open);
        if was_open && !draft.current.is_open() {
            let detail = format!(
                "the barrier {id} was ended by this call; on DynamoDB, reopen it in a later call"
            );
            return Ok(Err(Refusal::new(RefusalCode::Conflict, detail)));
        }
        if draft.current.is_to_be_sent() {
            if self.store.dispatch(id).await? == Dispatched::Busy {
                return Ok(busy());
            }
            self.ids.remove(id);
        }
        Ok(Ok(()))
    }
}

fn check_size(plan: &Plan) -> Answer<()> {
    if matches!(plan.probe(), Some(Probe::Sql(_))) {
        return Err(Refusal::new(
            RefusalCode::Invalid,
            "DynamoDB cannot run a SQL probe: use a key prefix, or acknowledge the members \
             yourself",
        ));
    }
    let names = plan.policy().quotas().map(|(name, _)| 2 * name.len() + 128).sum::<usize>();
    if names > RULES_BYTES_MAX {
        return Err(Refusal::new(
            RefusalCode::TooLarge,
            "the policy has too many groups for one DynamoDB item: make each a barrier that is a \
             member of another one",
        ));
    }
    let state_bytes = plan.state().map_or(0, |state| state.as_str().len());
    if !plan.headers().is_empty()
        && names + state_bytes + plan.headers().to_json().len() > RULES_BYTES_MAX + STATE_BYTES_MAX
    {
        return Err(Refusal::new(
            RefusalCode::TooLarge,
            "the headers, state and policy are too large for one DynamoDB item: shorten the headers or the state",
        ));
    }
    Ok(())
}
