//! Changes to an existing barrier.

use std::collections::BTreeSet;

use super::close::{Trigger, end, evaluate, send_task};
use super::near::{Unknown, refusals};
use super::task::ack_parent;
use super::{GroupCounts, Header, Members, Resolution, ended, taken};
use crate::barrier::answer::{Change, Changed};
use crate::barrier::name::{BarrierId, MemberName};
use crate::barrier::outcome::Outcome;
use crate::barrier::plan::{Member, OnDeadline};
use crate::barrier::refusal::{Refusal, RefusalCode};
use crate::barrier::status::{BarrierState, Reason};
use crate::barrier::task::TaskKind;
use crate::barrier::{Answer, LIVES, MEMBERS_MAX};
use crate::error::Result;
use crate::store::delivery::Cancellation;
use crate::time::{Timestamp, later};

/// The error text and channel recorded for an excluded member.
pub const EXCLUDED: &str = "excluded";

/// Implements [`super::super::BarrierTransaction::change_barrier`].
///
/// # Errors
/// The driver's error. The store must then roll back this call's writes.
pub async fn change<M: Members>(
    m: &mut M,
    id: &BarrierId,
    change: &Change,
) -> Result<Answer<Changed>, M::Error> {
    let now = m.now().await?;
    let mut header = match taken(m, id, now).await? {
        Ok(header) => header,
        // Several handlers may cancel the same batch, and a retry could not help the later ones.
        Err(refusal) if refusal.code() == RefusalCode::Cancelled && *change == Change::Cancel => {
            match m.header(id).await? {
                Some(header) if m.cancellation(header.no).await?.is_some() => header,
                // A store without workers records no cancellation.
                Some(header) if is_empty_batch(m, &header).await? => header,
                _ => return Ok(Err(refusal)),
            }
        }
        Err(refusal) => return Ok(Err(refusal)),
    };
    let done = match change {
        Change::Grow(members) => grow(m, &header, members).await?,
        Change::Seal => seal(m, &mut header, now).await?,
        Change::Cancel => cancel(m, &mut header, now).await?,
        Change::Reopen(names) => reopen(m, &mut header, names, now).await?,
        Change::Exclude(name) => exclude(m, &mut header, name, now).await?,
    };
    Ok(done.map(|members| Changed {
        id: id.id().to_owned(),
        members,
        complete: header.state.is_complete(),
        epoch: header.epoch,
    }))
}

fn conflict<T>(detail: impl Into<String>) -> Answer<T> {
    Err(Refusal::new(RefusalCode::Conflict, detail))
}

fn closed(header: &Header) -> String {
    format!("the barrier {} is {} and cannot be changed", header.id, header.state.as_str())
}

pub(super) async fn grow<M: Members>(
    m: &mut M,
    header: &Header,
    members: &[Member],
) -> Result<Answer<u64>, M::Error> {
    if members.is_empty() {
        return Ok(Ok(0));
    }
    if header.state != BarrierState::Open {
        return Ok(conflict(closed(header)));
    }
    if header.sealed {
        return Ok(conflict(format!(
            "the barrier {} is sealed and cannot grow; create it unsealed",
            header.id
        )));
    }
    if let Some(other) = members.iter().find(|member| header.policy.quota(&member.group).is_none())
    {
        return Ok(Err(Refusal::new(
            RefusalCode::Invalid,
            format!("the policy does not cover the group {:?}", other.group),
        )));
    }
    let whole = m.tallies(header.no).await?.whole();
    let there = whole.pending + whole.ok + whole.failed + whole.missing;
    let most = u64::try_from(MEMBERS_MAX).unwrap_or(u64::MAX);
    let given = u64::try_from(members.len()).unwrap_or(u64::MAX);
    if there.saturating_add(given) > most {
        return Ok(Err(Refusal::new(
            RefusalCode::TooLarge,
            format!("adding {given} to {there} would exceed the limit of {most} members a barrier"),
        )));
    }
    m.add(header.no, members).await.map(Ok)
}

async fn seal<M: Members>(
    m: &mut M,
    header: &mut Header,
    now: Timestamp,
) -> Result<Answer<u64>, M::Error> {
    if header.sealed {
        return Ok(Ok(0));
    }
    if header.state != BarrierState::Open {
        return Ok(conflict(closed(header)));
    }
    header.sealed = true;
    let counts = m.tallies(header.no).await?;
    if !evaluate(m, header, &counts, Trigger::Seal, now).await? {
        m.update(header).await?;
    }
    Ok(Ok(0))
}

async fn cancel<M: Members>(
    m: &mut M,
    header: &mut Header,
    now: Timestamp,
) -> Result<Answer<u64>, M::Error> {
    if m.cancellation(header.no).await?.is_some() {
        return Ok(Ok(0));
    }
    // A batch that has ended can still have members to stop. It keeps its reason and its continuation.
    if is_empty_batch(m, header).await?
        || header.id.tenant().is_empty() && m.is_batch(header).await?
    {
        m.set_cancellation(header.no, Cancellation::Skip).await?;
    } else if header.state != BarrierState::Open {
        return Ok(conflict(closed(header)));
    }
    if header.state == BarrierState::Open {
        end(m, header, Reason::Cancelled, now).await?;
    }
    Ok(Ok(0))
}

/// Nothing tells a barrier without members from an empty batch, so it counts as one.
async fn is_empty_batch<M: Members>(m: &mut M, header: &Header) -> Result<bool, M::Error> {
    Ok(header.id.tenant().is_empty()
        && m.tallies(header.no).await?.whole() == GroupCounts::default())
}

async fn reopen<M: Members>(
    m: &mut M,
    header: &mut Header,
    names: &[MemberName],
    now: Timestamp,
) -> Result<Answer<u64>, M::Error> {
    if !header.state.is_complete() {
        return Ok(conflict(format!(
            "the barrier {} is {}; only one that is complete can be reopened",
            header.id,
            header.state.as_str()
        )));
    }
    if m.cancellation(header.no).await?.is_some() {
        return Ok(Err(Refusal::new(
            RefusalCode::Cancelled,
            format!("the batch {} cannot be reopened", header.id),
        )));
    }
    // The new epoch makes the task for the parent stale, and it may not have run yet.
    ack_parent(m, header).await?;
    let names: Vec<MemberName> = BTreeSet::from_iter(names).into_iter().cloned().collect();
    if let Err(refusal) = reopenable(m, header, &names).await? {
        return Ok(Err(refusal));
    }
    let chosen = (!names.is_empty()).then_some(names.as_slice());
    let reopened = m.reopen(header.no, chosen).await?;
    if reopened == 0 {
        return Ok(conflict(
            "nothing failed and nothing is missing, so there is nothing to reopen",
        ));
    }
    header.epoch += 1;
    header.state = BarrierState::Open;
    (header.reason, header.completed_at, header.continuation_id) = (None, None, None);
    header.expires_at = later(now, LIVES);
    if let Some(parent) = &header.parent {
        let id = BarrierId::of_tenant(header.id.tenant(), parent.id.as_str());
        if let Some(parent) = m.header(&id.map_err(M::unexpected)?).await? {
            header.expires_at = header.expires_at.min(parent.expires_at);
        }
    }
    // The new epoch keeps the deadline only if it is still in the future.
    header.deadline_at = header.deadline_at.filter(|deadline| *deadline > now);
    if header.on_deadline == OnDeadline::Continue && header.deadline_at.is_some() {
        send_task(m, header, TaskKind::Deadline, header.deadline_at).await?;
    }
    m.update(header).await?;
    ended::resolve(m, header, now).await?;
    Ok(Ok(reopened))
}

/// Checks that each of these members failed or is missing.
async fn reopenable<M: Members>(
    m: &mut M,
    header: &Header,
    names: &[MemberName],
) -> Result<Answer<()>, M::Error> {
    let found = m.find(header.no, names).await?;
    for (index, (name, found)) in names.iter().zip(found).enumerate() {
        let Some(found) = found else {
            let refusals = refusals(m, header, &[Unknown { index, name }]).await?;
            return Ok(refusals.into_iter().next().map_or(Ok(()), |(_, refusal)| Err(refusal)));
        };
        let failed = found.resolved.is_some_and(|(outcome, _, _)| !outcome.is_ok());
        if !failed && !found.missing {
            return Ok(conflict(format!(
                "the member {name:?} neither failed nor is missing, so it cannot be reopened"
            )));
        }
    }
    Ok(Ok(()))
}

async fn exclude<M: Members>(
    m: &mut M,
    header: &mut Header,
    name: &MemberName,
    now: Timestamp,
) -> Result<Answer<u64>, M::Error> {
    if header.state != BarrierState::Open {
        return Ok(conflict(closed(header)));
    }
    let encoded = match Outcome::failed().with_error(EXCLUDED).encode() {
        Ok(encoded) => encoded,
        Err(refusal) => return Ok(Err(refusal)),
    };
    let resolution = Resolution { member: name, ok: false, encoded: &encoded };
    let resolved = m.resolve(header.no, &[resolution], now, EXCLUDED).await?;
    if resolved.first() == Some(&true) {
        let counts = m.tallies(header.no).await?;
        evaluate(m, header, &counts, Trigger::Other, now).await?;
        return Ok(Ok(1));
    }
    if m.find(header.no, std::slice::from_ref(name)).await?.into_iter().flatten().next().is_some() {
        return Ok(conflict(format!("the member {name:?} is not pending")));
    }
    let refusals = refusals(m, header, &[Unknown { index: 0, name }]).await?;
    Ok(refusals.into_iter().next().map_or(Ok(0), |(_, refusal)| Err(refusal)))
}
