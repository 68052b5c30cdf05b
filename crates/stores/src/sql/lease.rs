//! How seldom the SQL stores write their lanes.
//!
//! Rewriting the lanes at each renewal would be much of an idle database's log, and an old snapshot would keep
//! every version. So a lane's expiry is written ahead, and its lease also ends with its owner's heartbeat.

use std::time::Duration;

/// A release that does not look at heartbeats waits this long for the lanes of a relay that was killed.
pub(crate) const WRITE_AHEAD: Duration = Duration::from_secs(5 * 60);

/// How far a lane's stored low watermark may fall behind. It is only a hint for the next owner.
#[cfg(any(feature = "mysql", feature = "postgres"))]
pub(crate) const FLOOR_LAG_MAX: i64 = 10_000;
