//! Decides which claimed deliveries are members, and which of those are cancelled.

use std::collections::{BTreeMap, BTreeSet};

use super::family::Family;
use crate::error::Result;
use crate::store::delivery::{BatchStore, Cancellation, DeliveryRow, Membership};

/// Makes ordinary deliveries of those that their barriers do not list, and marks the cancelled members.
pub async fn check_claims(store: &dyn BatchStore, rows: &mut [DeliveryRow]) -> Result<()> {
    let members = Vec::from_iter(rows.iter().filter_map(|row| row.member.as_deref()));
    let Some(newest) = rows.iter().rfind(|row| row.member.is_some()) else { return Ok(()) };
    let memberships = store.memberships(&members).await?;
    // A new child's first members can overtake the command that links it to its parent.
    let nests = store.nests_near(newest.seq).await?;
    let batches =
        members.iter().map(|one| &*one.batch).chain(nests.iter().map(|one| &*one.batch)).collect();
    let mut cancelled = BTreeSet::from_iter(cancellations(store, &batches).await?.into_keys());
    for nest in nests {
        if cancelled.contains(&nest.batch) {
            cancelled.extend(nest.members);
        }
    }
    for (row, membership) in rows.iter_mut().filter(|row| row.member.is_some()).zip(memberships) {
        row.membership = membership;
        row.member.take_if(|_| membership == Membership::Unlisted);
        row.is_cancelled = row.member.as_ref().is_some_and(|one| cancelled.contains(&one.batch));
    }
    Ok(())
}

/// Returns those of the batches that are cancelled, or nested in a cancelled barrier.
pub async fn cancellations(
    store: &dyn BatchStore,
    batches: &BTreeSet<&str>,
) -> Result<BTreeMap<String, Cancellation>> {
    let family = Family::read(store, batches).await?;
    let strongest = |id| family.upwards(id).filter_map(|(_, one)| one.cancellation).max();
    Ok(batches.iter().filter_map(|&id| Some((id.to_owned(), strongest(id)?))).collect())
}
