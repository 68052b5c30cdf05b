//! A worker's periodic check: it renews the registration, chooses the role, and requeues what can run again.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::OptionFuture;
use tokio::time::{Instant, sleep};

use super::aborts::AbortSweep;
use super::queue_warnings::QueueWarnings;
use super::role::Role;
use super::{copies, register};
use crate::barrier::members::backoffs::BackoffSweep;
use crate::barrier::members::undelivered::Sweep;
use crate::error::Result;
use crate::store::delivery::{Peers, Subscribers};
use crate::worker::quarantine::deploys::DeployWatch;
use crate::worker::quarantine::expiry::Expiry;
use crate::worker::quarantine::requeue::UnwantedMessages;
use crate::worker::setup::Setup;

/// The time between checks. A worker without a relay waits the longer, the more workers there are.
const CHECK_EVERY: Duration = Duration::from_secs(1);
const CHECK_EVERY_MAX: Duration = Duration::from_secs(5);
const WAIT_PER_WORKER: Duration = Duration::from_millis(250);

const REGISTER_EVERY: Duration = Duration::from_secs(10);

/// A worker leaves a registration of this age alone, so that more replicas do not write more.
const FRESH_FOR: Duration = Duration::from_secs(5);

/// How long a subscriber keeps a topic that no running worker has, as during a deploy.
const KEEP_TOPICS: Duration = Duration::from_secs(60);

pub(super) struct Watch<'a> {
    setup: &'a Setup,
    pub(super) role: Option<Role>,
    /// How many workers were live at the last check.
    workers: u32,
    next_renewal: Instant,
    /// Since when every check has succeeded.
    up_since: Instant,
    /// Another relay may have been quarantining a message during the first requeue, so a second one follows.
    owes_requeue: bool,
    members: Sweep,
    backoffs: BackoffSweep,
    aborts: AbortSweep,
    expiry: Expiry,
    deploys: DeployWatch,
    unwanted: UnwantedMessages,
    queue_warnings: QueueWarnings,
}

impl<'a> Watch<'a> {
    pub(super) fn new(setup: &'a Setup) -> Self {
        Self {
            setup,
            role: None,
            workers: 1,
            next_renewal: Instant::now(),
            up_since: Instant::now(),
            owes_requeue: false,
            members: Sweep::default(),
            backoffs: BackoffSweep::default(),
            aborts: AbortSweep::default(),
            expiry: Expiry::default(),
            deploys: DeployWatch::default(),
            unwanted: UnwantedMessages::default(),
            queue_warnings: QueueWarnings::default(),
        }
    }

    /// Runs checks until one of them changes the role.
    pub(super) async fn role_changes(&mut self) {
        let (setup, is_spare) =
            (self.setup, matches!(self.role, Some(Role::StandingBy | Role::Yielding)));
        loop {
            let turn = OptionFuture::from(is_spare.then(|| setup.idle_turn.lock())).await;
            match Box::pin(self.check()).await {
                Ok(role) if self.role.replace(role) != Some(role) => return,
                Ok(_) => {}
                Err(error) => self.failed(&error),
            }
            drop(turn);
            // The jitter keeps workers that started together from all taking up a relay's place at once.
            let spare = (WAIT_PER_WORKER * self.workers)
                .min(CHECK_EVERY_MAX)
                .mul_f64(0.5 + fastrand::f64());
            sleep(if is_spare { spare.max(CHECK_EVERY) } else { CHECK_EVERY }).await;
        }
    }

    fn failed(&mut self, error: &crate::Error) {
        self.up_since = Instant::now();
        tracing::error!(event = "worker_check_failed", %error, "the worker's periodic check failed");
    }

    async fn check(&mut self) -> Result<Role> {
        let (setup, is_due) = (self.setup, Instant::now() >= self.next_renewal);
        let mut peers = setup.deliveries.peers().await?;

        if is_due {
            match self.renew(&peers).await {
                Ok(true) => peers = setup.deliveries.peers().await?,
                Ok(false) => {}
                // Once the worker is registered, a locked row of the registry must not keep it from relaying.
                Err(error) if self.role.is_some() => self.failed(&error),
                Err(error) => return Err(error),
            }
        }

        let mut registry = match peers.registry.take() {
            Some(registry) => registry,
            None => setup.deliveries.subscribers().await?,
        };
        let relays = match peers.relays.take() {
            Some(relays) => relays,
            None => setup.live_relays().await?,
        };
        self.count_replicas(&peers);
        self.check_queues(&registry, is_due);
        if registry.has_copies {
            copies::convert(setup).await?;
        }
        register::guess_relays(setup, &relays, &mut registry).await?;
        let role = Role::among(&relays, setup, &registry);
        self.search_quarantines(role, is_due, &registry, peers.workers.into_keys().collect())
            .await?;
        self.expiry.step(setup).await.unwrap_or_else(|error| setup.store_failed(error));

        if role != Role::StandingBy {
            if peers.has_aborts
                && let Err(error) = self.aborts.step(setup, &registry).await
            {
                setup.store_failed(error);
            }

            // The search may still find a subscriber for the members.
            if !self.unwanted.is_searching() {
                self.members
                    .step(&*setup.deliveries)
                    .await
                    .unwrap_or_else(|error| setup.store_failed(error));
            }
            if is_due && let Err(error) = self.backoffs.step(&*setup.deliveries).await {
                setup.store_failed(error);
            }
        }
        Ok(role)
    }

    /// Returns whether it wrote to the registry.
    async fn renew(&mut self, peers: &Peers) -> Result<bool> {
        if self.role.is_none() {
            let registry = self.setup.deliveries.subscribers().await?;
            register::keep_published_topics(self.setup, &registry).await?;
        }

        // After an outage, the other versions of the subscribers get time to register again.
        let is_steady = self.up_since.elapsed() >= REGISTER_EVERY * 2;
        let keep = if is_steady { KEEP_TOPICS } else { Duration::MAX };

        let must_write = !register::is_fresh(self.setup, peers, FRESH_FOR, keep);
        if must_write {
            register::renew(self.setup, keep).await?;
        }

        self.next_renewal = Instant::now() + REGISTER_EVERY;
        Ok(must_write)
    }

    /// Tells the intakes who shares their queues.
    fn check_queues(&mut self, registry: &Subscribers, is_due: bool) {
        for intake in &self.setup.intakes {
            intake.find_sharers(registry);

            if is_due {
                self.queue_warnings.compare_urls(intake, registry);
            }
        }
    }

    fn count_replicas(&mut self, Peers { workers, .. }: &Peers) {
        let replicas =
            |name| workers.values().filter(|subscribers| subscribers.contains::<str>(name)).count();
        let fewest = self.setup.subscribers.iter().map(|one| replicas(one.owner())).min();
        self.setup.replicas.store(fewest.unwrap_or(1), Ordering::Relaxed);
        self.workers = workers.len().try_into().unwrap_or(u32::MAX);
    }

    async fn search_quarantines(
        &mut self,
        role: Role,
        is_due: bool,
        registry: &Subscribers,
        workers: BTreeSet<String>,
    ) -> Result<()> {
        let is_new_role = self.role != Some(role);
        if is_new_role || (is_due && self.owes_requeue && !self.unwanted.is_searching()) {
            self.deploys.want_search();
            self.unwanted.begin_search();
            self.owes_requeue = is_new_role;
        }

        if let Err(error) =
            self.deploys.step(self.setup, registry, workers, is_due || is_new_role).await
        {
            self.setup.store_failed(error);
        }
        self.unwanted.step(self.setup, registry).await
    }
}
