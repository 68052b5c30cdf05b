//! Ends a barrier, either when its policy is met or early.

use super::{BarrierCounts, Header, Members};
use crate::barrier::name::BarrierId;
use crate::barrier::policy::MemberCounts;
use crate::barrier::status::{BarrierState, Reason};
use crate::barrier::task::{Continuation, InternalTask, TaskKind};
use crate::error::Result;
use crate::time::Timestamp;

/// The event that prompted the completion check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Trigger {
    /// A member just failed.
    Failure,
    /// The list was just sealed. A member may have failed earlier.
    Seal,
    /// Anything else.
    Other,
}

/// Ends the barrier if its policy allows. Returns whether it ended.
pub(super) async fn evaluate<M: Members>(
    m: &mut M,
    header: &mut Header,
    counts: &BarrierCounts,
    trigger: Trigger,
    now: Timestamp,
) -> Result<bool, M::Error> {
    if header.state != BarrierState::Open || !header.sealed {
        return Ok(false);
    }
    let has_failed = header.policy.first_failure_ends()
        && match trigger {
            Trigger::Failure => true,
            Trigger::Seal => m.any_failed(header.no).await?,
            Trigger::Other => false,
        };
    let reason = if has_failed { Some(Reason::FirstFailure) } else { by_quotas(header, counts) };
    let Some(reason) = reason else { return Ok(false) };
    end(m, header, reason, now).await?;
    Ok(true)
}

fn by_quotas(header: &Header, counts: &BarrierCounts) -> Option<Reason> {
    let met = header.policy.quotas().all(|(group, quota)| {
        quota.met(
            counts
                .groups
                .get(group)
                .copied()
                .map_or_else(MemberCounts::default, MemberCounts::from),
        )
    });
    match (counts.whole().pending, met) {
        (0, true) => Some(Reason::All),
        (0, false) => Some(Reason::Unmet),
        (_, true) => Some(Reason::Policy),
        (_, false) => None,
    }
}

/// Updates the state and sends the continuation and the parent's task, in this transaction.
pub(super) async fn end<M: Members>(
    m: &mut M,
    header: &mut Header,
    mut reason: Reason,
    now: Timestamp,
) -> Result<(), M::Error> {
    // A failure from an earlier epoch ends nothing by itself, but it rules out success.
    if header.epoch > 1
        && header.sealed
        && header.policy.first_failure_ends()
        && reason != Reason::Cancelled
        && m.any_failed(header.no).await?
    {
        reason = Reason::FirstFailure;
    }
    if matches!(reason, Reason::FirstFailure | Reason::Deadline) {
        m.give_up(header.no).await?;
    }
    header.state = match reason {
        Reason::Deadline => BarrierState::Deadline,
        Reason::Cancelled => BarrierState::Cancelled,
        _ => BarrierState::Complete,
    };
    header.reason = Some(reason);
    header.completed_at = Some(now);
    if let Some(topic) = &header.continue_with
        && header.state.is_complete()
    {
        let continuation = Continuation {
            tenant: header.id.tenant().to_owned(),
            barrier: header.id.id().to_owned(),
            epoch: header.epoch,
            reason: Some(reason),
        };
        let headers = m.continuation_headers(header.no).await?;
        let message =
            continuation.message(&header.incarnation, topic, headers).map_err(M::unexpected)?;
        m.send(&message).await?;
        header.continuation_id = Some(message.id().to_owned());
    }
    if header.parent.is_some() {
        send_task(m, header, TaskKind::Ascend, None).await?;
    }
    m.update(header).await
}

/// Sends an internal task for this barrier.
pub(super) async fn send_task<M: Members>(
    m: &mut M,
    header: &Header,
    kind: TaskKind,
    due_at: Option<Timestamp>,
) -> Result<(), M::Error> {
    let task = InternalTask {
        tenant: header.id.tenant().to_owned(),
        barrier: header.id.id().to_owned(),
        incarnation: header.incarnation.clone(),
        epoch: header.epoch,
        act: kind,
    };
    let message = task.message(due_at).map_err(M::unexpected)?;
    m.send(&message).await
}

/// Repairs an open, sealed barrier with no pending members, which can only result from external
/// changes to its rows. Completes it and logs an error. Returns whether it was completed.
///
/// # Errors
/// The driver's own error.
pub async fn repair<M: Members>(m: &mut M, id: &BarrierId) -> Result<bool, M::Error> {
    let now = m.now().await?;
    let Some(mut header) = m.header(id).await? else { return Ok(false) };
    // An expired barrier's members may already have been swept.
    if now >= header.expires_at
        || header.state != BarrierState::Open
        || !header.sealed
        || m.any_pending(header.no).await?
    {
        return Ok(false);
    }
    // Count the deleted members as missing.
    m.give_up(header.no).await?;
    let counts = m.tallies(header.no).await?;
    tracing::error!(
        barrier = %header.id,
        "completed an open barrier that had no pending members; its rows were modified outside \
         Sendoff"
    );
    evaluate(m, &mut header, &counts, Trigger::Other, now).await
}
