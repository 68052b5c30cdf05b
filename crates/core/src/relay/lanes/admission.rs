//! Keeps a relay from the lanes while a [`Rival`] is live.
//!
//! A relay writes its heartbeat before it looks at the others', so of two that start together, at least one
//! sees the other and leaves. Later relays see its heartbeat, so it looks again only if that has lapsed.

use std::time::Duration;

use crate::error::{Error, Result};
use crate::relay::Parts;
use crate::relay::rival::Rival;
use crate::store::{Ask, LaneLease, LeaseGrant, LeaseRequest};

#[derive(Debug, Clone, Default)]
pub(super) struct Admission {
    /// On the boot clock, when the heartbeat ends that has been unbroken since the last search.
    until: Duration,
    /// While there is one, this relay has no heartbeat, which would count towards the others' shares.
    rival: Option<Rival>,
    lanes_total: u16,
}

impl Admission {
    pub(super) fn is_refused_for_good(&self) -> bool {
        self.rival.as_ref().is_some_and(Rival::is_never_replaced)
    }

    /// Why this relay stands by.
    pub(super) fn refusal(&self) -> Option<Error> {
        self.rival.as_ref().map(Rival::refusal)
    }

    /// Calls [`crate::store::OutboxStore::lease`], but grants no lane beside a rival.
    pub(super) async fn lease(
        &mut self,
        parts: &Parts,
        request: &LeaseRequest,
    ) -> Result<LeaseGrant> {
        if self.rival.is_some() && !self.is_refused_for_good() {
            self.rival = Rival::find(parts, self.rival.as_ref()).await?;
        }
        if self.rival.is_some() {
            return Ok(self.no_lanes());
        }

        let asked_at = parts.clock.since_boot();
        let grant = parts.store.lease(request).await?;
        let has_heartbeat = request.ask != Ask::All || !grant.lanes.is_empty();
        let has_others = grant.relays > usize::from(has_heartbeat);

        if has_others
            && parts.clock.since_boot() >= self.until
            && let Some(rival) = Rival::find(parts, None).await?
        {
            parts.store.lease(&leaving(request, &grant)).await?;
            self.rival = Some(rival);
            self.lanes_total = grant.lanes_total;
            return Ok(self.no_lanes());
        }

        self.until = if has_heartbeat { asked_at + request.ttl } else { Duration::ZERO };
        Ok(grant)
    }

    fn no_lanes(&self) -> LeaseGrant {
        LeaseGrant { lanes: Vec::new(), share: 0, lanes_total: self.lanes_total, relays: 1 }
    }
}

/// Releases the lanes that were just acquired. Older ones may have publishes in flight, and are left to expire.
fn leaving(request: &LeaseRequest, grant: &LeaseGrant) -> LeaseRequest {
    let is_new = |lease: &LaneLease| request.keep.iter().all(|kept| kept.lane != lease.lane);
    let release = grant.lanes.iter().copied().filter(is_new).collect();

    LeaseRequest { keep: Vec::new(), release, ask: Ask::Leave, ..request.clone() }
}
