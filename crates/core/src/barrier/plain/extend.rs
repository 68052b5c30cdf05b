//! Adds messages or a child barrier to a batch, or aborts it.

use super::change::{change, grow};
use super::task::ack_parent;
use super::{Header, Members, taken_or_cancelled};
use crate::barrier::name::{BarrierId, MemberName};
use crate::barrier::plan::{Member, Parent};
use crate::barrier::refusal::{Refusal, RefusalCode};
use crate::barrier::{Answer, BarrierState, Change, Reason};
use crate::error::Result;
use crate::store::delivery::{BatchAction, BatchCommand, Cancellation};

/// Applies any command but a report.
///
/// # Errors
/// The driver's error. The store must then roll back this call's writes.
pub async fn extend<M: Members>(m: &mut M, command: &BatchCommand) -> Result<Answer<()>, M::Error> {
    let id = BarrierId::new(&command.batch).map_err(M::unexpected)?;
    if command.action == BatchAction::Abort {
        return abort(m, &id).await;
    }
    let member = |name| Ok(Member { name: MemberName::new(name)?, group: String::new() });
    let members: Vec<_> =
        command.members.iter().map(member).collect::<Result<_>>().map_err(M::unexpected)?;
    let mut child = None;
    if let (BatchAction::Nest, [name]) = (command.action, &command.members[..]) {
        // First, as when it acknowledges its parent.
        let name = BarrierId::new(name).map_err(M::unexpected)?;
        let parent = Some(Parent { id: command.batch.clone(), member: members[0].name.clone() });
        match m.header(&name).await? {
            None => return Ok(Err(Refusal::not_found(&name))),
            Some(header) if header.parent.is_some() && header.parent != parent => {
                return Ok(Err(Refusal::new(RefusalCode::Invalid, "the child has another parent")));
            }
            Some(header) => child = Some(Header { parent, ..header }),
        }
    }

    let now = m.now().await?;
    let parent = match taken_or_cancelled(m, &id, now).await? {
        Ok(header) => header,
        Err(refusal) => return Ok(Err(refusal)),
    };

    // Members still run after an early end, and a failed one can be requeued. What they add is listed,
    // so that a cancellation stops it and a reopening waits for it.
    let has_finished = matches!(parent.reason, Some(Reason::All | Reason::Unmet))
        && m.tallies(parent.no).await?.whole().failed == 0;
    let state = if has_finished { parent.state } else { BarrierState::Open };
    if let Err(refusal) =
        grow(m, &Header { sealed: false, state, ..parent.clone() }, &members).await?
    {
        return Ok(Err(refusal));
    }
    if matches!(parent.reason, Some(Reason::Deadline | Reason::FirstFailure)) {
        m.give_up(parent.no).await?;
    }
    if let Some(mut child) = child {
        child.expires_at = parent.expires_at;
        m.update(&child).await?;
        // It may have ended already.
        ack_parent(m, &child).await?;
    }
    Ok(Ok(()))
}

async fn abort<M: Members>(m: &mut M, id: &BarrierId) -> Result<Answer<()>, M::Error> {
    if let Err(refusal) = change(m, id, &Change::Cancel).await?
        && refusal.code() != RefusalCode::Cancelled
    {
        return Ok(Err(refusal));
    }
    if let Some(header) = m.header(id).await? {
        m.set_cancellation(header.no, Cancellation::Abort).await?;
    }
    Ok(Ok(()))
}
