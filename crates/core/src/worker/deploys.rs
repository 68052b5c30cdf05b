//! Searches the quarantine when the set of workers changes. A large quarantine is too costly to search at every check.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use super::setup::Setup;
use super::{revive, undecodable};
use crate::error::Result;
use crate::store::delivery::{DeliveryRow, Subscribers};

/// Finds the deliveries of a worker that came and went between two checks.
const SEARCH_EVERY: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(super) struct DeployWatch {
    /// The time of the last search, and the workers that were running then.
    searched: Option<(Instant, BTreeSet<String>)>,
}

impl DeployWatch {
    pub(super) async fn check(
        &mut self,
        setup: &Setup,
        registry: &Subscribers,
        mut workers: BTreeSet<String>,
    ) -> Result<()> {
        workers.insert(setup.id.to_string());
        if let Some((searched_at, known)) = &self.searched
            && *known == workers
            && searched_at.elapsed() < SEARCH_EVERY
        {
            return Ok(());
        }

        // Until it stops, an old replica quarantines by its old options.
        let decide = |row: &DeliveryRow| {
            undecodable::another_try(setup, row, &workers)
                .or_else(|| revive::with_new_options(setup, registry, row))
        };
        revive::search(setup, &decide).await?;

        self.searched = Some((Instant::now(), workers));
        Ok(())
    }
}
