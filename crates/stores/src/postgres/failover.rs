//! Keeps all connections of a store on the current primary.
//!
//! When a new connection finds a different writable server, every older connection is closed, which
//! also fails the calls waiting on it. A frozen server causes no errors and so no new connections;
//! [`Activity`] detects that case, and the connector then opens one as a probe.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::connect::Endpoint;

/// How long calls must wait, with none succeeding, before a probe.
const STALL: Duration = Duration::from_secs(2);

/// The server in use.
#[derive(Default)]
pub(super) struct Primary {
    /// Its start time, which tells servers apart even behind one proxy or DNS name.
    started: Option<String>,
    /// Cancelled when another server takes over.
    pub(super) replaced: CancellationToken,
    /// The address that worked last.
    pub(super) route: Option<Route>,
}

/// One address of the server, which may have several, for example through two poolers.
#[derive(Clone)]
pub(super) struct Route {
    pub(super) endpoint: Endpoint,
    /// Closes the connections to this address.
    pub(super) close: CancellationToken,
}

impl Primary {
    /// Records a writable server. Returns whether it replaces another one.
    pub(super) fn set_server(&mut self, started: &str) -> bool {
        let changed = self.started.replace(started.to_owned()).is_some_and(|old| old != started);
        if changed {
            std::mem::take(&mut self.replaced).cancel();
            self.route = None;
        }
        changed
    }

    /// Records a connection. Returns the token that closes it, and the previous route if different.
    pub(super) fn set_route(&mut self, endpoint: Endpoint) -> (CancellationToken, Option<Route>) {
        let previous = self.route.take_if(|route| route.endpoint != endpoint);
        let new = || Route { endpoint, close: self.replaced.child_token() };
        (self.route.get_or_insert_with(new).close.clone(), previous)
    }
}

/// Counts calls, so that a healthy or idle store needs no heartbeat.
#[derive(Debug, Default)]
pub(super) struct Activity {
    running: AtomicUsize,
    succeeded: AtomicU64,
    /// A call has been slow since the last probe, so a frozen session may be blocking it.
    pub(super) has_slow_call: AtomicBool,
}

impl Activity {
    pub(super) fn start(&self) -> Counted<'_> {
        Counted::new(&self.running)
    }

    pub(super) fn succeed(&self) {
        self.succeeded.fetch_add(1, Ordering::Relaxed);
    }

    /// Watches for a moment, and returns whether calls were running and none succeeded.
    pub(super) async fn is_stalled(&self) -> bool {
        let sample = || {
            let running = self.running.load(Ordering::Relaxed) > 0;
            running.then(|| self.succeeded.load(Ordering::Relaxed))
        };
        let before = sample();
        tokio::time::sleep(STALL).await;
        before.is_some() && before == sample()
    }
}

/// Adds one to a counter until dropped.
#[derive(Debug)]
pub(super) struct Counted<'a>(&'a AtomicUsize);

impl<'a> Counted<'a> {
    pub(super) fn new(counter: &'a AtomicUsize) -> Self {
        counter.fetch_add(1, Ordering::Relaxed);
        Self(counter)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
