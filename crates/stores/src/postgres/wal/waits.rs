//! Names what keeps a slot from advancing, if the cause is in the server.

use std::convert::Infallible;
use std::time::Duration;

use sendoff_core::Result;
use sendoff_core::store::{LockHolder, Stall, StallCause};
use tokio::time::sleep;
use tokio_postgres::Row;

use super::connection::OPERATION;
use super::source::Source;
use crate::postgres::pool::Pool;
use crate::postgres::sql::wal_waits as sql;

/// The lag from which a wait is reported.
pub(super) const REPORT_AFTER: Duration = Duration::from_secs(10);
/// A wait must be the same in two samples this far apart, which is more than the interval between
/// checkpoints. Healthy servers have brief waits all the time.
const SAMPLE_GAP: Duration = Duration::from_millis(1_200);

const SYNCHRONOUS_ADVICE: &str =
    "check the standbys in synchronous_standby_names: see pg_stat_replication";

pub(in crate::postgres) struct Wait {
    pub(super) slot: String,
    pub(in crate::postgres) stall: Stall,
    pub(super) ends_by_itself: bool,
}

/// The lasting waits of all registered slots. Takes over a second if there is a candidate.
pub(in crate::postgres) async fn find(pool: &Pool) -> Result<Vec<Wait>> {
    if pool.read(OPERATION, sql::HAS_SLOTS, &[]).await?.is_empty() {
        return Ok(Vec::new());
    }
    let lag_ms = i64::try_from(REPORT_AFTER.as_millis()).unwrap_or(i64::MAX);
    let first = pool.read(OPERATION, sql::WAITS, &[&lag_ms]).await?;
    if first.is_empty() {
        return Ok(Vec::new());
    }
    sleep(SAMPLE_GAP).await;
    let second = pool.read(OPERATION, sql::WAITS, &[&lag_ms]).await?;
    let persists = |sample: &Sample<'_>| first.iter().any(|row| Sample::of(row) == *sample);
    Ok(second.iter().map(Sample::of).filter(persists).map(|sample| sample.explain()).collect())
}

/// A row of [`sql::WAITS`].
#[derive(PartialEq, Eq)]
struct Sample<'a> {
    slot: &'a str,
    cause: &'a str,
    subject: &'a str,
    progress: Option<&'a str>,
}

impl<'a> Sample<'a> {
    fn of(row: &'a Row) -> Self {
        Self { slot: row.get(0), cause: row.get(1), subject: row.get(2), progress: row.get(3) }
    }

    fn explain(&self) -> Wait {
        let Self { slot, cause, subject, .. } = *self;
        let standby = format!("waits for slot {subject} in synchronized_standby_slots");
        let (detail, advice) = match cause {
            "reader" => (
                format!("is being read by another program, in session {subject}"),
                "stop that program, or give each its own slot",
            ),
            "commit" => (
                format!(
                    "waits for a synchronous standby to confirm the commit of session {subject}"
                ),
                SYNCHRONOUS_ADVICE,
            ),
            "absent_standby" => (
                format!("{standby}, whose standby is not connected"),
                "start the standby, or remove its slot from synchronized_standby_slots and reload",
            ),
            "slow_standby" => (
                format!("{standby}, whose standby confirms no WAL"),
                "check the standby, or remove its slot from synchronized_standby_slots and reload",
            ),
            "lock" => (
                format!("cannot be decoded while session {subject} holds a lock"),
                "wait for that transaction, or end it",
            ),
            _ => (
                format!(
                    "waits for session {subject} to decode a large transaction, such as a table rewrite"
                ),
                "wait; restarting the relay starts that transaction again",
            ),
        };
        let mut stall = Stall::new(StallCause::Store, format!("slot {slot} {detail}"));
        stall.advice = advice.to_owned();
        if cause == "lock" {
            let mut holder = LockHolder::default();
            holder.pid = subject.parse().ok().filter(|pid| *pid != 0);
            (stall.cause, stall.blocker) = (StallCause::Locked, Some(holder));
        }
        Wait { slot: slot.to_owned(), stall, ends_by_itself: cause == "replay" }
    }
}

/// The relay's own view of a commit that waits. It needs no privilege on the committing session.
pub(super) fn invisible(slot: &str, xid: u32) -> Stall {
    let detail = format!(
        "slot {slot} waits for transaction {xid} to become visible, \
         which usually means that a synchronous standby has not confirmed it"
    );
    let mut stall = Stall::new(StallCause::Store, detail);
    stall.advice = SYNCHRONOUS_ADVICE.to_owned();
    stall
}

impl Source {
    /// What this slot is waiting for.
    pub(super) async fn wait(&self) -> Result<Option<Wait>> {
        Ok(find(&self.outbox.checks).await?.into_iter().find(|wait| wait.slot == self.options.slot))
    }

    /// Runs `read`, unless it has to wait for something that only an administrator can end.
    pub(super) async fn unless_stalled<T>(
        &self,
        read: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let watch = async {
            loop {
                sleep(SAMPLE_GAP).await;
                if let Ok(Some(wait)) = self.wait().await
                    && !wait.ends_by_itself
                {
                    return wait.stall.to_error(self.outbox.connector.address());
                }
            }
        };
        tokio::select! {
            result = read => result,
            error = Box::pin(watch) => Err(error),
        }
    }

    /// Logs each session that makes session `pid` wait, as open transactions do when it creates a slot.
    pub(super) async fn log_blockers(&self, pid: i32) -> Infallible {
        let mut last = None;
        loop {
            sleep(SAMPLE_GAP).await;
            let rows =
                self.catalog.read(OPERATION, sql::BLOCKERS, &[&pid]).await.unwrap_or_default();
            let blocker: Option<i32> = rows.first().map(|row| row.get(0));
            if let Some(blocker_pid) = blocker
                && blocker != last
            {
                tracing::warn!(
                    event = "wal_setup_waiting",
                    slot = self.options.slot,
                    blocker_pid,
                    "waiting for another session's transaction to end"
                );
            }
            last = blocker;
        }
    }
}
