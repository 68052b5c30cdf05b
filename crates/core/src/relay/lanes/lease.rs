//! Stage 1, lease: acquires, renews, rebalances and releases lanes.

use std::time::Duration;

use tokio::time::Instant;

use super::{Engine, Event, STORE_BACKOFF};
use crate::error::{Error, ErrorKind, Result};
use crate::lane::Lane;
use crate::relay::policy::Hold;
use crate::relay::report::Report;
use crate::relay::sweep::{SWEEP_EVERY, SWEEP_ROWS};
use crate::store::{Ask, LaneLease, LeaseGrant, LeaseRequest};

/// Timeout for releasing the lanes at shutdown.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Released lanes are acquired at a renewal, so renew this often even with a long lease.
const RENEW_EVERY_MAX: Duration = Duration::from_secs(2);

/// After this many empty grants the relay reports standby: the others have had time to release its
/// share.
const STANDBY_AFTER: u32 = 5;

pub(crate) struct Leases {
    pub(crate) running: bool,
    pub(crate) failures: u32,
    next: Instant,
    /// Lease expiry on the boot clock, measured from before the renewal was sent.
    pub(crate) valid_until: Duration,
    /// Lanes that the running call releases.
    releasing: Vec<Lane>,
    sweeping: bool,
    next_sweep: Instant,
    /// This relay owns every lane and is releasing none.
    pub(crate) whole: bool,
    /// Consecutive grants without a lane.
    empty_grants: u32,
    /// Live relays at the last grant, including this one.
    relays: usize,
    /// The first and the latest of the current failures to fetch or settle.
    failing: Option<(Instant, Instant)>,
    /// Renewals have stopped, so that another relay gets the lanes.
    pub(crate) lapsing: bool,
}

impl Leases {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            running: false,
            failures: 0,
            next: now,
            valid_until: Duration::ZERO,
            releasing: Vec::new(),
            sweeping: false,
            next_sweep: now + SWEEP_EVERY / 6,
            whole: false,
            empty_grants: 0,
            relays: 1,
            failing: None,
            lapsing: false,
        }
    }

    pub(crate) fn can_serve(&mut self) {
        self.failing = None;
        if std::mem::take(&mut self.lapsing) {
            self.next = Instant::now();
        }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        (!self.running).then_some(self.next)
    }
}

impl Engine {
    pub(crate) fn begin_lease(&mut self, now: Instant) {
        self.begin_sweep(now);
        if self.leases.running || self.settles.releasing {
            return;
        }
        let drained: Vec<LaneLease> = self.drained_lanes(now);
        if drained.is_empty() && now < self.leases.next {
            return;
        }
        if self.lets_lapse(now) {
            self.leases.next = now + self.renew_after();
            return;
        }
        self.leases.releasing = drained.iter().map(|lease| lease.lane).collect();
        // The remaining rows have unknown outcomes; the next owner publishes them again.
        if !drained.is_empty() {
            self.evict_queued(false, |lane| drained.iter().any(|lease| lease.lane == lane));
        }
        let keep = self
            .lanes
            .leases()
            .into_iter()
            .filter(|lease| !self.leases.releasing.contains(&lease.lane))
            .collect();
        let request = LeaseRequest {
            relay: self.parts.id.clone(),
            target: Some(self.parts.routes.shown_all()),
            ttl: self.parts.settings.lease,
            keep,
            release: drained,
            ask: match self.parts.settings.hold {
                _ if self.stop_by.is_some() => Ask::Nothing,
                Hold::All => Ask::All,
                Hold::Key | Hold::None => Ask::Share,
            },
        };
        self.leases.running = true;
        self.leases.next = now + self.renew_after();
        let store = self.parts.store.clone();
        let asked_at = self.parts.clock.since_boot();
        self.tasks.spawn(async move { Event::Leased(asked_at, store.lease(&request).await) });
    }

    /// Records a failed fetch, settlement or pause refresh.
    pub(crate) fn work_failed(&mut self, error: Error, now: Instant) {
        // Locks and a slow database would stop the other relays too.
        if !matches!(error.kind(), ErrorKind::Timeout | ErrorKind::Locked | ErrorKind::Conflict) {
            self.leases.failing = Some((self.leases.failing.map_or(now, |(first, _)| first), now));
        }
        self.store_failed(error);
    }

    /// Whether to let the leases expire, because only renewals work and another relay is alive.
    fn lets_lapse(&mut self, now: Instant) -> bool {
        let lease = self.parts.settings.lease;
        let is_failing = self.leases.failing.is_some_and(|(first, latest)| {
            latest >= first + lease / 2 && now < latest + lease.max(2 * STORE_BACKOFF.max)
        });
        let lapses = is_failing && self.leases.relays > 1 && self.leases.failures == 0;
        if lapses && !self.leases.lapsing {
            tracing::warn!(
                event = "lanes_given_up",
                "cannot fetch or settle; leaving the lanes to the other relays until it can"
            );
        }
        self.leases.lapsing = lapses;
        lapses
    }

    /// Renews early enough that a full publish timeout always fits in the remaining lease.
    fn renew_after(&self) -> Duration {
        let lease = self.parts.settings.lease;
        let spare = lease.saturating_sub(self.parts.policies.longest_timeout(lease));
        (spare / 2).clamp(lease / 20, lease / 3).min(RENEW_EVERY_MAX)
    }

    /// Unknown outcomes older than this no longer pin a lane: a crash would have freed it by now.
    fn unknown_before(&self, now: Instant) -> Option<Instant> {
        now.checked_sub(self.parts.settings.lease)
    }

    /// Vacating lanes with nothing in flight, unsettled or unknown.
    fn drained_lanes(&self, now: Instant) -> Vec<LaneLease> {
        let before = self.unknown_before(now);
        self.lanes
            .iter()
            .filter(|(lane, owned)| owned.vacating && !self.window.busy(*lane, before))
            .map(|(lane, owned)| LaneLease { lane, epoch: owned.epoch, floor: owned.floor })
            .collect()
    }

    pub(crate) fn on_leased(
        &mut self,
        asked_at: Duration,
        result: Result<LeaseGrant>,
        now: Instant,
    ) {
        self.leases.running = false;
        for lane in std::mem::take(&mut self.leases.releasing) {
            // Even a failed call may have released the lane.
            self.lanes.remove(lane);
            self.parts.progress.lanes_left(1);
        }
        let grant = match result {
            Ok(grant) => grant,
            Err(error) => {
                self.leases.failures += 1;
                self.leases.next = now + STORE_BACKOFF.wait_with_jitter(self.leases.failures);
                self.store_failed(error);
                return;
            }
        };
        self.leases.failures = 0;
        self.leases.relays = grant.relays;
        self.leases.valid_until = asked_at + self.parts.settings.lease;
        self.store_succeeded();
        let (gained, lost) = self.lanes.granted(&grant.lanes);
        self.publishing.term.renewed(self.leases.valid_until, lost.is_empty(), &self.parts.clock);
        self.parts.progress.lanes_taken(gained.len() as u64);
        self.parts.progress.lanes_left(lost.len() as u64);
        if !lost.is_empty() {
            self.evict_queued(false, |lane| lost.contains(&lane));
        }
        if !gained.is_empty() {
            self.fetches.want();
        }
        if self.stop_by.is_none() {
            self.report_standby(&grant);
            if self.is_strict() {
                self.keep_all_or_none(&grant);
            } else {
                self.vacate_beyond(grant.share);
            }
        }
    }

    /// Reports standby once. A fair share takes a few renewals to arrive; a request for all lanes
    /// is decided at once.
    fn report_standby(&mut self, grant: &LeaseGrant) {
        if !grant.lanes.is_empty() {
            self.leases.empty_grants = 0;
            return;
        }
        self.leases.empty_grants = self.leases.empty_grants.saturating_add(1);
        if self.leases.empty_grants == if self.is_strict() { 1 } else { STANDBY_AFTER } {
            self.report(&Report::StandingBy { lanes: grant.lanes_total });
        }
    }

    /// Strict order needs every lane. A relay that lost some releases the rest and stands by.
    fn keep_all_or_none(&mut self, grant: &LeaseGrant) {
        let to_stay = self.lanes.iter().all(|(_, owned)| !owned.vacating);
        let all = grant.lanes.len() == usize::from(grant.lanes_total);
        self.leases.whole = all && to_stay;
        if all {
            return;
        }
        for lease in &grant.lanes {
            self.lanes.vacate(lease.lane);
        }
        self.evict_queued(false, |_| true);
    }

    /// Starts releasing lanes beyond the fair share, emptiest first.
    fn vacate_beyond(&mut self, share: usize) {
        let mut staying: Vec<(usize, Lane)> = self
            .lanes
            .iter()
            .filter(|(_, owned)| !owned.vacating)
            .map(|(lane, _)| (self.window.queued_in(lane), lane))
            .collect();
        staying.sort_unstable();
        let excess = staying.len().saturating_sub(share);
        let leaving: Vec<Lane> = staying.into_iter().take(excess).map(|(_, lane)| lane).collect();
        for lane in &leaving {
            self.lanes.vacate(*lane);
        }
        if !leaving.is_empty() {
            self.evict_queued(true, |lane| leaving.contains(&lane));
        }
    }

    /// Checks the lease against the local clock. If it expired, drops the queued rows, which
    /// another relay may own by now.
    pub(crate) fn check_expired(&mut self) -> bool {
        if self.parts.clock.since_boot() < self.leases.valid_until {
            return false;
        }
        self.evict_queued(false, |_| true);
        true
    }

    fn begin_sweep(&mut self, now: Instant) {
        let has_first = self.lanes.get(Lane(0)).is_some_and(|owned| !owned.vacating);
        if self.leases.sweeping || now < self.leases.next_sweep || self.stop_by.is_some() {
            return;
        }
        self.leases.next_sweep = now + SWEEP_EVERY;
        // The owner of the first lane sweeps for all relays.
        if has_first {
            self.leases.sweeping = true;
            let store = self.parts.store.clone();
            self.tasks.spawn(async move { Event::Swept(store.sweep(SWEEP_ROWS).await) });
        }
    }

    pub(crate) fn on_swept(&mut self, result: &Result<u64>, now: Instant) {
        self.leases.sweeping = false;
        match result {
            // A full sweep may have left more.
            Ok(swept) if *swept >= u64::from(SWEEP_ROWS) => self.leases.next_sweep = now,
            Ok(_) => {}
            // A failed sweep does not affect readiness.
            Err(error) => tracing::warn!(%error, "failed to sweep the outbox; will retry"),
        }
    }

    async fn await_lease(&mut self) {
        while self.leases.running
            && let Some(ended) = self.tasks.join_next().await
        {
            if let Ok(Event::Leased(asked_at, result)) = ended {
                self.on_leased(asked_at, result, Instant::now());
            }
        }
    }

    /// Completes a graceful stop by releasing every lane without an unknown outcome.
    pub(crate) async fn leave(&mut self) {
        let deadline = Instant::now() + LEAVE_TIMEOUT;
        // A running call may be acquiring lanes, which would otherwise stay leased after the stop.
        tokio::time::timeout(LEAVE_TIMEOUT / 2, self.await_lease()).await.ok();
        let before = self.unknown_before(Instant::now());
        let leases = self.lanes.leases().into_iter();
        let (release, keep): (Vec<LaneLease>, Vec<LaneLease>) =
            leases.partition(|lease| !self.window.busy(lease.lane, before));
        let request = LeaseRequest {
            relay: self.parts.id.clone(),
            target: Some(self.parts.routes.shown_all()),
            ttl: self.parts.settings.lease,
            keep,
            release,
            ask: Ask::Leave,
        };
        self.tasks.shutdown().await;
        let left = tokio::time::timeout_at(deadline, self.parts.store.lease(&request)).await;
        if !matches!(left, Ok(Ok(_))) {
            tracing::warn!("failed to release the lanes; their leases will expire");
        }
    }
}
