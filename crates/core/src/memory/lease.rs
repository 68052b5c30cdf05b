//! Leases in memory: the algorithm that [`crate::store::OutboxStore::lease`] describes.

use super::shared::later;
use super::state::{RelayRow, State};
use crate::lane::Lane;
use crate::store::{Ask, LaneLease, LeaseGrant, LeaseRequest, RelayHeartbeat};
use crate::time::Timestamp;

impl State {
    pub(super) fn lease(&mut self, request: &LeaseRequest, now: Timestamp) -> LeaseGrant {
        let me = request.relay.as_str();
        self.relays.retain(|id, relay| relay.until > now && id != me);
        // A lane relay reads without locks, so it acquires nothing while rows are claimed.
        let is_claimed = self.claims.values().any(|until| *until > now);
        let ask = if is_claimed && request.ask != Ask::Leave { Ask::Nothing } else { request.ask };
        let request = LeaseRequest { ask, ..request.clone() };
        let grant = request.apply(&mut self.lanes, self.relays.len(), now);
        if grant.relays > self.relays.len() {
            let row = RelayRow { until: later(now, request.ttl), target: request.target };
            self.relays.insert(me.to_owned(), row);
        }
        self.promote_orphans(&grant.lanes, now);
        grant
    }

    pub(super) fn relay_heartbeats(&self, now: Timestamp) -> Vec<RelayHeartbeat> {
        let live = self.relays.iter().filter(|(_, row)| row.until > now);
        Vec::from_iter(live.map(|(relay, row)| RelayHeartbeat {
            relay: relay.clone(),
            target: row.target.clone(),
            until: row.until,
        }))
    }

    /// Whether a relay owns a lane at this epoch. An expired lease counts until it is taken over.
    pub(super) fn holds(&self, me: &str, lane: Lane, epoch: i64) -> bool {
        self.lanes
            .get(usize::from(lane.0))
            .is_some_and(|row| row.epoch == epoch && row.owner.as_deref() == Some(me))
    }

    /// Resumes held rows in these lanes whose blocker is gone, whatever removed it.
    fn promote_orphans(&mut self, lanes: &[LaneLease], now: Timestamp) {
        let is_mine = |seq: &i64| {
            let row = self.rows.get(seq);
            row.is_some_and(|row| lanes.iter().any(|lease| lease.lane == row.lane))
        };
        let of_mine = self.held.iter().filter(|(_, seqs)| seqs.first().is_some_and(is_mine));
        let keys: Vec<String> = of_mine.map(|(key, _)| key.clone()).collect();
        for key in keys {
            self.promote(&key, now);
        }
    }
}
