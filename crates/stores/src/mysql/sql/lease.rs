//! Leases and heartbeats.

use sendoff_core::store::{LaneState, LeaseRequest, RelayId};

use super::{Literal, NOW, list};

/// Every lane's number, owner, epoch, expiry and low watermark.
const LANES: &str =
    "SELECT lane, owner, epoch, lease_until, low_watermark FROM sendoff_lane ORDER BY lane";

/// Locks and returns the lanes, which serializes leases. Cuts each heartbeat to its own duration, in
/// case the clock was set back. Then returns the time, and each relay's id and expiry.
pub(in crate::mysql) fn lock() -> String {
    format!(
        "{LANES} FOR UPDATE;
         UPDATE sendoff_relay SET lease_until = {NOW} + lease_us WHERE lease_until > {NOW} + lease_us;
         SELECT {NOW}; SELECT id, lease_until FROM sendoff_relay"
    )
}

/// The id, target and expiry of each live relay.
pub(in crate::mysql) fn heartbeats() -> String {
    format!(
        "SELECT id, target, lease_until FROM sendoff_relay WHERE lease_until > {NOW} ORDER BY id LIMIT 1000"
    )
}

/// Whether the lane `l` is leased. Its expiry may have been written ahead, so the lease also ends with the owner's
/// heartbeat. A relay that has left has no heartbeat.
pub(super) fn is_leased() -> String {
    format!(
        "(l.lease_until > {NOW} AND NOT EXISTS (
            SELECT 1 FROM sendoff_relay h WHERE h.id = l.owner AND h.lease_until <= {NOW}))"
    )
}

/// The lanes whose owners' leases have ended.
pub(in crate::mysql) fn expired() -> String {
    format!("SELECT l.lane FROM sendoff_lane l WHERE l.owner IS NOT NULL AND NOT {}", is_leased())
}

/// Like [`expired`], once no renewal is running. A renewal may write only its heartbeat, but it locks every lane.
pub(in crate::mysql) fn lock_expired() -> String {
    format!("{LANES} FOR UPDATE; {}", expired())
}

pub(in crate::mysql) fn revoke(lanes: &[i64]) -> String {
    format!(
        "UPDATE sendoff_lane SET owner = NULL, epoch = epoch + 1 WHERE lane IN ({})",
        list(lanes)
    )
}

/// The lanes that a relay owns, with their epochs.
pub(in crate::mysql) fn owned(relay: &RelayId, locked: Option<&[u16]>) -> String {
    let lock = locked.map(|lanes| format!("AND lane IN ({}) FOR UPDATE", list(lanes)));
    format!(
        "SELECT lane, epoch FROM sendoff_lane FORCE INDEX (PRIMARY) WHERE owner = {} {}",
        Literal(relay.as_str()),
        lock.unwrap_or_default()
    )
}

pub(in crate::mysql) fn lock_lanes(lanes: impl Iterator<Item = i64>) -> String {
    format!(
        "SELECT lane FROM sendoff_lane FORCE INDEX (PRIMARY) WHERE lane IN ({}) FOR UPDATE",
        list(lanes)
    )
}

pub(in crate::mysql) fn write_lane(lane: usize, state: &LaneState) -> String {
    format!(
        "UPDATE sendoff_lane SET owner = {}, epoch = {}, lease_until = {}, low_watermark = {}
          WHERE lane = {lane}",
        list(state.owner.iter().map(Literal)),
        state.epoch,
        state.until.as_microsecond(),
        state.floor
    )
}

/// Writes the heartbeat, or deletes it if `until` is absent. Deletes expired ones.
pub(in crate::mysql) fn heartbeat(request: &LeaseRequest, now: i64, until: Option<i64>) -> String {
    let (id, target) = (Literal(request.relay.as_str()), list(request.target.iter().map(Literal)));
    let expire = format!("DELETE FROM sendoff_relay WHERE lease_until <= {now}");
    let Some(until) = until else { return format!("{expire} OR id = {id}") };
    format!(
        "{expire} AND id <> {id};
         INSERT INTO sendoff_relay (id, lease_until, lease_us, started_at, version, target)
         VALUES ({id}, {until}, {until} - {now}, {now}, {}, {target})
         ON DUPLICATE KEY UPDATE lease_until = {until}, lease_us = {until} - {now}, target = {target}",
        Literal(env!("CARGO_PKG_VERSION"))
    )
}
