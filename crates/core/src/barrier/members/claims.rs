//! Decides which claimed deliveries are members, and which of those are cancelled.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::family::Family;
use crate::error::Result;
use crate::store::delivery::{BatchCommand, BatchStore, Cancellation, DeliveryRow, Membership};

/// How long a batch is remembered as having no waiting command that nests it.
const SETTLED_FOR: Duration = Duration::from_secs(1);

/// A member starts only if its batch was not cancelled this long before.
pub(crate) const KNOWN_WITHIN: Duration = Duration::from_millis(50);

/// What a member's seq numbers.
#[derive(Clone, Copy)]
pub(super) enum SeqOf {
    Delivery,
    Message,
}

/// Checks the claims of one store.
#[derive(Debug, Default)]
pub struct ClaimCheck {
    /// When each batch was found to have no such command. The command is sent with the batch's first members,
    /// so the search need not be repeated for every claim.
    settled: Mutex<BTreeMap<String, Instant>>,
}

impl ClaimCheck {
    /// Makes ordinary deliveries of those that their barriers do not list, and marks the cancelled members.
    pub async fn run(&self, store: &dyn BatchStore, rows: &mut [DeliveryRow]) -> Result<()> {
        check_membership(store, rows).await?;
        let members = Vec::from_iter(
            rows.iter().filter_map(|row| Some((row.seq, &*row.member.as_ref()?.batch))),
        );
        if members.is_empty() {
            return Ok(());
        }

        let cancelled = self.cancelled(store, &members, SeqOf::Delivery).await?;
        for row in rows {
            row.is_cancelled =
                row.member.as_ref().is_some_and(|one| cancelled.contains(&one.batch));
        }
        Ok(())
    }

    /// Returns the cancelled batches, given each member's seq and batch.
    pub(super) async fn cancelled(
        &self,
        store: &dyn BatchStore,
        members: &[(i64, &str)],
        seq_of: SeqOf,
    ) -> Result<BTreeSet<String>> {
        let nests = self.waiting_nests(store, members, seq_of).await?;
        let parents = nests.iter().map(|nest| &*nest.batch);
        let batches = members.iter().map(|(_, batch)| *batch).chain(parents).collect();

        let mut cancelled = BTreeSet::from_iter(cancellations(store, &batches).await?.into_keys());
        for nest in nests {
            if cancelled.contains(&nest.batch) {
                cancelled.extend(nest.members);
            }
        }
        Ok(cancelled)
    }

    /// A new child's first members can overtake the command that links it to its parent.
    async fn waiting_nests(
        &self,
        store: &dyn BatchStore,
        members: &[(i64, &str)],
        seq_of: SeqOf,
    ) -> Result<Vec<BatchCommand>> {
        let settled = || self.settled.lock().unwrap_or_else(PoisonError::into_inner);
        settled().retain(|_, at| at.elapsed() < SETTLED_FOR);
        let Some(&(seq, batch)) =
            members.iter().rfind(|(_, batch)| !settled().contains_key(*batch))
        else {
            return Ok(Vec::new());
        };
        let nests = match seq_of {
            SeqOf::Delivery => store.nests_near(seq).await?,
            SeqOf::Message => store.nests_near_message(seq).await?,
        };
        if nests.is_empty() {
            settled().insert(batch.to_owned(), Instant::now());
        }
        Ok(nests)
    }
}

/// Makes ordinary deliveries of those that their barriers do not list.
pub(crate) async fn check_membership(
    store: &dyn BatchStore,
    rows: &mut [DeliveryRow],
) -> Result<()> {
    let members = Vec::from_iter(rows.iter().filter_map(|row| row.member.as_deref()));
    if members.is_empty() {
        return Ok(());
    }
    let memberships = store.memberships(&members).await?;
    for (row, membership) in rows.iter_mut().filter(|row| row.member.is_some()).zip(memberships) {
        row.membership = membership;
        row.member.take_if(|_| membership == Membership::Unlisted);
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
