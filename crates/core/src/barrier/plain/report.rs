//! Applies a report of how a batch's messages have ended.
//!
//! Unlike an acknowledgement, a report can repair a failure, and is kept even if the barrier has ended.

use std::collections::BTreeMap;

use super::task::ack_parent;
use super::{Header, Members, ack, taken_or_cancelled};
use crate::barrier::{
    AckBatch, AckedBatch, Answer, BarrierId, BarrierState, MemberAnswer, MemberName,
};
use crate::error::Result;
use crate::store::delivery::BatchCommand;

/// Applies a report, given its [acknowledgements](BatchCommand::acks).
///
/// # Errors
/// The driver's error. The store must then roll back this call's writes.
pub async fn report<M: Members>(
    m: &mut M,
    command: &BatchCommand,
    batch: &AckBatch,
) -> Result<Answer<AckedBatch>, M::Error> {
    let now = m.now().await?;
    let header = match taken_or_cancelled(m, &batch.id, now).await? {
        Ok(header) => header,
        Err(refusal) => return Ok(Err(refusal)),
    };

    // Repairs come first, because the same report may resolve the last pending member.
    if command.error.is_none() && header.state == BarrierState::Open {
        reopen_repaired(m, &header, command, batch).await?;
    }
    let acked = ack(m, batch).await?;

    let answers = acked.as_ref().map_or(&[][..], |acked| &acked.answers);
    for (outcome, names) in unsuccessful(batch, answers) {
        if command.is_final() {
            m.set_final(header.no, &names, &outcome).await?;
        } else {
            m.set_last_failure(header.no, &names, &outcome).await?;
        }
    }
    Ok(acked)
}

/// Makes the members pending again whose messages have succeeded after a quarantine.
async fn reopen_repaired<M: Members>(
    m: &mut M,
    header: &Header,
    command: &BatchCommand,
    batch: &AckBatch,
) -> Result<(), M::Error> {
    if m.tallies(header.no).await?.whole().failed == 0 {
        return Ok(());
    }

    let names = Vec::from_iter(command.members.iter().flat_map(MemberName::new));
    let repaired = m.repairable(header.no, &names).await?;
    if repaired.is_empty() {
        return Ok(());
    }
    m.reopen(header.no, Some(&repaired)).await?;

    // A member without an acknowledgement has left its success to its child, which may have ended already.
    for name in repaired.iter().filter(|name| batch.acks.iter().all(|ack| ack.member != **name)) {
        let id = BarrierId::new(name.as_text().unwrap_or_default()).map_err(M::unexpected)?;
        if let Some(child) = m.header(&id).await? {
            ack_parent(m, &child).await?;
        }
    }
    Ok(())
}

/// The members that do not count as successes, by the encoded outcome of their messages.
fn unsuccessful(batch: &AckBatch, answers: &[MemberAnswer]) -> BTreeMap<String, Vec<MemberName>> {
    let mut by_outcome = BTreeMap::<_, Vec<_>>::new();
    for (index, ack) in batch.acks.iter().enumerate() {
        let has_succeeded = match answers.get(index) {
            Some(MemberAnswer::Resolved) => ack.outcome.is_ok(),
            Some(MemberAnswer::Duplicate { winner, .. }) => winner.outcome().is_ok(),
            Some(MemberAnswer::Refused(_)) | None => false,
        };
        if !has_succeeded && let Ok(outcome) = ack.outcome.encode() {
            by_outcome.entry(outcome).or_default().push(ack.member.clone());
        }
    }
    by_outcome
}
