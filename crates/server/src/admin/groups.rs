//! The quarantine, counted by reason.

use super::failure::Result;
use super::service::Service;
use crate::operations::COUNT_MAX;
use crate::operations::quarantine::Groups;

/// Lower than [`COUNT_MAX`], because a reason has to be read from the row.
const GROUPED_MAX: u32 = 2_000;
/// Where counting stops when an operator asks for it.
const RECOUNT_MAX: u32 = 250_000;

impl Service {
    pub(crate) async fn groups(&self) -> Result<Groups> {
        self.groups.get(self.count_groups(GROUPED_MAX)).await
    }

    /// Counts without the cache, and with a much higher limit than [`Self::groups`].
    pub(crate) async fn recount_groups(&self) -> Result<Groups> {
        self.count_groups(RECOUNT_MAX).await
    }

    async fn count_groups(&self, count_max: u32) -> Result<Groups> {
        let groups = self.read(self.config.outbox.quarantine_groups(count_max)).await?;
        let capped = groups.iter().map(|group| group.messages).sum::<u64>() >= u64::from(count_max);
        // Messages held behind retrying ones use up the bound too, but are in no group.
        let mut held = self.counts().await?.sample.held;
        if held >= u64::from(COUNT_MAX) && count_max > COUNT_MAX {
            held = self.read(self.sample(count_max)).await?.held;
        }
        let held_capped = held >= u64::from(count_max) || (capped && held > 0);
        Ok(Groups { groups, capped, held_capped })
    }
}
