//! A worker's part in the fan-out. It keeps its subscribers registered, and runs a lane relay unless
//! it has no target and a relay with one is running.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::Shared;
use tokio::time::{Instant, sleep};

use super::members::Sweep;
use super::parts::Parts;
use super::undecodable::DeployWatch;
use super::{requeue, upgrade};
use crate::error::Result;
use crate::message::{Message, TopicPattern};
use crate::publisher::{PublishError, Publisher};
use crate::relay::subscribers::{GUESSED, NO_TARGET, listing};
use crate::relay::{Relay, Routes};
use crate::store::delivery::{GiveUp, Subscribers};
use crate::store::{LiveRelay, RelayId};

const CHECK_EVERY: Duration = Duration::from_secs(1);
const REGISTER_EVERY: Duration = Duration::from_secs(10);

/// How long a subscriber keeps a topic that no running worker has, as during a deploy.
const KEEP_TOPICS: Duration = Duration::from_secs(60);

/// Stands in for the targets of relays that are not running, so that their messages wait in order.
#[derive(Debug)]
struct NoTarget;

#[async_trait]
impl Publisher for NoTarget {
    fn address(&self) -> &str {
        NO_TARGET
    }

    async fn publish(&self, _: &Message) -> Result<(), PublishError> {
        Err(PublishError::unreachable(format!(
            "no relay with a target is running, so its messages wait. If it is gone for good, run \
             `sendoff subscribers remove {}`",
            Subscribers::RELAYS
        )))
    }
}

pub(super) fn build(parts: &Parts) -> Result<Relay> {
    let routes = parts.routes.clone().unwrap_or_else(|| Routes::single(Arc::new(NoTarget)));
    let relay = Relay::routed(parts.store.outbox(), routes).settings(parts.settings.clone());
    let mut relay = relay.wake(parts.wake.clone()).clock(parts.clock.clone()).build()?;
    let own = &mut relay.parts;
    (own.id, own.report) = (parts.id.clone(), Arc::clone(&parts.report));
    (own.progress, own.timings) = (parts.progress.clone(), parts.timings.clone());
    own.readiness = parts.relay_readiness.clone();
    own.subscribers.worker = Some(Arc::clone(&parts.arrivals));
    own.subscribers.own = parts.own();
    Ok(relay)
}

pub(super) async fn register(parts: &Parts) -> Result<()> {
    let relays = parts.live_relays().await?;
    upgrade::refuse_old_relays(&relays)?;
    list_relays(parts, &relays, &mut parts.deliveries.subscribers().await?).await?;
    renew(parts, Duration::MAX).await
}

fn is_plain(relay: &LiveRelay) -> bool {
    !relay.id.ends_with(RelayId::WORKER_SUFFIX) && !upgrade::is_old_worker(relay)
}

/// An idle relay has not noticed the subscribers yet. It corrects its topics when it does.
async fn list_relays(parts: &Parts, relays: &[LiveRelay], all: &mut Subscribers) -> Result<()> {
    if relays.iter().any(is_plain) && !all.topics.contains_key(Subscribers::RELAYS) {
        let topics = vec![TopicPattern::any(), GUESSED.parse()?];
        let listed = Subscribers::one(Subscribers::RELAYS, topics);
        parts.deliveries.register(&listed, Duration::MAX).await?;
        all.topics.extend(listed.topics);
    }
    Ok(())
}

fn warn_of_other_targets(parts: &Parts, relays: &[LiveRelay]) {
    let Some(own) = parts.routes.as_ref().map(Routes::shown_all) else { return };
    for relay in relays.iter().filter(|one| is_plain(one) && one.target.as_ref() != Some(&own)) {
        tracing::warn!(
            event = "targets_differ",
            relay = relay.id,
            "a relay has other targets than this worker, and only one of the two publishes each message; \
             give the worker the same targets, or none"
        );
    }
}

async fn renew(parts: &Parts, keep: Duration) -> Result<()> {
    let mut own = parts.own();
    for one in parts.subscribers.iter().filter(|one| one.on_give_up.is_some()) {
        own.topics.entry(one.name.to_string()).or_default().push(GiveUp::TOPIC.parse()?);
    }
    let targets = parts.routes.as_ref().and_then(|routes| listing(Subscribers::WORKERS, routes));
    own.topics.extend(targets.into_iter().flat_map(|targets| targets.topics));
    parts.deliveries.register(&own, keep).await?;
    upgrade::register(parts).await
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    /// Workers of 0.1.3 have the lanes.
    Waiting,
    /// Relays with targets have the lanes.
    Yielding,
    /// It starts afresh when the other relays are gone for good, which ends their outage.
    Relaying { has_targets: bool },
}

pub(super) async fn run(parts: &Parts, stop: Shared<impl Future<Output = ()> + Send>) {
    let now = Instant::now();
    let mut watch = Watch {
        parts,
        role: None,
        next_renewal: now,
        up_since: now,
        requeues: 2,
        members: Sweep::default(),
        deploys: DeployWatch::default(),
    };
    while stop.peek().is_none() {
        let is_relaying = matches!(watch.role, Some(Role::Relaying { .. }));
        parts.relay_readiness.set(true);
        let changed = async {
            tokio::select! {
                biased;
                () = stop.clone() => {}
                () = watch.changed() => {}
            }
        };
        match build(parts) {
            Ok(relay) if is_relaying => drop(Box::pin(relay.run(changed)).await),
            _ => changed.await,
        }
        parts.progress.gauge(0, 0, 0, 0);
        parts.progress.targets_are_down(0);
        parts.progress.set_outage(NO_TARGET, None);
        parts.progress.set_stall(None);
    }
}

struct Watch<'a> {
    parts: &'a Parts,
    role: Option<Role>,
    next_renewal: Instant,
    up_since: Instant,
    /// Twice, because another relay may have been quarantining a message at the first time.
    requeues: u32,
    members: Sweep,
    deploys: DeployWatch,
}

impl Watch<'_> {
    async fn changed(&mut self) {
        loop {
            match Box::pin(self.check()).await {
                Ok(role) if self.role.replace(role) != Some(role) => return,
                Ok(_) => {}
                Err(error) => {
                    self.up_since = Instant::now();
                    tracing::error!(event = "worker_check_failed", %error, "the worker's periodic check failed");
                }
            }
            sleep(CHECK_EVERY).await;
        }
    }

    async fn check(&mut self) -> Result<Role> {
        let (parts, is_due) = (self.parts, Instant::now() >= self.next_renewal);
        if is_due {
            // After an outage, the other versions get time to register again.
            let is_steady = self.up_since.elapsed() >= REGISTER_EVERY * 2;
            renew(parts, if is_steady { KEEP_TOPICS } else { Duration::MAX }).await?;
            self.next_renewal = Instant::now() + REGISTER_EVERY;
        }
        let (mut all, relays) = (parts.deliveries.subscribers().await?, parts.live_relays().await?);

        let was_waiting = self.role == Some(Role::Waiting);
        let converts = all.has_copies || was_waiting;
        if relays.iter().any(upgrade::is_old_worker)
            || (converts && upgrade::old_worker_returns(parts).await?)
        {
            if !was_waiting {
                tracing::warn!(
                    event = "upgrade_waiting",
                    "waiting for the workers of 0.1.3 to stop"
                );
            }
            return Ok(Role::Waiting);
        }
        upgrade::refuse_old_relays(&relays)?;
        if converts {
            upgrade::convert(parts).await?;
        }
        list_relays(parts, &relays, &mut all).await?;
        if is_due {
            warn_of_other_targets(parts, &relays);
        }
        let has_target = |relay: &LiveRelay| relay.target.as_deref() != Some(NO_TARGET);
        let role = match parts.routes.is_none() && relays.iter().any(has_target) {
            true => Role::Yielding,
            false => Role::Relaying { has_targets: all.has_targets() },
        };
        if self.role != Some(role) {
            self.requeues = 2;
        }
        if self.requeues == 2 || (is_due && self.requeues > 0) {
            requeue::unwanted(parts, &all).await?;
            self.requeues -= 1;
        }
        if is_due {
            self.deploys.check(parts).await.unwrap_or_else(|error| parts.store_failed(error));
        }
        // After the requeue, which may have found their subscriber.
        self.members
            .step(&*parts.deliveries)
            .await
            .unwrap_or_else(|error| parts.store_failed(error));
        Ok(role)
    }
}
