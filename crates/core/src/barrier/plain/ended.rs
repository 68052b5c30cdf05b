//! Resolves a reopened batch's members whose messages are gone. Each gets the *final outcome* that its report left.

use super::close::{Trigger, evaluate};
use super::{Header, Members, Resolution};
use crate::barrier::Outcome;
use crate::error::Result;
use crate::store::delivery::BatchCommand;
use crate::time::Timestamp;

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
