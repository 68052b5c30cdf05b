//! The barrier admin API, for callers outside a step. Each call commits by itself.

use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::barrier::{
    Ack, AckBatch, AckedBatch, Answer, BarrierAdmin, BarrierId, Change, Changed, Created,
    InternalTask, KeyProbe, MemberAnswer, Outcomes, Page, Plan, Probe, Refusal, RefusalCode,
    Status, TaskKind, Why, plain,
};
use sendoff_core::{Error, ErrorKind, Result};

use super::ledger::{CountsNeeded, Ledger};
use crate::dynamodb::store::{DynamoDbStore, later};
use crate::dynamodb::table::{Ended, pause};

const OPERATION: &str = "changing a barrier";
/// The most barriers per page.
const BARRIERS_MAX: u32 = 1_000;
/// Acknowledgements per transaction, at up to three actions each.
const ACKS_MAX: usize = 25;
/// The largest expected clock skew between hosts.
const CLOCK_SKEW: Duration = Duration::from_secs(60);
/// Attempts of a call whose reads are outdated by the time of its transaction.
const TRIES_MAX: u32 = 12;

/// A barrier operation.
#[derive(Debug, Clone, Copy)]
enum Request<'a> {
    Create(&'a Plan),
    Ack(&'a AckBatch),
    Found(&'a BarrierId, &'a [Ack]),
    Change(&'a BarrierId, &'a Change),
    Task(&'a InternalTask),
}

/// The result of a barrier operation.
#[derive(Debug)]
enum Response {
    Created(Answer<Created>),
    Acked(Answer<AckedBatch>),
    Probed((AckBatch, Answer<AckedBatch>)),
    Changed(Answer<Changed>),
    Ran(Option<(AckBatch, Vec<MemberAnswer>)>),
}

impl Request<'_> {
    async fn apply(self, ledger: &mut Ledger<'_>) -> Result<Response> {
        Ok(match self {
            Self::Create(plan) => Response::Created(ledger.create(plan).await?),
            Self::Ack(batch) => Response::Acked(ledger.ack(batch).await?),
            Self::Found(id, acks) => {
                Response::Probed(plain::ack_probed(ledger, id, acks.to_vec()).await?)
            }
            Self::Change(id, change) => Response::Changed(ledger.change(id, change).await?),
            Self::Task(task) => Response::Ran(ledger.run_task(task).await?),
        })
    }
}

fn unexpected(done: &Response) -> Error {
    Error::new(ErrorKind::Unexpected, OPERATION).detail(format!("unexpected result {done:?}"))
}

impl DynamoDbStore {
    /// Evaluates, commits and finishes one operation, retrying on conflicts.
    async fn run_request(&self, request: Request<'_>) -> Result<Response> {
        for tries in 0..TRIES_MAX {
            let mut ledger = Ledger::new(self);
            let done = request.apply(&mut ledger).await?;
            let written = ledger.written()?;
            self.write_staged(&written).await?;
            let ended = match &written.parts[..] {
                [] => Ended::Done,
                parts => self.table.transact(OPERATION, parts).await?,
            };
            if ended == Ended::Done {
                self.finish_barriers(&written.finish).await?;
                return Ok(done);
            }
            tokio::time::sleep(pause(tries)).await;
        }
        Err(Error::new(ErrorKind::Conflict, OPERATION)
            .subject(&self.table.address)
            .detail(format!("conflicted with other writes {TRIES_MAX} times")))
    }

    async fn ack_some(&self, batch: &AckBatch) -> Result<Answer<AckedBatch>> {
        match self.run_request(Request::Ack(batch)).await? {
            Response::Acked(answer) => Ok(answer),
            other => Err(unexpected(&other)),
        }
    }

    /// Acknowledges the members that the key source lists under `prefix`.
    async fn probe_keys(
        &self,
        id: &BarrierId,
        prefix: &str,
        at_deadline: bool,
    ) -> Result<Answer<AckedBatch>> {
        let take = |acks| self.ack_probed(id, acks);
        Box::pin(KeyProbe::run(self.keys.as_ref(), id, prefix, at_deadline, take)).await
    }

    /// Returns whether a deadline has passed on the host that queued the task, but not on this one.
    async fn is_early(&self, task: &InternalTask) -> Result<bool> {
        if task.act != TaskKind::Deadline {
            return Ok(false);
        }
        let (header, now) = (self.header(&task.id()?).await?, self.now());
        let deadline = header
            .filter(|header| header.is_open() && header.plain.incarnation == task.incarnation)
            .and_then(|header| header.plain.deadline_at);
        Ok(deadline.is_some_and(|deadline| deadline > now && deadline <= later(now, CLOCK_SKEW)))
    }

    async fn ack_probed(&self, id: &BarrierId, acks: Vec<Ack>) -> Result<Answer<AckedBatch>> {
        let mut whole: Option<AckedBatch> = None;
        // An empty page still checks whether the barrier accepts acknowledgements.
        let pages = if acks.is_empty() { vec![&acks[..]] } else { acks.chunks(ACKS_MAX).collect() };
        for some in pages {
            let acked = match self.run_request(Request::Found(id, some)).await? {
                Response::Probed((batch, Ok(acked))) => {
                    self.record_evidence(&batch, &acked.answers).await?;
                    acked
                }
                Response::Probed((_, Err(refusal))) => return Ok(Err(refusal)),
                other => return Err(unexpected(&other)),
            };
            match &mut whole {
                Some(whole) => whole.join(acked),
                None => whole = Some(acked),
            }
        }
        Ok(whole.ok_or_else(|| Refusal::not_found(id)))
    }
}

#[async_trait]
impl BarrierAdmin for DynamoDbStore {
    async fn create_barrier(&self, plan: &Plan) -> Result<Answer<Created>> {
        match self.run_request(Request::Create(plan)).await? {
            Response::Created(answer) => Ok(answer),
            other => Err(unexpected(&other)),
        }
    }

    /// Commits 25 acknowledgements at a time, so a larger batch cannot be all or nothing.
    async fn ack_members(&self, batch: &AckBatch) -> Result<Answer<AckedBatch>> {
        if batch.all_or_nothing && batch.acks.len() > ACKS_MAX {
            let detail = format!(
                "{} acknowledgements exceed DynamoDB's limit of {ACKS_MAX} for all or nothing; \
                 use smaller batches",
                batch.acks.len()
            );
            return Ok(Err(Refusal::new(RefusalCode::TooLarge, detail)));
        }
        let mut whole = match self.ack_some(&chunk_of(batch, 0)).await? {
            Ok(whole) => whole,
            Err(refusal) => return Ok(Err(refusal)),
        };
        for begin in (ACKS_MAX..batch.acks.len()).step_by(ACKS_MAX) {
            match self.ack_some(&chunk_of(batch, begin)).await? {
                Ok(acked) => whole.join(acked),
                // The barrier was closed meanwhile, so each remaining member is refused.
                Err(refusal) => {
                    let rest = batch.acks.len() - begin;
                    whole.answers.extend(vec![MemberAnswer::Refused(refusal); rest]);
                    break;
                }
            }
        }
        self.record_evidence(batch, &whole.answers).await?;
        Ok(Ok(whole))
    }

    async fn change_barrier(&self, id: &BarrierId, change: &Change) -> Result<Answer<Changed>> {
        match self.run_request(Request::Change(id, change)).await? {
            Response::Changed(answer) => Ok(answer),
            other => Err(unexpected(&other)),
        }
    }

    async fn barrier_status(&self, id: &BarrierId) -> Result<Option<Status>> {
        self.status_of(id).await
    }

    async fn barrier_outcomes(&self, page: &Page) -> Result<Option<Outcomes>> {
        self.outcomes_of(page).await
    }

    /// Reads every row of the barrier.
    async fn barrier_why(&self, id: &BarrierId) -> Result<Option<Why>> {
        let (Some(header), Some(status)) = (self.header(id).await?, self.status_of(id).await?)
        else {
            return Ok(None);
        };
        let mut ledger = Ledger::new(self);
        ledger.counts_needed = CountsNeeded::Counts;
        let why = plain::why(&mut ledger, id, self.evidence(&header).await?).await?;
        Ok(why.map(|why| {
            let last_ack_at = why.status.last_ack_at;
            Why { status: Status { last_ack_at, ..status }, ..why }
        }))
    }

    async fn barriers(&self, tenant: &str, after: Option<&str>, limit: u32) -> Result<Vec<Status>> {
        let limit = usize::try_from(limit.clamp(1, BARRIERS_MAX)).unwrap_or(1);
        let mut found = Vec::new();
        for id in self.barrier_ids(tenant, after, limit).await? {
            found.extend(self.status_of(&id).await?);
        }
        Ok(found)
    }

    async fn reconcile_barrier(&self, id: &BarrierId) -> Result<Answer<AckedBatch>> {
        let header = self.header(id).await?.filter(|header| !header.is_expired(self.now()));
        Ok(Err(match header.map(|header| header.plain.probe) {
            None => Refusal::not_found(id),
            Some(Some(Probe::Keys(prefix))) => return self.probe_keys(id, &prefix, false).await,
            Some(_) => Refusal::new(
                RefusalCode::Invalid,
                format!("the barrier {id} was created without a probe"),
            ),
        }))
    }

    async fn run_errand(&self, task: &InternalTask) -> Result<bool> {
        if self.is_early(task).await? {
            return Ok(false);
        }
        let probe = plain::to_probe(&mut Ledger::new(self), task).await?;
        if let Some((id, Probe::Keys(prefix))) = probe {
            plain::note_probe(&id, self.probe_keys(&id, &prefix, true).await);
        }
        match self.run_request(Request::Task(task)).await? {
            Response::Ran(Some((batch, answers))) => self.record_evidence(&batch, &answers).await?,
            Response::Ran(None) => {}
            other => return Err(unexpected(&other)),
        }
        Ok(true)
    }
}

/// Returns the acknowledgements from `begin` that fit in one transaction.
fn chunk_of(batch: &AckBatch, begin: usize) -> AckBatch {
    let end = batch.acks.len().min(begin + ACKS_MAX);
    AckBatch { acks: batch.acks[begin..end].to_vec(), ..batch.clone() }
}
