//! Builds and runs the configured relay, with lanes or row locks.

use std::future::Future;

use sendoff_core::relay::{
    Hold, Once, Relay, RelayCounters, RelaySettings, RowLockRelay, RowLockSettings,
};
use sendoff_core::store::RelayId;
use sendoff_core::{Error, Result};
use sendoff_server::RelayHandle;

use super::origin::Origin;
use crate::configuration::Configuration;
use crate::log;
use crate::store::until_reachable;
use crate::target::Targets;

/// The settings of either mode.
pub(super) enum Settings {
    Lanes(RelaySettings),
    RowLocks(RowLockSettings, Hold),
}

impl Settings {
    /// # Errors
    /// If a value is out of range or conflicts with another.
    pub(super) fn of(configuration: &Configuration) -> Result<Self, Error> {
        Ok(match configuration.row_locks()? {
            Some(settings) => Self::RowLocks(settings, configuration.row_lock_hold()?),
            None => Self::Lanes(configuration.relay()?),
        })
    }
}

/// Either kind of relay.
pub(super) enum Runner {
    Lanes(Box<Relay>),
    RowLocks(Box<RowLockRelay>),
}

impl Runner {
    pub(super) fn build(
        from: &Origin,
        target: &Targets,
        settings: Settings,
    ) -> Result<Self, Error> {
        let hook = log::reports(&target.shown, &from.quarantine());
        Ok(match (settings, from) {
            (Settings::Lanes(settings), Origin::Store(store)) => {
                let relay = Relay::routed(store.outbox(), target.routes.clone());
                Self::Lanes(Box::new(relay.settings(settings).report(hook).build()?))
            }
            (Settings::Lanes(_), Origin::Table(_)) => {
                return Err(Error::invalid("building the relay", "an external table has no lanes"));
            }
            (Settings::RowLocks(settings, hold), Origin::Table(table)) => {
                table.check_attempts(settings.attempts_max)?;
                let relay = RowLockRelay::routed(from.claims()?, target.routes.clone()).hold(hold);
                Self::RowLocks(Box::new(relay.settings(settings).report(hook).build()?))
            }
            (Settings::RowLocks(settings, _), Origin::Store(_)) => {
                // A claim can honour the pause of only one target.
                let (name, publisher) = target.routes.sole().ok_or_else(|| {
                    Error::invalid("building the relay", "row locks publish to one target")
                        .advice("name it with --to, or use lanes for routes")
                })?;
                let relay = RowLockRelay::builder(from.claims()?, publisher).target_name(name);
                Self::RowLocks(Box::new(relay.settings(settings).report(hook).build()?))
            }
        })
    }

    /// Relays with row locks have no heartbeats to compare.
    pub(super) async fn check_other_relays(&self, is_once: bool) -> Result<(), Error> {
        match self {
            Self::Lanes(relay) => until_reachable(|| relay.check_other_relays(is_once)).await,
            Self::RowLocks(_) => Ok(()),
        }
    }

    pub(super) fn mode(&self) -> &'static str {
        match self {
            Self::Lanes(_) => "lanes",
            Self::RowLocks(..) => "row-locks",
        }
    }

    pub(super) fn id(&self) -> &RelayId {
        match self {
            Self::Lanes(relay) => relay.id(),
            Self::RowLocks(relay) => relay.id(),
        }
    }

    pub(super) fn handle(&self) -> RelayHandle {
        match self {
            Self::Lanes(relay) => relay.as_ref().into(),
            Self::RowLocks(relay) => relay.as_ref().into(),
        }
    }

    /// Runs as a task. On the main thread, every call to the store would wake another thread.
    pub(super) async fn run_on_worker(self, stop: impl Future<Output = ()>) -> RelayCounters {
        let (running, dropped) = tokio::sync::oneshot::channel::<()>();
        let stopped = async { drop(dropped.await) };
        let mut task = match self {
            Self::Lanes(relay) => tokio::spawn(async move { relay.run(stopped).await }),
            Self::RowLocks(relay) => tokio::spawn(async move { relay.run(stopped).await }),
        };
        let ended = tokio::select! {
            ended = &mut task => ended,
            () = stop => {
                drop(running);
                task.await
            }
        };
        ended.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
    }

    pub(super) async fn run_once(
        self,
        from: &Origin,
        stop: impl Future<Output = ()> + Send,
    ) -> Result<Once, Error> {
        match (self, from) {
            (Self::Lanes(relay), Origin::Store(store)) => relay.run_once(store.admin(), stop).await,
            (Self::RowLocks(relay), Origin::Store(store)) => {
                relay.run_once(store.admin(), stop).await
            }
            (Self::RowLocks(relay), Origin::Table(_)) => relay.run_until_drained(stop).await,
            (Self::Lanes(_), Origin::Table(_)) => {
                Err(Error::invalid("running the relay", "an external table has no lanes"))
            }
        }
    }
}
