//! Tracks the transactions that have allocated a seq and not ended.
//!
//! Snapshots cannot tell: a transaction has no xid until it writes, and a snapshot omits those
//! newer than the last one to end. But an insert locks the table and the sequence before it
//! allocates, and keeps both locks until its commit is visible.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use sendoff_core::Result;
use sendoff_core::store::OpenSender;
use tokio::time::Instant;

use super::OPERATION;
use crate::postgres::pool::Pool;
use crate::postgres::sql;

/// The shortest interval between reads of `pg_locks`, which briefly block the lock manager.
const SAMPLE_EVERY: Duration = Duration::from_millis(250);
/// Sampling takes at most 1/50 of the time, up to an interval of [`SAMPLE_EVERY_MAX`].
const SAMPLE_SHARE: u32 = 50;
const SAMPLE_EVERY_MAX: Duration = Duration::from_secs(2);

/// The latest sample, if there is one to trust.
#[derive(Debug, Default)]
pub(in crate::postgres) struct Senders(Mutex<Option<Arc<Sample>>>);

#[derive(Debug)]
struct Sample {
    /// Seqs up to this one belong to `open` or to transactions that have ended.
    last_seq: i64,
    open: Vec<Sender>,
    expires: Instant,
}

#[derive(Debug)]
struct Sender {
    virtual_xid: String,
    xid: Option<u64>,
    /// All its seqs are above this one.
    after: i64,
}

impl Sample {
    /// The seq above which a transaction that is open now has allocated.
    fn after(&self, virtual_xid: &str, xid: Option<u64>) -> i64 {
        // Preparing a transaction can change its virtual xid.
        let is_same =
            |known: &&Sender| known.virtual_xid == virtual_xid || xid.is_some() && known.xid == xid;
        self.open.iter().find(is_same).map_or(self.last_seq, |known| known.after)
    }
}

impl Senders {
    fn lock(&self) -> MutexGuard<'_, Option<Arc<Sample>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Call after an error: a server that crashed may reissue seqs.
    pub(in crate::postgres) fn forget(&self) {
        *self.lock() = None;
    }

    /// Takes a new sample if one is due.
    pub(in crate::postgres) async fn refresh(&self, pool: &Pool) -> Result<()> {
        let previous = self.lock().clone();
        if previous.as_ref().is_some_and(|sample| Instant::now() < sample.expires) {
            return Ok(());
        }
        let mut checkout = pool.checkout(OPERATION).await?;
        let last_seq = checkout.query(sql::LAST_SEQ, &[]).await?.first().map_or(0, |r| r.get(0));
        let previous = previous.filter(|sample| sample.last_seq <= last_seq);
        let is_quiet =
            previous.as_ref().is_some_and(|old| old.last_seq == last_seq && old.open.is_empty());
        let started = Instant::now();
        let rows =
            if is_quiet { Vec::new() } else { checkout.query(sql::OPEN_SENDERS, &[]).await? };
        checkout.keep();
        let interval = (started.elapsed() * SAMPLE_SHARE).clamp(SAMPLE_EVERY, SAMPLE_EVERY_MAX);
        let sender = |row: &tokio_postgres::Row| {
            let virtual_xid: String = row.get(0);
            let xid = row.get::<_, Option<i64>>(1).map(i64::cast_unsigned);
            let after = previous.as_ref().map_or(0, |old| old.after(&virtual_xid, xid));
            Sender { virtual_xid, xid, after }
        };
        let open = rows.iter().map(sender).collect();
        *self.lock() = Some(Arc::new(Sample { last_seq, open, expires: started + interval }));
        Ok(())
    }

    /// The highest seq up to which every sender has ended.
    pub(in crate::postgres) fn ended_up_to(&self) -> i64 {
        let lowest = |sample: &Arc<Sample>| {
            sample.open.iter().map(|sender| sender.after).fold(sample.last_seq, i64::min)
        };
        self.lock().as_ref().map_or(0, lowest)
    }

    /// The senders that may have a seq up to `up_to`. `None` if one of them has no xid yet.
    pub(in crate::postgres) fn open(&self, up_to: i64) -> Option<Vec<OpenSender>> {
        let sample = self.lock().clone().filter(|sample| sample.last_seq >= up_to)?;
        let early = sample.open.iter().filter(|sender| sender.after < up_to);
        early.map(|sender| Some(OpenSender::new(sender.xid?, sender.after))).collect()
    }
}

/// The transactions among `xids` that a new snapshot does not see as ended.
pub(in crate::postgres) async fn still_open(pool: &Pool, xids: &[u64]) -> Result<Vec<u64>> {
    let xids: Vec<i64> = xids.iter().map(|xid| xid.cast_signed()).collect();
    let rows = pool.read(OPERATION, sql::STILL_OPEN, &[&xids]).await?;
    Ok(rows.iter().map(|row| row.get::<_, i64>(0).cast_unsigned()).collect())
}
