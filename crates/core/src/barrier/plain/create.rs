//! Creation.

use sha2::{Digest, Sha256};

use super::close::{Trigger, evaluate, send_task};
use super::{Header, Members, is_over, last_ack, taken};
use crate::barrier::answer::Created;
use crate::barrier::name::BarrierId;
use crate::barrier::plan::{OnDeadline, Parent, Plan};
use crate::barrier::refusal::{Refusal, RefusalCode};
use crate::barrier::status::BarrierState;
use crate::barrier::task::TaskKind;
use crate::barrier::{Answer, LIVES};
use crate::error::Result;
use crate::time::{Timestamp, later};

/// Implements [`super::super::BarrierTransaction::create_barrier`].
///
/// # Errors
/// The driver's error. The store must then roll back this call's writes.
pub async fn create<M: Members>(m: &mut M, plan: &Plan) -> Result<Answer<Created>, M::Error> {
    let now = m.now().await?;
    if let Some(there) = m.header(plan.id()).await?
        && !is_over(m, &there, now).await?
    {
        return existing(m, plan, &there).await;
    }
    let mut expires_at = later(now, LIVES);
    if let Some(parent) = plan.parent() {
        match parents_end(m, plan.id(), parent, now).await? {
            Ok(end) => expires_at = expires_at.min(end),
            Err(refusal) => return Ok(Err(refusal)),
        }
    }
    let mut header = Header {
        no: 0,
        id: plan.id().clone(),
        incarnation: plan.run().map_or_else(|| uuid::Uuid::now_v7().to_string(), str::to_owned),
        epoch: 1,
        state: BarrierState::Open,
        reason: None,
        sealed: plan.is_sealed(),
        digest: list_digest(plan),
        continue_with: plan.continue_with().map(str::to_owned),
        policy: plan.policy().clone(),
        deadline_at: plan.deadline().map(|deadline| later(now, deadline)),
        on_deadline: plan.on_deadline(),
        parent: plan.parent().cloned(),
        probe: plan.probe().cloned(),
        created_at: now,
        completed_at: None,
        expires_at,
        continuation_id: None,
    };
    if header.deadline_at.is_some_and(|deadline| deadline > last_ack(&header)) {
        return Ok(Err(Refusal::new(
            RefusalCode::Invalid,
            format!(
                "the deadline is after {}, when acknowledgements stop; a barrier expires no later \
                 than its parent",
                last_ack(&header)
            ),
        )));
    }
    header.no = m.insert(&header, plan.state()).await?;
    if !plan.headers().is_empty() {
        m.set_continuation_headers(header.no, plan.headers()).await?;
    }
    if !plan.answered_by().is_empty() {
        m.set_answered_by(header.no, plan.answered_by()).await?;
    }
    m.add(header.no, plan.members()).await?;
    let counts = m.tallies(header.no).await?;
    let complete = evaluate(m, &mut header, &counts, Trigger::Other, now).await?;
    if !complete && header.on_deadline == OnDeadline::Continue {
        send_task(m, &header, TaskKind::Deadline, header.deadline_at).await?;
    }
    Ok(Ok(Created { id: plan.id().id().to_owned(), existing: false, differs: false, complete }))
}

async fn existing<M: Members>(
    m: &mut M,
    plan: &Plan,
    there: &Header,
) -> Result<Answer<Created>, M::Error> {
    // Up to release 0.1.2, the digest covered only the names.
    let same_list = there.digest == list_digest(plan)
        || there.sealed == plan.is_sealed() && there.digest == plan.digest();
    let same_deadline = match (there.deadline_at, plan.deadline()) {
        (Some(at), Some(after)) => {
            at.duration_since(there.created_at).unsigned_abs().abs_diff(after).as_micros() == 0
        }
        // Reopening removes a deadline that has passed.
        (None, Some(_)) => there.epoch > 1,
        (at, None) => at.is_none(),
    };
    let same_state = match (m.state_value(there.no).await?, plan.state()) {
        (Some(stored), Some(given)) => stored.same_value(given),
        (stored, given) => stored.is_none() && given.is_none(),
    };
    let same_headers = m.continuation_headers(there.no).await? == *plan.headers();
    let differs = !(same_list && same_deadline && same_state && same_headers)
        || there.continue_with.as_deref() != plan.continue_with()
        || there.policy != *plan.policy()
        || there.on_deadline != plan.on_deadline()
        || there.parent.as_ref() != plan.parent()
        || there.probe.as_ref() != plan.probe();
    if differs && plan.is_strict() {
        return Ok(Err(Refusal::new(
            RefusalCode::Conflict,
            format!("the barrier {} already exists with different members or options", plan.id()),
        )));
    }
    let complete = there.state.is_complete();
    Ok(Ok(Created { id: plan.id().id().to_owned(), existing: true, differs, complete }))
}

/// Extends [`Plan::digest`] with the members' groups and whether the list began sealed, which the
/// header does not show. It is unchanged for a plain list, so that stored digests still match.
fn list_digest(plan: &Plan) -> String {
    let mut grouped: Vec<_> = plan.members().iter().filter(|one| !one.group.is_empty()).collect();
    if grouped.is_empty() && plan.is_sealed() {
        return plan.digest();
    }
    grouped.sort_unstable_by_key(|member| &member.name);
    let mut hash = Sha256::new_with_prefix(format!("{} {}", plan.digest(), plan.is_sealed()));
    for member in grouped {
        hash.update(format!("\n{}\n{} ", member.group, member.name.as_bytes().len()));
        hash.update(&member.name);
    }
    hex::encode(hash.finalize())
}

/// Returns the parent's expiry time, or a refusal unless the parent is waiting for this member.
async fn parents_end<M: Members>(
    m: &mut M,
    child: &BarrierId,
    parent: &Parent,
    now: Timestamp,
) -> Result<Answer<Timestamp>, M::Error> {
    let refused = |code, detail: String| Ok(Err(Refusal::new(code, detail)));
    let id = match BarrierId::of_tenant(child.tenant(), parent.id.as_str()) {
        Ok(id) => id,
        Err(error) => return refused(RefusalCode::Invalid, error.to_string()),
    };
    let header = match taken(m, &id, now).await? {
        Ok(header) => header,
        Err(refusal) => {
            return refused(refusal.code(), format!("the parent: {}", refusal.detail()));
        }
    };
    if header.state != BarrierState::Open {
        return refused(RefusalCode::Conflict, format!("the parent {id} is not open any more"));
    }
    let found = m.find(header.no, std::slice::from_ref(&parent.member)).await?;
    match found.into_iter().next().flatten() {
        None => refused(
            RefusalCode::UnknownMember,
            format!("the parent {id} has no member {:?}", parent.member),
        ),
        Some(found) if found.resolved.is_some() || found.missing => refused(
            RefusalCode::Conflict,
            format!("the member {:?} of the parent {id} is not pending", parent.member),
        ),
        Some(_) => Ok(Ok(header.expires_at)),
    }
}
