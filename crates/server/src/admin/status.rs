//! The state of the outbox now.

use sendoff_core::time::Clock;
use serde::Serialize;
use utoipa::ToSchema;

use super::builder::Source;
use super::failure::Result;
use super::service::Service;
use crate::monitor::Monitor;
use crate::operations::COUNT_MAX;
use crate::operations::health::{Conditions, Health};
use crate::operations::sample::{Counts, Sample};

/// A target of the relay in this process.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Target {
    pub(crate) name: String,
    pub(crate) address: String,
    pub(crate) paused: bool,
    /// Why it is down; null while it is not known to be.
    pub(crate) error: Option<String>,
}

/// Whether messages flow.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct OutboxStatus {
    store: String,
    #[schema(inline)]
    pub(crate) health: Health,
    /// Every present problem, starting with `health`. Empty if that is `ok`.
    #[schema(inline)]
    pub(crate) problems: Vec<Health>,
    #[schema(inline)]
    pub(crate) counts: Sample,
    /// A count of messages in the outbox that reaches this is a lower bound.
    count_max: u32,
    #[schema(inline)]
    pub(crate) targets: Vec<Target>,
    /// The number of active pauses.
    pauses: usize,
}

impl Service {
    pub(crate) async fn status(&self) -> Result<OutboxStatus> {
        let Counts { sample, relays, wal_gap } = self.counts().await?;
        // A cached list may predate this process's relay, which must not be reported missing.
        let has_own_relay = self.monitor.as_ref().and_then(Monitor::progress).is_some();
        let pauses = self.pauses().await?;
        let mut targets = self.targets();
        for target in &mut targets {
            target.paused =
                pauses.iter().any(|pause| pause.kind == "target" && pause.name == target.name);
        }
        let outages = Vec::from_iter(
            targets.iter().filter_map(|one| Some((one.name.clone(), one.error.clone()?))),
        );
        let conditions = Conditions {
            sample,
            count_max: Some(COUNT_MAX),
            stall: Box::pin(self.diagnose()).await,
            outages,
            unread_brokers: Vec::new(),
            refusal: self.monitor.as_ref().and_then(|monitor| monitor.progress()?.refusal()),
            hidden: self.monitor.as_ref().and_then(|monitor| monitor.hidden()?.1),
            wal_gap,
            lacks_relay: !has_own_relay && relays.is_some_and(|relays| relays.is_empty()),
            pauses: pauses.len(),
            subscribers: self.subscribers().await?,
        };
        Ok(OutboxStatus {
            store: self.config.address().to_owned(),
            health: conditions.health(),
            problems: conditions.problems(),
            counts: sample,
            count_max: COUNT_MAX,
            targets,
            pauses: pauses.len(),
        })
    }

    pub(crate) async fn counts(&self) -> Result<Counts> {
        self.counts.get(self.read(self.count())).await
    }

    pub(super) async fn sample(&self, count_max: u32) -> sendoff_core::Result<Sample> {
        match &self.config.source {
            Source::Store(store) => Sample::read(store, count_max).await,
            Source::Table(table) => table.backlog(count_max).await.map(Sample::from),
        }
    }

    async fn count(&self) -> sendoff_core::Result<Counts> {
        let messages = self.sample(COUNT_MAX).await?;
        let activity = self.config.outbox.activity().await?;
        let at_ms = Clock::system().now().as_millisecond();
        let slots = match &self.monitor {
            Some(monitor) => monitor.slots().await,
            None => Vec::new(),
        };
        let progress = self.monitor.as_ref().and_then(Monitor::progress);
        let sample = self.history().record(Sample {
            at_ms,
            published: activity.published.or(progress.map(|relay| relay.tally().settled)),
            wal_lag_bytes: slots.iter().map(|slot| slot.lag_bytes).max(),
            ..messages
        });
        Ok(Counts {
            sample,
            relays: activity.relays.filter(|_| !self.config.row_locks),
            wal_gap: slots.into_iter().find_map(|slot| slot.gap),
        })
    }

    /// The targets of the relay in this process.
    pub(crate) fn targets(&self) -> Vec<Target> {
        let progress = self.monitor.as_ref().and_then(Monitor::progress).unwrap_or_default();
        let mut outages = progress.outages();
        // A row-lock relay counts unavailable targets without naming them.
        let all_down =
            outages.is_empty() && progress.tally().targets_down >= self.config.targets.len() as u64;
        let mut targets = Vec::new();
        for (name, address) in self.config.targets.iter().cloned() {
            let error =
                outages.remove(&address).or_else(|| outages.remove(&format!("{name} ({address})")));
            let error = error.or(all_down.then(|| "the relay's log has the error".to_owned()));
            targets.push(Target { name, address, paused: false, error });
        }
        for (name, error) in outages {
            targets.push(Target {
                name,
                address: String::new(),
                paused: false,
                error: Some(error),
            });
        }
        targets
    }
}
