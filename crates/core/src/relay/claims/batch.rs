//! [`BatchRelay`]: runs the claim cycle on demand.
//!
//! A failed message does not stop the ones after it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;

use super::attempts::Attempts;
use super::cycle::{Aborted, Cycle};
use super::publish::{Delivery, Mode};
use super::stop::Stop;
use super::{check_batch, refuse};
use crate::error::Result;
use crate::publisher::{PublishClass, Publisher};
use crate::relay::policy::{Hold, timeout_for};
use crate::relay::report::{Progress, Readiness, Report};
use crate::relay::route::{Routes, TARGET_DEFAULT};
use crate::relay::sweep::final_sweep;
use crate::relay::timings::Timings;
use crate::store::{ClaimStore, Claimed, RelayId};

/// The default pass limit of [`BatchRelay::drain`].
pub const DRAIN_PASSES_MAX: u32 = 10_000;

/// Settings of a [`BatchRelay`]. Start from the default and change what you need.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BatchSettings {
    /// Maximum messages per batch. Default 100.
    pub batch: usize,
    /// Maximum bytes of bodies and headers per batch; a single message may exceed it. Default 32
    /// MiB.
    pub batch_bytes: usize,
    /// Timeout for one publish. A batch lasts at most twice as long and leaves unreached rows for
    /// the next. Default 5 s.
    pub publish_timeout: Duration,
    /// Linear backoff after a batch with failures: this delay times the message's failure count. 0
    /// disables it. Default 50 ms.
    pub backoff_step: Duration,
    /// Maximum backoff. Default 5 s.
    pub backoff_max: Duration,
    /// Quarantine a message after this many failed attempts. Default: never.
    ///
    /// If the table has no attempt counter, each relay counts in memory, for up to 10,000 messages,
    /// and starts from zero after a restart.
    pub attempts_max: Option<u32>,
}

impl Default for BatchSettings {
    fn default() -> Self {
        Self {
            batch: 100,
            batch_bytes: 32 << 20,
            publish_timeout: Duration::from_secs(5),
            backoff_step: Duration::from_millis(50),
            backoff_max: Duration::from_secs(5),
            attempts_max: None,
        }
    }
}

impl BatchSettings {
    /// Checks every setting.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`] names the first setting that is out of range, and the range.
    pub fn check(&self) -> Result<()> {
        const HOUR: Duration = Duration::from_secs(3_600);
        if self.backoff_max > HOUR {
            return refuse("the maximum backoff must not exceed an hour");
        }
        check_batch(self.batch, self.batch_bytes, self.publish_timeout, self.attempts_max)
    }

    fn backoff(&self, failed_before: u32) -> Duration {
        self.backoff_step.saturating_mul(failed_before.saturating_add(1)).min(self.backoff_max)
    }
}

/// The totals of a flush or drain.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize)]
pub struct Flushed {
    /// Messages that were published and marked.
    pub published: u64,
    /// Messages that failed.
    pub failed: u64,
    /// Failed messages that were quarantined.
    pub quarantined: u64,
}

impl Flushed {
    /// Messages that were attempted.
    #[must_use]
    pub fn attempted(&self) -> u64 {
        self.published + self.failed
    }

    fn add(&mut self, other: Self) {
        self.published += other.published;
        self.failed += other.failed;
        self.quarantined += other.quarantined;
    }
}

/// Publishes batches of committed messages on demand, oldest first.
///
/// Messages are delivered at least once, always with the same id. Several batch relays can share a
/// store, but not with a lane relay; see [`crate::relay::RowLockRelay`]. Paused messages are
/// skipped, and pauses refer to the target as [`TARGET_DEFAULT`].
///
/// ```
/// use std::sync::Arc;
/// use sendoff_core::memory::{MemoryPublisher, MemoryStore};
/// use sendoff_core::store::OutboxAdmin;
/// use sendoff_core::Outbox;
/// use sendoff_core::relay::{BatchRelay, BatchSettings};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let store = Arc::new(MemoryStore::new());
/// store.send_all(&[Outbox::new("shop").message("orders.placed").build()?]).await?;
/// let publisher = Arc::new(MemoryPublisher::new());
/// let relay = BatchRelay::new(store, publisher, BatchSettings::default())?;
/// let done = relay.drain(0).await?;
/// assert_eq!((done.published, done.failed, done.attempted()), (1, 0, 1));
/// # Ok(())
/// # }
/// ```
pub struct BatchRelay {
    cycle: Cycle,
    settings: BatchSettings,
    /// The lock serialises batches.
    cursor: Mutex<Cursor>,
}

/// Moves past failing batches, so that they do not block later rows.
#[derive(Default)]
struct Cursor {
    /// The seq after which the next batch starts.
    after: i64,
    /// The last row tried while the target seemed unavailable, or 0.
    probed: i64,
}

impl BatchRelay {
    /// A relay from `store` to `publisher`.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`] names the setting that is out of range.
    pub fn new(
        store: Arc<dyn ClaimStore>,
        publisher: Arc<dyn Publisher>,
        settings: BatchSettings,
    ) -> Result<Self> {
        settings.check()?;
        let timeout = timeout_for(&*publisher, settings.publish_timeout);
        let delivery = Delivery {
            store,
            routes: Routes::single(publisher),
            hold: Hold::None,
            timeout,
            attempts_max: settings.attempts_max,
            attempts: Attempts::default(),
            members: Box::default(),
            qualifier: Default::default(),
            suspects: Default::default(),
            mode: Mode::Batch,
        };
        let cycle = Cycle {
            id: RelayId::new(),
            delivery,
            target_name: TARGET_DEFAULT.to_owned(),
            pacing: Default::default(),
            down: Default::default(),
            bytes_max: settings.batch_bytes,
            report: Arc::new(|_| {}),
            readiness: Readiness::default(),
            progress: Progress::default(),
            timings: Timings::default(),
        };
        Ok(Self { cycle, settings, cursor: Mutex::default() })
    }

    /// Sets the hook that receives `Quarantined` and `PublishFailed` after each commit.
    #[must_use]
    pub fn with_report(mut self, hook: impl Fn(&Report) + Send + Sync + 'static) -> Self {
        self.cycle.report = Arc::new(hook);
        self
    }

    /// Claims one batch, publishes it in order and marks it with one statement. A failed message
    /// stays pending with its attempts and error, and does not stop the rest. After releasing the
    /// claim, waits for the longest backoff among the failures.
    ///
    /// If whole batches keep failing as if the target were down, one later batch is tried as well.
    ///
    /// # Errors
    /// Store errors. Nothing is marked then, and the whole batch is published again later.
    pub async fn flush(&self) -> Result<Flushed> {
        let mut cursor = self.cursor.lock().await;
        let flushed = self.flush_or_probe(&mut cursor, true).await;
        self.cycle.leave().await;
        Ok(flushed?.0)
    }

    /// Claims the rows after the cursor. At the end, resets it and, if `wraps`, starts over.
    async fn claim(&self, cursor: &mut i64, wraps: bool) -> Result<Option<Box<dyn Claimed + '_>>> {
        let claimed = self.cycle.claim(*cursor, self.settings.batch).await?;
        if *cursor == 0 {
            return Ok(claimed);
        }
        if let Some(claimed) = claimed {
            if claimed.rows().iter().all(|row| row.seq > *cursor) {
                return Ok(Some(claimed));
            }
            // External tables ignore the cursor and return their first rows again.
            claimed.give_back().await?;
        }
        *cursor = 0;
        if wraps { self.cycle.claim(0, self.settings.batch).await } else { Ok(None) }
    }

    /// Runs one cycle. If the target seems unavailable twice in a row, the rows may be the cause,
    /// so a later batch is tried too. Also returns whether it still seems unavailable.
    async fn flush_or_probe(&self, cursor: &mut Cursor, wraps: bool) -> Result<(Flushed, bool)> {
        let (mut flushed, stuck_at) = self.flush_batch(&mut cursor.after, wraps).await?;
        let Some(stuck_at) = stuck_at else { return Ok((flushed, false)) };
        if cursor.probed == 0 {
            cursor.probed = stuck_at;
            return Ok((flushed, true));
        }
        let from = cursor.probed.max(stuck_at);
        let mut after = from;
        let (probe, stuck_at) = self.flush_batch(&mut after, false).await?;
        cursor.probed = stuck_at.unwrap_or(if probe.published > 0 { from } else { after });
        flushed.add(probe);
        Ok((flushed, probe.published == 0))
    }

    /// Runs one cycle. If the target seems unavailable, also returns the last seq tried.
    async fn flush_batch(&self, cursor: &mut i64, wraps: bool) -> Result<(Flushed, Option<i64>)> {
        use PublishClass::{Lost, Throttled, TimedOut, Unreachable};
        let started = Instant::now();
        let Some(claimed) = self.claim(cursor, wraps).await? else {
            return Ok((Flushed::default(), None));
        };
        let batch =
            self.cycle.process(claimed, started, self.settings.batch, &mut Stop::never()).await;
        let batch = batch.map_err(Aborted::into_error)?;
        if let Some(error) = batch.rejected {
            self.cycle.report(&Report::StoreFailed(error));
        }
        let (published, retries) = (batch.confirmed, batch.retries);
        let unsent = retries
            .iter()
            .filter(|one| matches!(one.class, Unreachable | Throttled { .. }))
            .count();
        let is_down = unsent as u64 == batch.attempted;
        let hangs =
            published == 0 && retries.iter().any(|one| matches!(one.class, Lost | TimedOut));
        *cursor = batch.last_seq.filter(|_| published == 0 && !is_down).unwrap_or(0);
        let wait = retries.iter().map(|one| self.settings.backoff(one.failed_before)).max();
        if let Some(wait) = wait.filter(|wait| !wait.is_zero()) {
            tokio::time::sleep(wait).await;
        }
        let failed = batch.attempted - published;
        Ok((
            Flushed { published, failed, quarantined: batch.quarantined },
            batch.last_seq.filter(|_| is_down || hangs),
        ))
    }

    /// Flushes until a pass over all rows publishes nothing, at most `passes_max` times (0 means
    /// [`DRAIN_PASSES_MAX`]). Every pass retries failed messages.
    ///
    /// # Errors
    /// Store errors. Earlier batches stay committed.
    pub async fn drain(&self, passes_max: u32) -> Result<Flushed> {
        let passes = if passes_max == 0 { DRAIN_PASSES_MAX } else { passes_max };
        let mut cursor = self.cursor.lock().await;
        let drained = self.drain_batches(&mut cursor, passes).await;
        self.cycle.leave().await;
        if drained.is_ok() {
            final_sweep(|rows_max| self.cycle.delivery.store.sweep(rows_max)).await;
        }
        drained
    }

    async fn drain_batches(&self, cursor: &mut Cursor, passes: u32) -> Result<Flushed> {
        let mut total = Flushed::default();
        // Whether something was published since the first rows were last tried.
        let mut any = false;
        cursor.after = 0;
        for _ in 0..passes {
            let (pass, is_unavailable) = self.flush_or_probe(cursor, false).await?;
            total.add(pass);
            any |= pass.published > 0;
            // Do not try every message against an unavailable target.
            if is_unavailable
                || (pass.published == 0 && cursor.after == 0 && !std::mem::take(&mut any))
            {
                break;
            }
        }
        Ok(total)
    }
}

impl fmt::Debug for BatchRelay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BatchRelay")
            .field("from", &self.cycle.delivery.store.address())
            .field("to", &self.cycle.delivery.routes.shown_all())
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}
