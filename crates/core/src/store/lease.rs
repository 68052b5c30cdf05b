//! Leases: which relay owns which lane, until when, under which epoch.

use std::fmt;
use std::time::Duration;

use crate::lane::Lane;
use crate::time::Timestamp;

/// Identifies one run of a relay. A restarted process gets a new id.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct RelayId(String);

impl RelayId {
    pub(crate) const WORKER_SUFFIX: &str = "/worker";

    /// Creates an id from the process id and a UUIDv7.
    #[must_use]
    pub fn new() -> Self {
        Self(format!("{}-{}", std::process::id(), uuid::Uuid::now_v7().simple()))
    }

    /// The id of a worker and its relay. It has the host's name, so that a claim shows where it runs.
    pub(crate) fn of_worker() -> Self {
        let host = whoami::hostname().unwrap_or_default();
        let host = host.chars().filter(|c| c.is_ascii_alphanumeric() || "-_.".contains(*c));
        Self(format!(
            "{}@{}{}",
            Self::new(),
            String::from_iter(host.take(100)),
            Self::WORKER_SUFFIX
        ))
    }

    /// The host in a worker's id. Any other id is returned whole.
    #[must_use]
    pub fn host_of(id: &str) -> &str {
        let parts = id.strip_suffix(Self::WORKER_SUFFIX).and_then(|id| id.split_once('@'));
        parts.map(|(_, host)| host).filter(|host| !host.is_empty()).unwrap_or(id)
    }

    /// The id as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Default for RelayId {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Display for RelayId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A lease on one lane.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LaneLease {
    /// The lane.
    pub lane: Lane,
    /// The fencing token, incremented on every change of owner.
    pub epoch: i64,
    /// The low watermark: a hint that no ready row remains at or below this seq.
    pub floor: i64,
}

/// A request to [`super::OutboxStore::lease`].
#[derive(Debug, Clone)]
pub struct LeaseRequest {
    /// The requesting relay.
    pub relay: RelayId,
    /// Its target address without credentials, stored with its heartbeat and with retained
    /// messages.
    pub target: Option<String>,
    /// The lease duration, by the database's clock.
    pub ttl: Duration,
    /// Lanes to renew, with their floors.
    pub keep: Vec<LaneLease>,
    /// Lanes to release, with their floors. They must have nothing in flight.
    pub release: Vec<LaneLease>,
    /// Which lanes to acquire.
    pub ask: Ask,
}

/// Which lanes to acquire.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ask {
    /// Up to a fair share.
    Share,
    /// All lanes, but only if no other relay owns one. Until then this relay has no heartbeat row
    /// and does not reduce the others' share.
    All,
    /// None: the relay is stopping but still settles what it has.
    Nothing,
    /// None, and delete the relay's heartbeat row. Lanes in `keep` stay leased until they expire.
    Leave,
}

/// The result of a lease request.
#[derive(Debug, Clone)]
pub struct LeaseGrant {
    /// Every lane it holds now.
    pub lanes: Vec<LaneLease>,
    /// The fair number of lanes. The relay drains and releases any surplus.
    pub share: usize,
    /// How many lanes the store has.
    pub lanes_total: u16,
    /// The number of live relays, including this one.
    pub relays: usize,
}

/// A live relay's heartbeat, from [`super::OutboxStore::heartbeats`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RelayHeartbeat {
    /// The relay's id.
    pub relay: String,
    /// Its [`LeaseRequest::target`].
    pub target: Option<String>,
    /// When the heartbeat expires.
    pub until: Timestamp,
}

/// A lane's stored state, for [`LeaseRequest::apply`]. Start from the default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LaneState {
    /// The id of the relay that leases it.
    pub owner: Option<String>,
    /// The fencing token.
    pub epoch: i64,
    /// When the lease expires.
    pub until: Timestamp,
    /// The low watermark.
    pub floor: i64,
}

impl LeaseRequest {
    /// Releases, renews and acquires lanes, for a store that can lock all of them at once.
    ///
    /// `lanes` is indexed by lane, and `others` counts the other live relays. This relay keeps its
    /// heartbeat only if the grant's `relays` exceeds `others`.
    pub fn apply(&self, lanes: &mut [LaneState], others: usize, now: Timestamp) -> LeaseGrant {
        let me = self.relay.as_str();
        let is_mine = |lane: &LaneState| lane.owner.as_deref() == Some(me);
        let is_leased = |lane: &LaneState| lane.owner.is_some() && lane.until > now;
        let until = now.checked_add(self.ttl).unwrap_or(Timestamp::MAX);
        let until = Timestamp::from_microsecond(until.as_microsecond()).unwrap_or(until);
        for (number, lane) in (0..).zip(lanes.iter_mut()).filter(|(_, lane)| is_mine(lane)) {
            let find = |leases: &[LaneLease]| {
                leases.iter().find(|one| (one.lane.0, one.epoch) == (number, lane.epoch)).copied()
            };
            match (find(&self.release), find(&self.keep)) {
                (Some(released), _) => (lane.owner, lane.floor) = (None, released.floor),
                (None, Some(kept)) => (lane.until, lane.floor) = (until, kept.floor),
                // Acquired by a call whose response was lost. This grant lists it.
                (None, None) if self.ask != Ask::Leave => lane.until = until,
                (None, None) => {}
            }
        }
        let is_barred =
            self.ask == Ask::All && lanes.iter().any(|lane| is_leased(lane) && !is_mine(lane));
        let relays = others + usize::from(self.ask != Ask::Leave && !is_barred);
        let share = lanes.len().div_ceil(relays.max(1));
        let wanted = match self.ask {
            Ask::Share => share,
            Ask::All if !is_barred => lanes.len(),
            Ask::All | Ask::Nothing | Ask::Leave => 0,
        };
        let owned = lanes.iter().filter(|lane| is_mine(lane) && is_leased(lane)).count();
        let free = lanes.iter_mut().filter(|lane| !is_leased(lane));
        for lane in free.take(wanted.saturating_sub(owned)) {
            (lane.owner, lane.epoch, lane.until) = (Some(me.to_owned()), lane.epoch + 1, until);
        }
        let granted = (0..).zip(lanes.iter()).filter(|(_, lane)| is_mine(lane) && is_leased(lane));
        let lease = |(number, lane): (u16, &LaneState)| LaneLease {
            lane: Lane(number),
            epoch: lane.epoch,
            floor: lane.floor,
        };
        LeaseGrant {
            lanes: granted.map(lease).collect(),
            share,
            lanes_total: u16::try_from(lanes.len()).unwrap_or(u16::MAX),
            relays,
        }
    }
}
