//! The lease of the single lane, which has one owner at a time and is fenced by an epoch.

use rusqlite::{Connection, OptionalExtension};
use sendoff_core::lane::Lane;
use sendoff_core::store::{Ask, LaneLease, LeaseGrant, LeaseRequest, RelayHeartbeat};
use sendoff_core::time::Timestamp;

use super::error::Failure;
use super::file::DatabaseFile;
use super::owner::{self, Process};
use super::settle::HeldKey;
use super::store::HeldCursor;
use super::worker::Session;
use super::{schema, sql};
use crate::sql::lease::WRITE_AHEAD;
use crate::sql::outbox::later;

/// Keys with held rows that one lease call checks for orphans. Later calls continue with the rest.
const KEYS_PER_LEASE: usize = 10_000;

/// The lane's row.
struct LaneRow {
    owner: Option<String>,
    epoch: i64,
    until: i64,
    floor: i64,
}

pub(super) fn lease(
    session: &Session<'_>,
    request: &LeaseRequest,
    cursor: &HeldCursor,
) -> Result<LeaseGrant, Failure> {
    let this = Process::this();
    session.write(|tx| {
        let now = Session::now(tx)?;
        let until = later(now, request.ttl);
        tx.prepare_cached(sql::RELAYS_SHORTEN)?.execute([now])?;
        tx.prepare_cached(sql::LANE_SHORTEN)?.execute([until, now])?;
        heartbeat(tx, request, &this, (now, until))?;
        let dead = remove_dead_relays(tx, request, &this)?;
        release_and_renew(tx, request, until)?;
        let me = request.relay.as_str();
        let mut lane = read_lane(tx, session.file)?;
        let is_free = match &lane.owner {
            None => true,
            Some(owner) => lane.until <= now || dead.contains(owner),
        };
        if matches!(request.ask, Ask::Share | Ask::All) && is_free {
            tx.prepare_cached(sql::LANE_TAKE)?.execute((me, until))?;
            lane = read_lane(tx, session.file)?;
        }
        let mut lanes = Vec::new();
        if lane.owner.as_deref() == Some(me) && lane.until > now {
            lanes.push(LaneLease { lane: Lane(0), epoch: lane.epoch, floor: lane.floor });
            let mut cursor = cursor.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
            *cursor = repair_orphans(tx, cursor.take(), now)?;
        }
        if request.ask == Ask::All && lanes.is_empty() {
            delete_relay(tx, me)?;
        }
        let relays: i64 =
            tx.prepare_cached(sql::RELAYS_COUNT)?.query_row([now], |row| row.get(0))?;
        Ok(LeaseGrant {
            lanes,
            share: 1,
            lanes_total: 1,
            relays: usize::try_from(relays).unwrap_or(0),
        })
    })
}

pub(super) fn heartbeats(tx: &Connection) -> Result<Vec<RelayHeartbeat>, Failure> {
    let mut statement = tx.prepare_cached(sql::HEARTBEATS)?;
    let heartbeats = statement.query_map([Session::now(tx)?], |row| {
        Ok(RelayHeartbeat {
            relay: row.get(0)?,
            target: row.get(1)?,
            until: Timestamp::from_microsecond(row.get(2)?).unwrap_or_default(),
        })
    })?;

    Ok(heartbeats.collect::<rusqlite::Result<_>>()?)
}

fn heartbeat(
    tx: &Connection,
    request: &LeaseRequest,
    this: &Process,
    (now, until): (i64, i64),
) -> Result<(), Failure> {
    let me = request.relay.as_str();
    if request.ask == Ask::Leave {
        delete_relay(tx, me)?;
    } else {
        tx.prepare_cached(sql::RELAY_WRITE)?.execute((
            me,
            until,
            now,
            &this.host,
            &this.boot_id,
            this.pid,
            this.started,
            env!("CARGO_PKG_VERSION"),
            &request.target,
        ))?;
    }
    tx.prepare_cached(sql::RELAYS_LAPSED_DELETE)?.execute([now])?;
    Ok(())
}

/// Without its heartbeat, nothing would end a lease that was written ahead.
fn delete_relay(tx: &Connection, id: &str) -> Result<(), Failure> {
    tx.prepare_cached(sql::LANE_END_WITH_HEARTBEAT)?.execute([id])?;
    tx.prepare_cached(sql::RELAY_DELETE)?.execute([id])?;
    Ok(())
}

/// Deletes the rows of relays on this machine whose process has ended. Returns their ids.
///
/// Expired relay rows are already deleted and cannot be checked, but their leases have expired too.
fn remove_dead_relays(
    tx: &Connection,
    request: &LeaseRequest,
    this: &Process,
) -> Result<Vec<String>, Failure> {
    let (Some(host), Some(boot_id)) = (&this.host, &this.boot_id) else {
        return Ok(Vec::new());
    };
    let mut others = tx.prepare_cached(sql::RELAYS_OF_THIS_MACHINE)?;
    let others = others.query_map((host, boot_id, request.relay.as_str()), |row| {
        Ok((row.get::<_, String>(0)?, row.get::<_, i64>(1)?, row.get(2)?))
    })?;
    let mut dead = Vec::new();
    for other in others {
        let (id, pid, started) = other?;
        if owner::is_gone(pid, started) {
            dead.push(id);
        }
    }
    for id in &dead {
        delete_relay(tx, id)?;
    }
    Ok(dead)
}

fn release_and_renew(tx: &Connection, request: &LeaseRequest, until: i64) -> Result<(), Failure> {
    let me = request.relay.as_str();
    // A relay that leaves has no heartbeat that could end its lease.
    let ahead = if request.ask == Ask::Leave { until } else { later(until, WRITE_AHEAD) };

    for lease in request.release.iter().filter(|lease| lease.lane == Lane(0)) {
        tx.prepare_cached(sql::LANE_RELEASE)?.execute((me, lease.epoch, lease.floor))?;
    }
    for lease in request.keep.iter().filter(|lease| lease.lane == Lane(0)) {
        tx.prepare_cached(sql::LANE_EXTEND)?.execute((
            me,
            lease.epoch,
            lease.floor,
            until,
            ahead,
        ))?;
    }
    if request.ask != Ask::Leave {
        // Also renew a lane acquired by a call whose response was lost. This call's grant lists
        // it, so it must last the full term.
        tx.prepare_cached(sql::LANE_RENEW)?.execute((me, until, ahead))?;
    }
    Ok(())
}

fn read_lane(tx: &Connection, file: &DatabaseFile) -> Result<LaneRow, Failure> {
    let lane = tx
        .prepare_cached(sql::LANE)?
        .query_row([], |row| {
            Ok(LaneRow {
                owner: row.get(0)?,
                epoch: row.get(1)?,
                until: row.get(2)?,
                floor: row.get(3)?,
            })
        })
        .optional()?;
    lane.ok_or_else(|| schema::damaged("leasing the lane", &file.address).into())
}

/// Repairs keys whose held rows have no blocker, by promoting the first row. Returns the key after
/// which the next call resumes, or `None` to restart.
fn repair_orphans(
    tx: &Connection,
    after: Option<Vec<u8>>,
    now: i64,
) -> Result<Option<Vec<u8>>, Failure> {
    let mut last = after;
    for _ in 0..KEYS_PER_LEASE {
        let key: Option<Vec<u8>> = match &last {
            None => tx.prepare_cached(sql::HELD_KEY_FIRST)?.query_row([], |row| row.get(0)),
            Some(last) => {
                tx.prepare_cached(sql::HELD_KEY_AFTER)?.query_row([last], |row| row.get(0))
            }
        }
        .optional()?;
        let Some(key) = key else {
            return Ok(None);
        };
        HeldKey::of(tx, &key)?.promote(tx, now)?;
        last = Some(key);
    }
    Ok(last)
}
