//! Lets fetches skip past long transactions without breaking key order.
//!
//! Reading from an open sender's seq every time would cost more the longer it stays open. So the
//! store lists the open senders before a range is read for the last time, and every fetch that
//! skips the range then checks that they are still open. If one has ended, the fetch may have a
//! key's later message without its earlier one, and is discarded.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use tokio::time::Instant;

use crate::error::Result;
use crate::relay::bounds::bound;
use crate::store::{LaneCursor, OpenSender, OutboxStore};

/// With this many senders being watched, no further range is skipped.
const WATCHED_MAX: usize = 4_096;

/// The wait after the store could not list the senders.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The open senders that fetches skip.
#[derive(Debug, Default)]
pub(super) struct Senders {
    /// By sender id, a seq below all of that sender's rows.
    watched: BTreeMap<u64, i64>,
    not_before: Option<Instant>,
}

/// The store calls around one fetch.
#[derive(Debug, Default)]
pub(super) struct Check {
    /// Each lane's range to skip from now on. Emptied if the store cannot list its senders.
    pub(super) ranges: Vec<(LaneCursor, i64)>,
    unlisted: bool,
    listed: Vec<OpenSender>,
    /// The watched senders, less those that the store then finds open.
    ended: Vec<u64>,
}

impl Senders {
    pub(super) fn check(&self, mut ranges: Vec<(LaneCursor, i64)>, now: Instant) -> Check {
        if self.watched.len() >= bound(WATCHED_MAX) || self.not_before.is_some_and(|at| now < at) {
            ranges.clear();
        }
        Check { ranges, ended: self.watched.keys().copied().collect(), ..Check::default() }
    }

    /// Applies a finished check. If senders have ended, returns a seq below all of their rows.
    pub(super) fn checked(&mut self, check: &Check, now: Instant) -> Option<i64> {
        if check.unlisted {
            self.not_before = Some(now + RETRY_AFTER);
        }
        for sender in &check.listed {
            self.watched.entry(sender.id).or_insert(sender.after);
        }
        check.ended.iter().filter_map(|id| self.watched.remove(id)).min()
    }
}

impl Check {
    pub(super) async fn before_fetch(&mut self, store: &dyn OutboxStore) -> Result<()> {
        if !self.ranges.is_empty() {
            match store.open_senders(&self.ranges).await? {
                Some(listed) => self.listed = listed,
                None => (self.ranges, self.unlisted) = (Vec::new(), true),
            }
        }
        Ok(())
    }

    pub(super) async fn after_fetch(&mut self, store: &dyn OutboxStore) -> Result<()> {
        if !self.ended.is_empty() {
            let open: HashSet<u64> = store.still_open(&self.ended).await?.into_iter().collect();
            self.ended.retain(|id| !open.contains(id));
        }
        Ok(())
    }
}
