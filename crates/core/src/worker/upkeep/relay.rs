//! Runs a worker's lane relay for as long as the worker's role needs one.

use std::sync::Arc;

use async_trait::async_trait;
use futures_util::future::Shared;
use tokio::sync::mpsc;

use super::role::Role;
use super::watch::Watch;
use crate::error::Result;
use crate::message::Message;
use crate::publisher::{PublishError, Publisher};
use crate::relay::local_worker::{Arrival, LocalWorker};
use crate::relay::subscribers::{NO_TARGET, Registry};
use crate::relay::{Parts, Policies, Relay, RootReads, Routes};
use crate::store::delivery::Subscribers;
use crate::worker::setup::Setup;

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

fn build(setup: &Setup, subscribers: Registry) -> Result<Relay> {
    let parts = Parts {
        id: setup.id.clone(),
        store: setup.store.outbox(),
        routes: setup.routes.clone().unwrap_or_else(|| Routes::single(Arc::new(NoTarget))),
        settings: setup.settings.clone(),
        policies: Policies::same(setup.settings.policy()),
        wake: setup.wake.clone(),
        report: Arc::clone(&setup.report),
        clock: setup.clock.clone(),
        readiness: setup.relay_readiness.clone(),
        progress: setup.progress.clone(),
        timings: setup.timings.clone(),
        gate: None,
        tasks: None,
        members: Box::default(),
        qualifier: Default::default(),
        subscribers,
        root_reads: Box::new(RootReads::ended()),
    };
    Ok(Relay { parts: parts.checked()? })
}

/// Validates the relay's settings.
pub(in crate::worker) fn check(setup: &Setup) -> Result<()> {
    build(setup, Registry::default()).map(drop)
}

pub(in crate::worker) async fn run(
    setup: &Setup,
    arrivals: mpsc::Sender<Arrival>,
    stop: Shared<impl Future<Output = ()> + Send>,
) {
    let mut watch = Watch::new(setup);
    while stop.peek().is_none() {
        let is_relaying = matches!(watch.role, Some(Role::Relaying { .. }));
        setup.relay_readiness.set(true);
        let changed = async {
            tokio::select! {
                biased;
                () = stop.clone() => {}
                () = watch.role_changes() => {}
            }
        };
        let worker = LocalWorker {
            deliveries: Arc::clone(&setup.deliveries),
            subscribers: setup.own(),
            group_headers: setup.group_headers(),
            arrivals: arrivals.clone(),
        };
        match build(setup, Registry::of_worker(worker)) {
            Ok(relay) if is_relaying => drop(Box::pin(relay.run(changed)).await),
            _ => changed.await,
        }
        setup.progress.gauge(0, 0, 0, 0);
        setup.progress.targets_are_down(0);
        setup.progress.set_outage(NO_TARGET, None);
        setup.progress.set_refusal(None);
        setup.progress.set_stall(None);
    }
}
