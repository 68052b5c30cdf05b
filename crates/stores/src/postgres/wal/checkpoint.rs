//! A session's only writer. It stores messages and the read position in one transaction, and
//! advances the slot afterwards.
//!
//! The next session repeats whatever this one has not recorded. So the writer outlives a broken
//! stream and retries a failed checkpoint, or a lasting failure would flood the target.
//!
//! A checkpoint lists the unfinished changes before the last stored one, so a replay stores nothing twice
//! without relying on unique ids. It is fenced by a revision, the server's start time and the publication's
//! catalog rows. An overlap of owners causes only duplicates.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use sendoff_core::relay::Backoff;
use sendoff_core::time::Timestamp;
use sendoff_core::{Error, ErrorKind, Result};
use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::types::ToSql;
use tokio_util::sync::CancellationToken;

use super::connection::{Feedback, OPERATION};
use super::queue::{Checkpoint, KEYS_MAX};
use super::shared::Shared;
use super::spill;
use crate::postgres::fetch::number;
use crate::postgres::sql::{COMMIT, wal as sql};
use crate::postgres::wire::Time;

/// The interval while messages are published. A crash duplicates about this much.
const BUSY: Duration = Duration::from_millis(100);
/// The interval otherwise. These heartbeats move the slot past other tables' WAL.
const IDLE: Duration = Duration::from_secs(1);
/// How often the outbox is checked while a message waits for its key.
const KEYS: Duration = Duration::from_millis(20);
/// How long the relay may take over the queued messages once the stream has broken.
const DRAIN: Duration = Duration::from_secs(5);
/// How long the server may refuse checkpoints before the stream is ended.
const UNREACHABLE_MAX: Duration = Duration::from_secs(1);
pub(super) const BACKOFF: Backoff = Backoff { first: Duration::from_millis(50), max: IDLE };

pub(super) struct Writer<'a> {
    pub(super) shared: &'a Shared,
    pub(super) feedback: Feedback,
    /// Why the stream has failed, in either direction.
    pub(super) broken: &'a OnceLock<Error>,
    pub(super) revision: i64,
    pub(super) server: String,
    /// The table's qualified name, which a renamed schema can give to another table.
    pub(super) table: Option<String>,
    /// The end of the WAL at the previous checkpoint.
    pub(super) wal_end: i64,
}

impl Writer<'_> {
    /// Runs until `stop` or the end of a broken stream's messages, then writes an exact checkpoint.
    pub(super) async fn run(&mut self, stop: &CancellationToken) -> Result<()> {
        let (mut saved_at, mut keys_at) = (Instant::now(), Instant::now());
        let mut drain_ends = None;
        loop {
            let (mut last, now) = (stop.is_cancelled(), Instant::now());
            if self.broken.get().is_some() {
                last |=
                    self.shared.queue().is_empty() || now >= *drain_ends.get_or_insert(now + DRAIN);
            }
            let waits = self.shared.queue().key_wait().is_some();
            if waits && now >= keys_at {
                self.read_keys().await?;
                keys_at = now + (now.elapsed() * 10).clamp(KEYS, IDLE);
            }
            let checkpoint = {
                let mut queue = self.shared.queue();
                let seqs = queue.select();
                let is_busy =
                    queue.published > 0 || self.shared.drain_lsn.load(Ordering::Relaxed) > 0;
                let is_due = now - saved_at >= if is_busy { BUSY } else { IDLE };
                (last || is_due || !seqs.is_empty()).then(|| queue.checkpoint(seqs, last))
            };
            if let Some(checkpoint) = &checkpoint {
                self.save(checkpoint).await?;
                saved_at = now;
            }
            if last {
                return Ok(());
            }
            if checkpoint.is_none() {
                let woken = stop.run_until_cancelled(self.shared.spill.notified());
                let _ = timeout(if waits { KEYS } else { BUSY }, woken).await;
            }
        }
    }

    pub(super) async fn read_keys(&mut self) -> Result<()> {
        let rows = self
            .shared
            .source
            .writes
            .read(OPERATION, sql::STORED_KEYS, &[&number(KEYS_MAX)])
            .await?;
        if rows.len() < KEYS_MAX {
            let keys = rows
                .iter()
                .filter_map(|row| row.get::<_, Option<&str>>(0).map(Arc::from))
                .collect();
            self.shared.queue().set_stored_keys(keys);
            self.shared.wake.notify_one();
        }
        Ok(())
    }

    async fn save(&mut self, checkpoint: &Checkpoint) -> Result<()> {
        let shared = self.shared;
        let lsn = checkpoint.positions.first().map_or(0, |first| first.lsn);
        let began = Instant::now();
        let mut failures = 0_u32;
        self.wal_end = loop {
            let error =
                match shared.source.writes.bounded(OPERATION, self.write(checkpoint, lsn)).await {
                    // If it committed after all, the revision makes the next try a conflict.
                    Err(error) if error.kind() != ErrorKind::Conflict => error,
                    written => break written?,
                };
            shared.report(&error);

            // A server that shuts down refuses connections, but waits until its stream is confirmed or ended.
            if error.kind() == ErrorKind::Unreachable && began.elapsed() >= UNREACHABLE_MAX {
                self.broken.get_or_init(|| error);
                self.feedback.log_out().await;
            }

            self.confirm(0).await;
            failures = failures.saturating_add(1);
            sleep(BACKOFF.wait_with_jitter(failures)).await;
        };
        self.revision += 1;
        if self.broken.get().is_none() {
            shared.set_failure(None);
        }
        if !checkpoint.records.is_empty() {
            shared.queue().committed(checkpoint);
            shared.outbox_changed.store(true, Ordering::Relaxed);
            shared.wake.notify_one();
            shared.space.notify_one();
        }
        let lag_bytes = u64::try_from(self.wal_end - lsn).unwrap_or(0);
        if lag_bytes > shared.source.options.spill_bytes && shared.queue().overflow(self.wal_end) {
            tracing::warn!(
                event = "wal_spilling",
                slot = shared.source.options.slot,
                lag_bytes,
                "moving waiting messages to the outbox, so that the slot can advance"
            );
        }
        self.confirm(lsn).await;
        Ok(())
    }

    /// Advances the slot. With 0, it only keeps the stream alive.
    async fn confirm(&mut self, lsn: i64) {
        // Responses would pile up in the server while reading is paused.
        let ping = !self.shared.queue().is_full();
        if self.broken.get().is_none()
            && let Err(error) = self.feedback.confirm(lsn, ping).await
        {
            self.broken.get_or_init(|| error);
        }
    }

    /// Returns the end of the WAL.
    async fn write(&mut self, checkpoint: &Checkpoint, lsn: i64) -> Result<i64> {
        let source = &self.shared.source;
        let Checkpoint { records, positions, oldest, published, .. } = checkpoint;
        let positions: Vec<i64> = positions.iter().flat_map(|at| [at.lsn, at.ordinal]).collect();
        let complete_at = oldest.or((lsn >= self.wal_end).then_some(Time(Timestamp::MAX)));
        let parameters: [&(dyn ToSql + Sync); 8] = [
            &source.options.slot,
            &self.revision,
            &self.server,
            &lsn,
            &positions,
            &complete_at,
            published,
            &self.table,
        ];
        let mut checkout = source.writes.checkout(OPERATION).await?;
        let rows = if records.is_empty() {
            checkout.query(sql::CHECKPOINT, &parameters).await?
        } else {
            checkout.command(&checkout.begin()).await?;
            spill::store(&mut checkout, records).await?;
            checkout.query_in_transaction(sql::CHECKPOINT, &parameters).await?
        };
        let Some(saved) = rows.first() else {
            drop(checkout);
            source.record_gap(false).await;
            let detail = "the slot's owner, server, table or publication changed";
            return Err(source.error(ErrorKind::Conflict, detail));
        };
        if !records.is_empty() {
            checkout.command(COMMIT).await?;
        }
        checkout.keep();
        Ok(saved.get(0))
    }
}
