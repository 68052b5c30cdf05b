//! Stage 1, lease: acquires, renews, rebalances and releases lanes.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::admission::Admission;
use super::config::STORE_BACKOFF;
use super::control::shutdown::Phase;
use super::order::Window;
use super::tables::Tables;
use super::term::Term;
use super::watermark::Lanes;
use crate::error::{Error, ErrorKind, Result};
use crate::lane::Lane;
use crate::relay::Parts;
use crate::relay::report::Report;
use crate::store::{Ask, LeaseGrant, LeaseRequest};

/// Released lanes are acquired at a renewal, so renew this often even with a long lease.
const RENEW_EVERY_MAX: Duration = Duration::from_secs(2);

/// After this many empty grants the relay reports standby: the others have had time to release its
/// share.
const STANDBY_AFTER: u32 = 5;

pub(super) struct Leases {
    parts: Arc<Parts>,
    is_renewing: bool,
    failures: u32,
    next: Instant,
    term: Term,
    admission: Admission,
    /// This relay owns every lane and is releasing none.
    has_all: bool,
    /// Consecutive grants without a lane.
    empty_grants: u32,
    /// Live relays at the last grant, including this one.
    relays: usize,
    /// From the first to the latest of the current failures to fetch or settle.
    failing: Option<Range<Instant>>,
    /// Renewals have stopped, so that another relay gets the lanes.
    is_lapsing: bool,
}

/// A finished call.
pub(super) struct Leased {
    request: LeaseRequest,
    /// On the boot clock, before the request was sent.
    asked_at: Duration,
    result: Result<LeaseGrant>,
    admission: Admission,
}

impl Leases {
    pub(super) fn new(parts: &Arc<Parts>, start: Instant) -> Self {
        Self {
            parts: Arc::clone(parts),
            is_renewing: false,
            failures: 0,
            next: start,
            term: Term::new(&parts.clock),
            admission: Admission::default(),
            has_all: false,
            empty_grants: 0,
            relays: 1,
            failing: None,
            is_lapsing: false,
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        (!self.is_renewing).then_some(self.next)
    }

    pub(super) fn is_renewing(&self) -> bool {
        self.is_renewing
    }

    pub(super) fn is_failing(&self) -> bool {
        self.failures > 0
    }

    pub(super) fn is_standing_by(&self) -> bool {
        self.empty_grants > 0
    }

    /// A failing fetch is retried without a lease, to learn when the lanes can be served again.
    pub(super) fn may_fetch(&self) -> bool {
        !self.is_standing_by() && (self.is_lapsing || !self.term.has_ended())
    }

    /// What bounds new publishes. Strict order has none without every lane.
    pub(super) fn term(&self) -> Option<&Term> {
        (self.has_all || !self.parts.is_strict()).then_some(&self.term)
    }

    /// Starts a renewal if one is due, or if a vacated lane can be released.
    pub(super) fn begin(
        &mut self,
        Tables { lanes, window, .. }: &mut Tables,
        phase: Phase,
        now: Instant,
    ) -> Option<impl Future<Output = Leased> + use<>> {
        let due = self.deadline()?;
        let vacating = lanes.iter().filter(|(_, owned)| owned.vacating).map(|(lane, _)| lane);
        let drained: Vec<Lane> =
            vacating.filter(|lane| self.is_drained(*lane, window, now)).collect();
        if drained.is_empty() && now < due {
            return None;
        }
        self.next = now + self.renew_after();
        if self.lets_lapse(now) {
            return None;
        }
        // The remaining rows have unknown outcomes; the next owner publishes them again.
        if !drained.is_empty() {
            window.evict_queued(|lane| drained.contains(&lane));
        }
        let ask = match phase {
            Phase::Stopping => Ask::Nothing,
            _ if self.parts.is_strict() => Ask::All,
            _ => Ask::Share,
        };
        let request = self.request(ask, lanes, |lane| drained.contains(&lane));
        let asked_at = self.parts.clock.since_boot();
        let parts = Arc::clone(&self.parts);
        let mut admission = self.admission.clone();

        self.is_renewing = true;
        Some(async move {
            let result = admission.lease(&parts, &request).await;
            Leased { request, asked_at, result, admission }
        })
    }

    /// Releases every drained lane.
    pub(super) fn last_request(
        &self,
        Tables { lanes, window, .. }: &Tables,
        now: Instant,
    ) -> LeaseRequest {
        self.request(Ask::Leave, lanes, |lane| self.is_drained(lane, window, now))
    }

    fn request(&self, ask: Ask, lanes: &Lanes, releases: impl Fn(Lane) -> bool) -> LeaseRequest {
        let (release, keep) = lanes.leases().partition(|lease| releases(lease.lane));
        let (relay, target) = (self.parts.id.clone(), Some(self.parts.routes.shown_all()));
        LeaseRequest { relay, target, ttl: self.parts.settings.lease, keep, release, ask }
    }

    /// An unknown outcome pins its lane for one lease: a crash would have freed it by then.
    fn is_drained(&self, lane: Lane, window: &Window, now: Instant) -> bool {
        !window.busy(lane, now.checked_sub(self.parts.settings.lease))
    }

    /// Records a failed fetch, settlement or pause refresh.
    pub(super) fn work_failed(&mut self, error: &Error, now: Instant) {
        // Locks and a slow database would stop the other relays too.
        if !matches!(error.kind(), ErrorKind::Timeout | ErrorKind::Locked | ErrorKind::Conflict) {
            self.failing.get_or_insert(now..now).end = now;
        }
    }

    pub(super) fn work_succeeded(&mut self) {
        self.failing = None;
        if std::mem::take(&mut self.is_lapsing) {
            self.next = Instant::now();
        }
    }

    /// Whether to let the leases expire, because only renewals work and another relay is alive.
    fn lets_lapse(&mut self, now: Instant) -> bool {
        let lease = self.parts.settings.lease;
        let is_failing = self.failing.as_ref().is_some_and(|&Range { start, end }| {
            end >= start + lease / 2 && now < end + lease.max(2 * STORE_BACKOFF.max)
        });
        let lapses = is_failing && self.relays > 1 && self.failures == 0;
        if lapses && !self.is_lapsing {
            tracing::warn!(
                event = "lanes_given_up",
                "cannot fetch or settle; leaving the lanes to the other relays until it can"
            );
        }
        self.is_lapsing = lapses;
        lapses
    }

    /// Renews early enough that a full publish timeout always fits in the remaining lease.
    fn renew_after(&self) -> Duration {
        let lease = self.parts.settings.lease;
        let spare = lease.saturating_sub(self.parts.policies.longest_timeout(lease));
        // Workers come and go with every deploy of their application.
        let speed = if self.relays > 1 && self.parts.subscribers.worker.is_some() { 4 } else { 1 };
        (spare / 2).clamp(lease / 20, lease / 3).min(RENEW_EVERY_MAX / speed)
    }

    /// Returns the number of lanes gained.
    pub(super) fn leased(
        &mut self,
        Leased { request, asked_at, result, admission }: Leased,
        Tables { lanes, window, .. }: &mut Tables,
        phase: Phase,
        now: Instant,
    ) -> Result<usize> {
        self.is_renewing = false;
        self.parts.progress.set_refusal(admission.refusal().as_ref());
        self.admission = admission;
        // Even a failed call may have released them.
        request.release.iter().for_each(|lease| lanes.remove(lease.lane));
        self.parts.progress.lanes_left(request.release.len() as u64);
        let grant = result.inspect_err(|_| {
            self.failures += 1;
            self.next = now + STORE_BACKOFF.wait_with_jitter(self.failures);
        })?;
        (self.failures, self.relays) = (0, grant.relays);
        let (gained, lost) = lanes.granted(&grant.lanes);
        self.term.renewed(asked_at + request.ttl, lost.is_empty());
        self.parts.progress.lanes_taken(gained.len() as u64);
        self.parts.progress.lanes_left(lost.len() as u64);
        if !lost.is_empty() {
            window.evict_queued(|lane| lost.contains(&lane));
        }
        if phase != Phase::Stopping {
            self.report_standby(&grant);
            self.rebalance(&grant, lanes, window);
        }
        Ok(gained.len())
    }

    /// Reports standby once. A fair share takes a few renewals to arrive; a request for all lanes
    /// is decided at once.
    fn report_standby(&mut self, grant: &LeaseGrant) {
        self.empty_grants =
            if grant.lanes.is_empty() { self.empty_grants.saturating_add(1) } else { 0 };
        let after = if self.parts.is_strict() { 1 } else { STANDBY_AFTER };
        // A worker needs no lanes to run handlers.
        if self.empty_grants == after
            && self.parts.subscribers.worker.is_none()
            && !self.admission.is_refused_for_good()
        {
            self.parts.emit(&Report::StandingBy { lanes: grant.lanes_total });
        }
    }

    /// Starts releasing the lanes beyond the fair share, emptiest first. In strict order, a relay
    /// that lacks any lane releases the rest.
    fn rebalance(&mut self, grant: &LeaseGrant, lanes: &mut Lanes, window: &mut Window) {
        let mut leaving: Vec<Lane> = lanes.served().map(|(lane, _)| lane).collect();
        self.has_all = leaving.len() == usize::from(grant.lanes_total);
        if !self.parts.is_strict() {
            leaving.sort_by_key(|lane| window.queued_in(*lane));
            leaving.truncate(leaving.len().saturating_sub(grant.share));
        } else if grant.lanes.len() == usize::from(grant.lanes_total) {
            return;
        } else {
            window.evict_queued(|_| true);
        }
        if !leaving.is_empty() {
            leaving.iter().for_each(|lane| lanes.vacate(*lane));
            window.evict_unsent(|lane| leaving.contains(&lane));
        }
    }
}
