//! Decides which claimed deliveries are members, and which of those are cancelled.

use std::collections::{BTreeMap, BTreeSet};

use super::family::Family;
use crate::error::Result;
use crate::store::delivery::{BatchStore, Cancellation, DeliveryRow, Membership};

/// Makes ordinary deliveries of those that their barriers do not list, and marks the cancelled members.
pub async fn check_claims(store: &dyn BatchStore, rows: &mut [DeliveryRow]) -> Result<()> {
    let members = Vec::from_iter(rows.iter().filter_map(|row| row.member.as_deref()));
    if members.is_empty() {
        return Ok(());
    }
    let memberships = store.memberships(&members).await?;
    let batches = members.iter().map(|one| one.batch.as_str()).collect();
    let cancelled = cancellations(store, &batches).await?;
    for (row, membership) in rows.iter_mut().filter(|row| row.member.is_some()).zip(memberships) {
        row.membership = membership;
        row.member.take_if(|_| membership == Membership::Unlisted);
        row.is_cancelled =
            row.member.as_ref().is_some_and(|one| cancelled.contains_key(&one.batch));
    }
    Ok(())
}

/// Returns those of the batches that are cancelled, or nested in a cancelled barrier.
pub(crate) async fn cancellations(
    store: &dyn BatchStore,
    batches: &BTreeSet<&str>,
) -> Result<BTreeMap<String, Cancellation>> {
    let family = Family::read(store, batches).await?;
    let strongest = |id| family.upwards(id).filter_map(|(_, one)| one.cancellation).max();
    Ok(batches.iter().filter_map(|&id| Some((id.to_owned(), strongest(id)?))).collect())
}
