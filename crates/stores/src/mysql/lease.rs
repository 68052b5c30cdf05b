//! Leases, in a transaction that locks every lane.

use std::collections::HashMap;
use std::time::Duration;

use sendoff_core::store::{LaneState, LeaseGrant, LeaseRequest, RelayHeartbeat};
use sendoff_core::time::Timestamp;
use sendoff_core::{ErrorKind, Result};

use super::connection::{Connection, last};
use super::executor::Row;
use super::holds;
use super::sql::lease as sql;
use super::store::MySqlStore;
use crate::sql::lease::{FLOOR_LAG_MAX, WRITE_AHEAD};
use crate::sql::time::micros;
use crate::sweep::log_failure;

/// How long a frozen relay can keep lanes locked, and so delay the other relays' renewals.
pub(super) const LOCKED_IDLE_MAX: Duration = Duration::from_secs(3);

pub(super) async fn lease(store: &MySqlStore, request: &LeaseRequest) -> Result<LeaseGrant> {
    let mut connection = store.leases.get("leasing lanes").await?;
    let [rows, _, now, relays] =
        last(connection.begin_with(LOCKED_IDLE_MAX, None, &sql::lock()).await?);
    if rows.integers() != (0..64).collect::<Vec<i64>>() {
        let error = connection.error(ErrorKind::SchemaMissing);
        return Err(error.detail("sendoff_lane does not have the lanes 0 to 63"));
    }
    let time = |row: &Row, column| row.maybe_time(column).unwrap_or_default();
    let now = time(&now.row(), 0);
    let heartbeats: HashMap<String, Timestamp> =
        relays.rows.iter().map(|row| (row.text(0), time(row, 1))).collect();
    let me = request.relay.as_str();
    let others = heartbeats.iter().filter(|(id, until)| *id != me && **until > now).count();
    let stored: Vec<LaneState> = rows.rows.iter().map(state).collect();

    // A lane's lease ends with its owner's heartbeat. If the owner has left, it lasts at most ours.
    let ours = now.checked_add(request.ttl).unwrap_or(Timestamp::MAX);
    let mut lanes = stored.clone();
    for lane in &mut lanes {
        if let Some(owner) = &lane.owner {
            lane.until = lane.until.min(heartbeats.get(owner).copied().unwrap_or(ours));
        }
    }
    let grant = request.apply(&mut lanes, others, now);

    let has_heartbeat = |owner: &str| {
        if owner == me {
            grant.relays > others
        } else {
            heartbeats.get(owner).is_some_and(|until| *until > now)
        }
    };
    for (lane, stored) in lanes.iter_mut().zip(&stored) {
        if lane.owner.as_deref().is_some_and(has_heartbeat) && lane.epoch == stored.epoch {
            write_ahead(lane, stored);
        }
    }

    let changed = lanes.iter().enumerate().filter(|(lane, state)| **state != stored[*lane]);
    let mut statements: Vec<_> =
        changed.map(|(lane, state)| sql::write_lane(lane, state)).collect();
    let now = now.as_microsecond();
    let until = (grant.relays > others).then(|| now.saturating_add(micros(request.ttl)));
    statements.extend([sql::heartbeat(request, now, until), "COMMIT".to_owned()]);
    connection.end(&statements.join("; ")).await?;
    drop(connection);

    // A locked row must not cost the relay its lanes.
    if let Err(error) = holds::repair(store, &grant.lanes).await {
        log_failure("held_messages", &error);
    }
    Ok(grant)
}

pub(super) async fn heartbeats(store: &MySqlStore) -> Result<Vec<RelayHeartbeat>> {
    let mut connection = store.leases.get("listing relays").await?;
    let rows = connection.rows(sql::heartbeats()).await?;

    Ok(Vec::from_iter(rows.iter().map(|row| RelayHeartbeat {
        relay: row.text(0),
        target: row.maybe_text(1),
        until: row.maybe_time(2).unwrap_or_default(),
    })))
}

/// Leaves a lane that has kept its live owner as it is stored, or else extends it well beyond the heartbeat.
fn write_ahead(lane: &mut LaneState, stored: &LaneState) {
    let ahead = lane.until.checked_add(WRITE_AHEAD).unwrap_or(Timestamp::MAX);
    let floor_lag = lane.floor.saturating_sub(stored.floor);

    if (lane.until..=ahead).contains(&stored.until) && (0..=FLOOR_LAG_MAX).contains(&floor_lag) {
        lane.clone_from(stored);
    } else {
        lane.until = ahead;
    }
}

/// Takes expired lanes from their owners, whose results are then fenced.
pub(super) async fn fence_expired(connection: &mut Connection) -> Result<()> {
    // Locking the lanes would wait for the claims of row-lock relays, so look first.
    if connection.rows(sql::expired()).await?.is_empty() {
        return Ok(());
    }

    let [expired] = last(connection.begin_with(LOCKED_IDLE_MAX, None, &sql::lock_expired()).await?);
    if !expired.rows.is_empty() {
        connection.batch(sql::revoke(&expired.integers())).await?;
    }
    connection.commit().await
}

fn state(row: &Row) -> LaneState {
    let mut lane = LaneState::default();
    (lane.owner, lane.epoch) = (row.maybe_text(1), row.integer(2));
    (lane.until, lane.floor) = (row.maybe_time(3).unwrap_or_default(), row.integer(4));
    lane
}
