//! Holds changes back until other sessions can see their transaction.
//!
//! The server sends a transaction once its commit record is flushed. It becomes visible later:
//! usually within microseconds, but only after any synchronous standby has confirmed it.

use std::time::Duration;

use sendoff_core::relay::Load;
use sendoff_core::{ErrorKind, Result};
use tokio::time::{Instant, sleep};

use super::connection::OPERATION;
use super::queue::Change;
use super::shared::Shared;
use crate::postgres::sql::wal_waits as sql;

/// Shorter waits are polled without a pause, because the timer is no finer than this.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// Transaction ids wrap around, so an old snapshot could mistake a new one for a past one.
const SNAPSHOT_AGE_MAX: Duration = Duration::from_secs(60);

struct Snapshot {
    xmax: u32,
    running: Vec<u32>,
}

impl Snapshot {
    fn sees(&self, xid: u32) -> bool {
        xid.wrapping_sub(self.xmax).cast_signed() < 0 && !self.running.contains(&xid)
    }
}

pub(super) struct Visibility<'a> {
    shared: &'a Shared,
    /// The start time of the server that sends the changes. Another one may reuse their ids.
    server: String,
    /// One snapshot covers all earlier commits, so a backlog needs no further queries.
    last: Option<(Instant, Snapshot)>,
}

impl<'a> Visibility<'a> {
    pub(super) fn new(shared: &'a Shared, server: String) -> Self {
        Self { shared, server, last: None }
    }

    /// Waits until the first change is visible, and returns how many leading changes are.
    pub(super) async fn wait(&mut self, changes: &[Change], load: &mut Load) -> Result<usize> {
        let Some(first) = changes.first() else { return Ok(0) };
        let started = Instant::now();
        self.last.take_if(|(taken, _)| started - *taken > SNAPSHOT_AGE_MAX);
        loop {
            if let Some((_, snapshot)) = &self.last
                && snapshot.sees(first.xid)
            {
                self.shared.queue().invisible = None;
                return Ok(changes.iter().take_while(|change| snapshot.sees(change.xid)).count());
            }
            let waited = started.elapsed();
            if waited >= PAUSE_MIN {
                self.shared.queue().invisible = Some((first.xid, started));
                sleep((waited / 8).min(PAUSE_MAX)).await;
            }

            let asked = Instant::now();
            let snapshot = self.snapshot().await?;
            let answered = Instant::now();
            load.record_read(answered - asked, answered);
            self.last = Some((answered, snapshot));
        }
    }

    async fn snapshot(&self) -> Result<Snapshot> {
        let source = &self.shared.source;
        let row = source.catalog.read(OPERATION, sql::SNAPSHOT, &[&self.server]).await?.pop();
        // This sees every subscriber that was there when the visible changes committed.
        row.inspect(|row| self.shared.queue().is_subscribed = row.get(2))
            .map(|row| Snapshot { xmax: row.get(0), running: row.get(1) })
            .ok_or_else(|| source.error(ErrorKind::Conflict, "the server restarted or failed over"))
    }
}

#[cfg(test)]
mod tests {
    use super::Snapshot;

    #[test]
    fn a_snapshot_compares_ids_across_the_wraparound() {
        let snapshot = Snapshot { xmax: 5, running: vec![u32::MAX - 1, 3] };
        let seen = [u32::MAX - 1, u32::MAX, 3, 4, 5, 6].map(|xid| snapshot.sees(xid));
        assert_eq!(seen, [false, true, false, true, false, false]);
    }
}
