//! The source of a relay's messages: Sendoff's outbox or an external table.

use std::sync::Arc;

use sendoff_core::Error;
use sendoff_core::relay::StallDetector;
use sendoff_core::store::{ClaimStore, Finding};
use sendoff_server::{Admin, Monitor};
use tokio::task::JoinSet;

use super::runner::Runner;
use crate::admin;
use crate::commands::doctor::RelayChecks;
use crate::configuration::Configuration;
use crate::exit::Failure;
use crate::layout::Table;
use crate::log::QUARANTINE;
use crate::stall;
use crate::store::{Store, unread_emitted};
use crate::target::Targets;

pub(super) enum Origin {
    Store(Box<Store>),
    Table(Box<Table>),
}

impl Origin {
    /// Opens the configured store or table.
    ///
    /// # Errors
    /// If no store is configured, its URL is malformed, its file is missing, or the layout is
    /// incomplete.
    pub(super) fn open(configuration: &Configuration) -> Result<Self, Failure> {
        Ok(match configuration.layout()? {
            Some(layout) => Self::Table(Box::new(Table::open(configuration, layout, false)?)),
            None => Self::Store(Box::new(Store::open(configuration, false)?)),
        })
    }

    /// Warns of emitted messages that no relay publishes, and returns whether it did.
    pub(super) async fn warn_of_emitted(&self, configuration: &Configuration) -> bool {
        let Self::Store(store) = self else { return false };
        let slots = store.outbox().replication_slots().await.unwrap_or_default();
        let Some(Finding { found, next, .. }) = unread_emitted(configuration, &slots).await else {
            return false;
        };
        tracing::warn!(event = "emit_slot_unread", advice = next, "{found}");
        true
    }

    /// Returns the store that a row-lock relay claims from.
    pub(super) fn claims(&self) -> Result<Arc<dyn ClaimStore>, Error> {
        match self {
            Self::Store(store) => store.row_locks(),
            Self::Table(table) => Ok(table.backend.clone()),
        }
    }

    /// The source of health checks and metrics.
    pub(super) fn monitor(&self) -> Monitor {
        match self {
            Self::Store(store) => Monitor::relay(store),
            Self::Table(table) => Monitor::external_table(table.backend.clone()),
        }
    }

    /// Builds the admin API for a relay that publishes to `targets`.
    pub(super) fn admin(
        &self,
        configuration: &Configuration,
        targets: &Targets,
    ) -> Result<Admin, Error> {
        let mut admin = match self {
            Self::Store(store) => admin::of_store(configuration, store)?,
            Self::Table(table) => admin::of_table(configuration, table)?,
        };
        for (name, address) in targets.routes.targets() {
            admin = admin.target(name, address);
        }
        Ok(admin.checks(Arc::new(RelayChecks(configuration.clone()))))
    }

    /// Shows the relay's outages in `status`, until the result is dropped.
    pub(super) fn record_outages(&self, relay: &Runner, targets: &Targets) -> Option<JoinSet<()>> {
        let Self::Store(store) = self else { return None };
        let targets = targets.routes.targets().map(|(name, address)| (name.into(), address.into()));

        let progress = relay.handle().progress;
        Some(crate::outages::record(store, relay.id().to_string(), progress, targets.collect()))
    }

    pub(super) fn detector(&self, configuration: &Configuration) -> StallDetector {
        match self {
            Self::Store(store) => stall::of_store(configuration, store),
            Self::Table(table) => stall::of_table(configuration, table),
        }
    }

    /// Its address, without a password.
    pub(super) fn shown(&self) -> &str {
        match self {
            Self::Store(store) => &store.shown,
            Self::Table(table) => &table.shown,
        }
    }

    /// Checks that the schema or table is usable by a relay.
    pub(super) async fn check(&self, configuration: &Configuration) -> Result<(), Error> {
        match self {
            Self::Store(store) => {
                store.check_schema().await?;
                store.check_subscribers(configuration.row_locks()?.is_none()).await
            }
            Self::Table(table) => table.backend.check_table().await,
        }
    }

    /// Fails if relaying an external table could lose or reorder its messages.
    pub(super) async fn check_relaying(&self) -> Result<(), Error> {
        match self {
            Self::Store(_) => Ok(()),
            Self::Table(table) => table.backend.check_relaying().await,
        }
    }

    /// The command that lists its quarantined messages.
    pub(super) fn quarantine(&self) -> String {
        match self {
            Self::Store(_) => QUARANTINE.to_owned(),
            Self::Table(table) => format!("{QUARANTINE} --layout {}", table.layout.name()),
        }
    }

    /// Adds the exact `migrate` command to an error that needs it.
    pub(super) fn explain(&self, error: Error) -> Error {
        match self {
            Self::Store(store) => store.explain(error),
            Self::Table(_) => error,
        }
    }
}
