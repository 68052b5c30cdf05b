//! Ends a relay's reading by topic root when the outbox gets subscribers.
//!
//! Deliveries are made in the order of the reads, and that mode does not read a key's rows in order. The
//! engine keeps one mode for its lifetime, so it stops and starts again.

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::Notify;

use super::engine;
use crate::relay::qualifier::Qualifier;
use crate::relay::subscribers::Registry;
use crate::relay::{Parts, Policies, RelayCounters, Routes};
use crate::store::Reading;

#[derive(Default)]
pub(crate) struct RootReads {
    /// The relay reads by lane, whatever its settings.
    pub(super) have_ended: bool,
    /// Replace the relay's routes and their policies then.
    pub(crate) later_routes: Option<(Routes, Policies)>,
    /// Notified by a read that has found subscribers.
    pub(super) must_end: Arc<Notify>,
}

impl RootReads {
    pub(crate) fn ended() -> Self {
        Self { have_ended: true, ..Self::default() }
    }
}

/// Runs the engine until `stop` completes.
pub(crate) fn run(parts: Parts, stop: BoxFuture<'_, ()>) -> BoxFuture<'_, RelayCounters> {
    if !matches!(parts.reading(), Reading::Roots(_)) {
        return engine::run(parts, stop);
    }

    Box::pin(async move {
        let stop = stop.shared();
        let by_lane = reading_by_lane(&parts);
        let must_end = Arc::clone(&parts.root_reads.must_end);

        let first_stop = async {
            tokio::select! {
                biased;
                () = stop.clone() => {}
                () = must_end.notified() => {}
            }
        };
        let counters = engine::run(parts, Box::pin(first_stop)).await;

        if stop.peek().is_some() { counters } else { engine::run(by_lane, Box::pin(stop)).await }
    })
}

fn reading_by_lane(parts: &Parts) -> Parts {
    let (routes, policies) = match &parts.root_reads.later_routes {
        Some(later) => later.clone(),
        None => (parts.routes.clone(), parts.policies.clone()),
    };

    Parts {
        id: parts.id.clone(),
        store: Arc::clone(&parts.store),
        routes,
        settings: parts.settings.clone(),
        policies,
        wake: parts.wake.clone(),
        report: Arc::clone(&parts.report),
        clock: parts.clock.clone(),
        readiness: parts.readiness.clone(),
        progress: parts.progress.clone(),
        timings: parts.timings.clone(),
        gate: parts.gate.clone(),
        tasks: parts.tasks.clone(),
        members: Box::default(),
        subscribers: Registry::default(),
        root_reads: Box::new(RootReads::ended()),
        qualifier: Qualifier::default(),
    }
}
