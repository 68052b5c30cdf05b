//! Writes publish results.

use std::collections::{BTreeMap, HashMap};

use rusqlite::{Connection, OptionalExtension};
use sendoff_core::lane::Lane;
use sendoff_core::store::{Outcome, PublishResult, Settled};

use super::error::Failure;
use super::worker::Session;
use super::{retention, sql};
use crate::sql::outbox::later;

/// Ready rows searched for followers of failed rows. The limit keeps the write lock to
/// milliseconds even if a million rows follow the failure.
const FOLLOWERS_SEARCHED: u32 = 32_768;

/// The most held rows that one settlement releases under the write lock (measured: 0.2 s). If a
/// key's rows exceed the remaining budget, its lowest row is promoted instead.
const RELEASED_MAX: u64 = 50_000;

/// Writes publish results. The write lock prevents a takeover of the lane meanwhile.
pub(super) fn settle(
    tx: &Connection,
    relay: &str,
    results: &[PublishResult],
) -> Result<Settled, Failure> {
    let now = Session::now(tx)?;
    let epoch: Option<i64> =
        tx.prepare_cached(sql::LANE_HELD_BY)?.query_row([relay], |row| row.get(0)).optional()?;
    let retains = retention::retains(tx)?;
    let mut settled = Settled::default();
    let mut leaving: Vec<(&PublishResult, bool)> = Vec::new();
    let mut holding = Holding::default();
    for result in results {
        let is_fenced = result.lane != Lane(0) || epoch != Some(result.epoch);
        if is_fenced {
            settled.fenced.push(result.seq);
        }
        match &result.outcome {
            // A publish is recorded even if the result is fenced.
            Outcome::Published { releases } => {
                let message = (result.seq, result.id.as_deref());
                if retains {
                    retention::retain(tx, message, relay, now)?;
                }
                if tx.prepare_cached(sql::PUBLISHED)?.execute(message)? == 1 {
                    settled.published += 1;
                    leaving.push((result, *releases && !is_fenced));
                }
            }
            _ if is_fenced => {}
            outcome => match defer_row(tx, result.seq, outcome, now)? {
                Some(true) if has_held(tx, result)? => {}
                Some(true) => holding.insert(result),
                Some(false) => leaving.push((result, false)),
                None => {}
            },
        }
    }
    holding.hold_followers(tx)?;
    // Last, so that rows held by this same settlement are released too.
    settled.released = release_followers(tx, &leaving, now)?;
    if settled.published > 0 {
        let published = i64::try_from(settled.published).unwrap_or(i64::MAX);
        tx.prepare_cached(sql::PUBLISHED_COUNT)?.execute([published])?;
    }
    Ok(settled)
}

/// Writes any outcome but a publish. For a failed row, returns whether it now blocks its key.
fn defer_row(
    tx: &Connection,
    seq: i64,
    outcome: &Outcome,
    now: i64,
) -> Result<Option<bool>, Failure> {
    let (changed, holds) = match outcome {
        Outcome::Published { .. } => return Ok(None),
        Outcome::Held => {
            tx.prepare_cached(sql::HOLD)?.execute([seq])?;
            return Ok(None);
        }
        Outcome::Parked { mark } => {
            let changed = tx.prepare_cached(sql::PARK)?.execute([seq])?;
            if changed == 1 {
                tx.prepare_cached(sql::PARK_MARK)?.execute((seq, mark.as_ref()))?;
            }
            // Fetches will report its followers as blocked.
            return Ok(None);
        }
        Outcome::Retry { after, error, attempts, holds } => {
            let mut retry = tx.prepare_cached(sql::RETRY)?;
            (retry.execute((seq, later(now, *after), attempts, error, holds))?, *holds)
        }
        Outcome::Quarantined { reason, error, holds } => {
            let mut quarantine = tx.prepare_cached(sql::QUARANTINE)?;
            (quarantine.execute((seq, now, reason.as_str(), error, holds))?, *holds)
        }
    };
    Ok((changed == 1).then_some(holds))
}

/// Such a key is not searched again. Global order cannot read held rows in place, so its retries
/// must not hold more than can be released at once.
fn has_held(tx: &Connection, result: &PublishResult) -> Result<bool, Failure> {
    let key = result.key.as_deref();
    Ok(tx.prepare_cached(sql::KEY_HAS_HELD)?.query_row([key], |row| row.get(0))?)
}

/// Keys whose rows failed in this settlement, with the lowest such seq.
#[derive(Default)]
struct Holding<'a>(HashMap<&'a [u8], i64>);

impl<'a> Holding<'a> {
    fn insert(&mut self, result: &'a PublishResult) {
        if let Some(key) = &result.key {
            let first = self.0.entry(key.as_bytes()).or_insert(result.seq);
            *first = result.seq.min(*first);
        }
    }

    /// Holds the followers among the next ready rows, which the relay has probably read ahead.
    /// Fetches report the rest as blocked. Indexing ready rows by key would slow every send.
    fn hold_followers(&self, tx: &Connection) -> Result<(), Failure> {
        let Some(first) = self.0.values().min() else { return Ok(()) };
        // A row is fanned out only when it is fetched.
        if tx.prepare_cached(sql::HAS_SUBSCRIBERS)?.exists([])? {
            return Ok(());
        }
        let mut followers: Vec<i64> = Vec::new();
        let mut next = tx.prepare_cached(sql::FOLLOWERS)?;
        let mut next = next.query((first, FOLLOWERS_SEARCHED))?;
        while let Some(row) = next.next()? {
            let (seq, key): (i64, Option<Vec<u8>>) = (row.get(0)?, row.get(1)?);
            let failed = key.and_then(|key| self.0.get(key.as_slice()).copied());
            if failed.is_some_and(|failed| failed < seq) {
                followers.push(seq);
            }
        }
        for seq in followers {
            tx.prepare_cached(sql::HOLD_FOLLOWER)?.execute([seq])?;
        }
        Ok(())
    }
}

/// Releases rows whose blocker was deleted or has stopped blocking. Returns the count.
fn release_followers(
    tx: &Connection,
    leaving: &[(&PublishResult, bool)],
    now: i64,
) -> Result<u64, Failure> {
    if leaving.is_empty() || !tx.prepare_cached(sql::HAS_HELD)?.query_row([], |row| row.get(0))? {
        return Ok(0);
    }
    // Each key once, with the seq of the row that releases it.
    let mut keys: BTreeMap<&str, Option<i64>> = BTreeMap::new();
    for (result, releases) in leaving {
        if let Some(key) = &result.key {
            let releaser = keys.entry(key).or_default();
            *releaser = releaser.or(releases.then_some(result.seq));
        }
    }
    let mut released = 0;
    for (key, releaser) in keys {
        let held = HeldKey::of(tx, key.as_bytes())?;
        if let Some(seq) = releaser
            && released + held.stuck(tx)? <= RELEASED_MAX
        {
            released += held.release(tx)?;
            // They are below the owner's read position and low watermark.
            tx.prepare_cached(sql::FLOOR_DOWN)?.execute([seq])?;
        } else {
            // The lane's owner does not know that they are unblocked.
            held.promote(tx, now)?;
        }
    }
    Ok(released)
}

/// A key and its lowest blocker.
pub(super) struct HeldKey<'a> {
    /// Bytes, since another program may have stored invalid UTF-8.
    key: &'a [u8],
    blocker: Option<i64>,
}

impl<'a> HeldKey<'a> {
    pub(super) fn of(tx: &Connection, key: &'a [u8]) -> Result<Self, Failure> {
        let blocker = tx.prepare_cached(sql::BLOCKER_FIRST)?.query_row([key], |row| row.get(0))?;
        Ok(Self { key, blocker })
    }

    /// Counts the held rows that nothing blocks.
    pub(super) fn stuck(&self, tx: &Connection) -> Result<u64, Failure> {
        let mut count = tx.prepare_cached(sql::STUCK_COUNT)?;
        Ok(count.query_row((self.key, self.blocker), |row| row.get(0))?)
    }

    /// Releases the held rows that nothing blocks. Returns the count.
    fn release(&self, tx: &Connection) -> Result<u64, Failure> {
        let released = tx.prepare_cached(sql::RELEASE)?.execute((self.key, self.blocker))?;
        Ok(u64::try_from(released).unwrap_or(0))
    }

    /// Makes the first unblocked held row the blocker of the rest. It is due at once, and releases
    /// them when published. If all became ready instead, a new row could overtake them, because the
    /// lane's owner has read past them.
    pub(super) fn promote(&self, tx: &Connection, now: i64) -> Result<(), Failure> {
        tx.prepare_cached(sql::PROMOTE)?.execute((self.key, self.blocker, now))?;
        Ok(())
    }
}
