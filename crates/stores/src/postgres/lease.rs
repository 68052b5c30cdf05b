//! Leases lanes in one transaction, and releases held rows that have lost their blocker.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::{join, join4};
use sendoff_core::lane::Lane;
use sendoff_core::store::{Ask, LaneLease, LeaseGrant, LeaseRequest, RelayHeartbeat, RelayId};
use sendoff_core::{Error, ErrorKind, Result};
use tokio_postgres::Row;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::ToSql;

use super::fetch::lane_number;
use super::pool::{Checkout, Pool};
use super::sql;
use super::wire::time;
use crate::sql::lease::{FLOOR_LAG_MAX, WRITE_AHEAD};
use crate::sql::time::micros;

pub(super) const OPERATION: &str = "leasing lanes";

/// The most keys with held rows that one lease call checks.
const KEYS_MAX: i64 = 2_000;
/// How long that check waits for a lock. It occupies the connection that stall checks need.
const LOCK_WAIT: Duration = Duration::from_millis(200);

/// Lane leases as column arrays.
#[derive(Default)]
struct Lanes {
    lanes: Vec<i16>,
    epochs: Vec<i64>,
    floors: Vec<i64>,
}

impl Lanes {
    fn of(leases: &[LaneLease]) -> Self {
        let mut lanes = Self::default();
        for lease in leases {
            lanes.lanes.push(lane_number(lease.lane));
            lanes.epochs.push(lease.epoch);
            lanes.floors.push(lease.floor);
        }
        lanes
    }
}

pub(super) async fn lease(pool: &Pool, request: &LeaseRequest) -> Result<LeaseGrant> {
    let mut checkout = pool.checkout(OPERATION).await?;

    let grant = match renew_heartbeat(&mut checkout, request).await? {
        Some(grant) => grant,
        None => change_lanes(&mut checkout, request).await?,
    };
    checkout.keep();
    Ok(grant)
}

pub(super) async fn heartbeats(pool: &Pool) -> Result<Vec<RelayHeartbeat>> {
    let rows = pool.read("listing relays", sql::HEARTBEATS, &[]).await?;

    Ok(Vec::from_iter(rows.iter().map(|row| RelayHeartbeat {
        relay: row.get(0),
        target: row.get(1),
        until: time(row, 2).unwrap_or_default(),
    })))
}

/// The usual renewal: one statement, which writes one row. Returns `None` if any lane needs attention.
async fn renew_heartbeat(
    checkout: &mut Checkout<'_>,
    request: &LeaseRequest,
) -> Result<Option<LeaseGrant>> {
    if request.keep.is_empty() || !request.release.is_empty() || request.ask == Ask::Leave {
        return Ok(None);
    }

    let keep = Lanes::of(&request.keep);
    let params: [&(dyn ToSql + Sync); 9] = [
        &request.relay.as_str(),
        &micros(request.ttl),
        &keep.lanes,
        &keep.epochs,
        &keep.floors,
        &checkout.schema().lock(sql::LEASE_LOCK),
        &request.target,
        &(request.ask == Ask::All),
        &FLOOR_LAG_MAX,
    ];
    let rows = checkout.query(sql::RENEW_HEARTBEAT, &params).await?;

    Ok(rows.first().map(|row| to_grant(request.keep.clone(), row.get(0), row.get(1))))
}

async fn change_lanes(checkout: &mut Checkout<'_>, request: &LeaseRequest) -> Result<LeaseGrant> {
    let relay = request.relay.as_str();
    let ttl = micros(request.ttl);
    let keep = Lanes::of(&request.keep);
    let back = Lanes::of(&request.release);
    let machine = Machine::this();
    let shorten = checkout.statement(sql::SHORTEN_LEASES).await?;
    let statement = checkout.statement(sql::LEASE).await?;
    let (all, leave) = (request.ask == Ask::All, request.ask == Ask::Leave);
    let share = all || request.ask == Ask::Share;
    let params: [&(dyn ToSql + Sync); 18] = [
        &relay,
        &ttl,
        &keep.lanes,
        &keep.epochs,
        &keep.floors,
        &back.lanes,
        &back.epochs,
        &back.floors,
        &share,
        &leave,
        &machine.host,
        &machine.boot_id,
        &machine.pid,
        &env!("CARGO_PKG_VERSION"),
        &request.target,
        &all,
        &micros(WRITE_AHEAD),
        &FLOOR_LAG_MAX,
    ];
    let client = checkout.client();
    let (begin, lock) = (checkout.begin(), sql::lease_lock(checkout.schema()));
    // Pipelined in polling order: one round trip.
    let (begun, locked, shortened, (leased, committed)) = join4(
        client.batch_execute(&begin),
        client.batch_execute(&lock),
        shorten.query(client, &[&ttl]),
        join(statement.query(client, &params), client.batch_execute(sql::COMMIT)),
    )
    .await;
    let failed = |error| checkout.failed(error);
    begun.map_err(failed)?;
    locked.map_err(failed)?;
    shortened.map_err(failed)?;
    let rows = leased.map_err(failed)?;
    committed.map_err(failed)?;
    parse_grant(&rows)
}

fn parse_grant(rows: &[Row]) -> Result<LeaseGrant> {
    let mut counts = None;
    let mut lanes = Vec::with_capacity(rows.len());
    for row in rows {
        let lane: Option<i16> = row.get(0);
        let (one, other): (i64, i64) = (row.get(1), row.get(2));
        match lane {
            Some(lane) => lanes.push(LaneLease {
                lane: Lane(u16::try_from(lane).unwrap_or(0)),
                epoch: one,
                floor: other,
            }),
            None => counts = Some((one, other)),
        }
    }
    let Some((total, relays)) = counts else {
        return Err(Error::new(ErrorKind::Unexpected, OPERATION).detail("the result has no counts"));
    };
    Ok(to_grant(lanes, total, relays))
}

fn to_grant(mut lanes: Vec<LaneLease>, total: i64, relays: i64) -> LeaseGrant {
    lanes.sort_unstable_by_key(|lease| lease.lane);
    let relays = usize::try_from(relays).unwrap_or(1);
    let lanes_total = u16::try_from(total).unwrap_or(u16::MAX);

    LeaseGrant {
        lanes,
        share: usize::from(lanes_total).div_ceil(relays.max(1)),
        lanes_total,
        relays,
    }
}

/// The last key checked. The next call continues after it.
#[derive(Debug)]
pub(super) struct KeyCursor {
    lane: i16,
    key: String,
}

impl Default for KeyCursor {
    fn default() -> Self {
        Self { lane: -1, key: String::new() }
    }
}

/// Promotes a held row for each key in the relay's lanes that has no blocker. This is needed if the
/// blocker was published by a relay that had lost the lane.
pub(super) async fn release_orphaned_holds(
    pool: &Pool,
    relay: &RelayId,
    cursor: &Mutex<KeyCursor>,
) -> Result<()> {
    let from = std::mem::take(&mut *cursor.lock().unwrap_or_else(PoisonError::into_inner));
    let checkout = pool.checkout(OPERATION).await?;
    let params: [&(dyn ToSql + Sync); 4] = [&relay.as_str(), &from.lane, &from.key, &KEYS_MAX];
    let query = checkout.query_unprepared(sql::RELEASE_ORPHANED_HOLDS, &params);
    let rows = match checkout.query_within(LOCK_WAIT, query).await {
        Err(error) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) => Vec::new(),
        rows => rows.map_err(|error| checkout.failed(error))?,
    };
    checkout.keep();
    let Some(row) = rows.first() else {
        return Ok(());
    };
    let seen: i64 = row.get(0);
    let last: (Option<i16>, Option<String>) = (row.get(1), row.get(2));
    if let (Some(lane), Some(key)) = last
        && seen >= KEYS_MAX
    {
        *cursor.lock().unwrap_or_else(PoisonError::into_inner) = KeyCursor { lane, key };
    }
    Ok(())
}

/// Where the relay runs, recorded in its row for operators.
struct Machine {
    host: Option<String>,
    boot_id: Option<String>,
    pid: Option<i32>,
}

impl Machine {
    fn this() -> Self {
        let read = |path: &str| {
            let text = std::fs::read_to_string(path).ok()?;
            Some(text.trim().to_owned())
        };
        Self {
            host: read("/proc/sys/kernel/hostname"),
            boot_id: read("/proc/sys/kernel/random/boot_id"),
            pid: i32::try_from(std::process::id()).ok(),
        }
    }
}
