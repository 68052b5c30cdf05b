//! Grows, seals, cancels or reopens a barrier, or excludes a member.

use sendoff_core::barrier::plain::EXCLUDED;
use sendoff_core::barrier::{
    Ack, AckBatch, Answer, BarrierId, Change, Changed, MemberAnswer, MemberName, Outcome, Refusal,
    RefusalCode,
};
use sendoff_core::store::delivery::BatchCommand;
use serde::Deserialize;

use super::{Call, Executor, Param, ack, call, read, refusal};
use crate::postgres::sql;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Response {
    refused: Option<String>,
    detail: Option<String>,
    members: u64,
    complete: bool,
    epoch: u32,
}

pub(super) async fn change<A: Executor>(
    executor: &mut A,
    id: &BarrierId,
    change: &Change,
) -> Result<Answer<Changed>, A::Error> {
    let call = match change {
        Change::Grow(members) => {
            let names = members.iter().map(|member| member.name.as_bytes()).collect();
            let groups = members.iter().map(|member| member.group.as_str()).collect();
            call(sql::BARRIER_GROW, id, [Param::Names(names), Param::Texts(Some(groups))])
        }
        Change::Seal => call(sql::BARRIER_SEAL, id, []),
        Change::Cancel => call(sql::BARRIER_CANCEL, id, []),
        Change::Reopen(members) => {
            // The new epoch makes the task for the parent stale, and it may not have run yet.
            let status = read::status(executor, id).await?;
            if let Some(batch) = status.and_then(|status| ack::parent_ack(id, status)) {
                // A refusal means that the parent has stopped waiting.
                let _ = ack::ack(executor, &batch).await?;
            }
            let names = members.iter().map(MemberName::as_bytes).collect();
            call(sql::BARRIER_REOPEN, id, [Param::Names(names)])
        }
        Change::Exclude(member) => return exclude(executor, id, member).await,
    };
    let response: Response = executor.ask(call).await?;
    Ok(match refusal(response.refused, response.detail, id) {
        Some(refusal) => Err(refusal),
        None => Ok(Changed {
            id: id.id().to_owned(),
            members: response.members,
            complete: response.complete,
            epoch: response.epoch,
        }),
    })
}

pub(super) async fn apply(
    executor: &mut impl Executor<Error = sendoff_core::Error>,
    command: &BatchCommand,
) -> sendoff_core::Result<Answer<()>> {
    let (id, body) = (BarrierId::new(&command.batch)?, command.body());
    let params =
        [command.action.topic(), id.id(), &body].map(|text| Param::Text(Some(text))).into();
    let response: Response = executor.ask(Call { text: sql::BARRIER_APPLY, params }).await?;
    Ok(refusal(response.refused, response.detail, &id).map_or(Ok(()), Err))
}

/// Resolves a member with a synthetic failed acknowledgement.
async fn exclude<A: Executor>(
    executor: &mut A,
    id: &BarrierId,
    member: &MemberName,
) -> Result<Answer<Changed>, A::Error> {
    let outcome = Outcome::failed().with_error(EXCLUDED);
    let acks = vec![Ack { member: member.clone(), outcome }];
    let batch = AckBatch::new(id.clone(), acks).by(EXCLUDED);
    let acked = match ack::ack(executor, &batch).await? {
        Ok(acked) => acked,
        Err(refusal) => return Ok(Err(refusal)),
    };
    match acked.answers.first() {
        Some(MemberAnswer::Refused(refusal)) => return Ok(Err(refusal.clone())),
        Some(MemberAnswer::Duplicate { .. }) => {
            return Ok(Err(Refusal::new(
                RefusalCode::Conflict,
                format!("{member:?} is already resolved"),
            )));
        }
        Some(MemberAnswer::Resolved) | None => {}
    }
    let now: Option<CurrentRun> = executor.ask(call(sql::BARRIER_CURRENT_RUN, id, [])).await?;
    Ok(Ok(Changed {
        id: id.id().to_owned(),
        members: acked.resolved(),
        complete: acked.complete,
        epoch: now.map_or(1, |which| which.epoch),
    }))
}

/// The barrier that an id currently refers to.
#[derive(Debug, Deserialize)]
pub(super) struct CurrentRun {
    pub(super) incarnation: String,
    pub(super) epoch: u32,
    pub(super) probe: Option<String>,
}
