//! Decides when to search the quarantine for what a deploy may have repaired.
//!
//! A search takes one bounded step at each of the worker's checks. A small quarantine is therefore done before
//! the worker relays, and a large one delays nothing.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use super::revive::{self, Search};
use super::undecodable;
use crate::error::Result;
use crate::store::delivery::{DeliveryRow, Subscribers};
use crate::worker::setup::Setup;

/// Finds the deliveries of a worker that came and went between two checks.
const SEARCH_EVERY: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(in crate::worker) struct DeployWatch {
    search: Option<Search>,
    /// When the last search ended. `None` until the present one has, so that a failed search begins again.
    searched_at: Option<Instant>,
    /// Another search must begin, even if one is under way.
    is_wanted: bool,
    /// The live workers at the last check.
    workers: BTreeSet<String>,
}

impl DeployWatch {
    pub(in crate::worker) fn want_search(&mut self) {
        self.is_wanted = true;
    }

    /// A new search begins only if it `may_begin`.
    pub(in crate::worker) async fn step(
        &mut self,
        setup: &Setup,
        registry: &Subscribers,
        mut workers: BTreeSet<String>,
        may_begin: bool,
    ) -> Result<()> {
        // Until it stops, an old replica quarantines by its old options. A new replica searches for itself.
        workers.insert(setup.id.to_string());
        self.is_wanted |= !self.workers.is_subset(&workers);
        self.workers = workers;

        let is_due =
            self.is_wanted || self.searched_at.is_none_or(|at| at.elapsed() >= SEARCH_EVERY);
        if self.search.is_none() && may_begin && is_due {
            self.search = Some(Search::new(setup));
            self.searched_at = None;
            self.is_wanted = false;
        }
        let Some(search) = self.search.take() else { return Ok(()) };

        let decide = |row: &DeliveryRow| {
            undecodable::another_try(setup, row, &self.workers)
                .or_else(|| revive::with_new_options(setup, registry, row))
        };
        self.search = search.step(setup, &decide).await?;

        if self.search.is_none() {
            self.searched_at = Some(Instant::now());
        }
        Ok(())
    }
}
