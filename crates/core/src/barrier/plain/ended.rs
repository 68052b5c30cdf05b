//! Remembers how a batch's messages ended, even if the barrier no longer took their outcomes.
//!
//! No message is left to resolve such a member after a reopening, so the member gets this *final outcome*.

use std::collections::BTreeMap;

use super::close::{Trigger, evaluate};
use super::{Header, Members, Resolution, ack, taken};
use crate::barrier::{AckBatch, Answer, BarrierState, Outcome};
use crate::error::Result;
use crate::store::delivery::BatchCommand;
use crate::time::Timestamp;

/// Stores the outcomes that [`BatchCommand::final_acks`] has selected.
///
/// # Errors
/// The driver's error. The store must then roll back this call's writes.
pub async fn keep_final<M: Members>(m: &mut M, batch: &AckBatch) -> Result<Answer<()>, M::Error> {
    let now = m.now().await?;
    let header = match taken(m, &batch.id, now).await? {
        Ok(header) => header,
        Err(refusal) => return Ok(Err(refusal)),
    };
    let mut by_outcome = BTreeMap::<_, Vec<_>>::new();
    for one in &batch.acks {
        if let Ok(outcome) = one.outcome.encode() {
            by_outcome.entry(outcome).or_default().push(one.member.clone());
        }
    }
    for (outcome, names) in by_outcome {
        m.set_final(header.no, &names, &outcome).await?;
    }
    // The barrier may have been reopened since it refused these outcomes.
    if header.state == BarrierState::Open && header.epoch > 1 {
        return Ok(ack(m, batch).await?.map(drop));
    }
    Ok(Ok(()))
}

/// Resolves the members of a reopened barrier that have a final outcome.
pub(super) async fn resolve<M: Members>(
    m: &mut M,
    header: &mut Header,
    now: Timestamp,
) -> Result<(), M::Error> {
    let mut after = None;
    loop {
        let page = m.pending_final(header.no, after.as_ref()).await?;
        let Some((last, _)) = page.last() else { break };
        after = Some(last.clone());
        let resolutions = Vec::from_iter(page.iter().map(|(member, encoded)| Resolution {
            member,
            ok: Outcome::decode(encoded).is_ok(),
            encoded,
        }));
        m.resolve(header.no, &resolutions, now, BatchCommand::CHANNEL).await?;
    }
    // An old failure must not end the barrier before the other members have run again.
    if after.is_some() {
        let counts = m.tallies(header.no).await?;
        if counts.whole().pending == 0 {
            evaluate(m, header, &counts, Trigger::Other, now).await?;
        }
    }
    Ok(())
}
