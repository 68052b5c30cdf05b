//! Where claims start, so that they need not scan delayed and deleted rows each time.

use std::time::Duration;

use tokio::time::{Instant, timeout};

use crate::store::{ClaimStore, ClaimedRow};

/// Also the least age of a seq that the floor passes. MySQL does not show an insert that has
/// reserved its seq but not yet written its row.
const RAISE_EVERY: Duration = Duration::from_secs(1);

/// A low watermark. A row appears below it only if it falls due or is requeued.
#[derive(Default)]
pub(super) struct Floor {
    seq: i64,
    /// The highest seq claimed. It was committed, so a crash does not reissue it.
    claimed: i64,
    /// An earlier value of `claimed`, and when the floor may rise to it.
    next: Option<(i64, Instant)>,
}

impl Floor {
    pub(super) fn seq(&self) -> i64 {
        self.seq
    }

    pub(super) fn claimed(&mut self, rows: &[ClaimedRow]) {
        for row in rows {
            self.seq = self.seq.min(row.seq.saturating_sub(1).max(0));
            self.claimed = self.claimed.max(row.seq);
        }
    }

    /// Asks the store how far the floor can rise, if that is due. The caller holds the gate.
    pub(super) async fn raise(&mut self, store: &dyn ClaimStore, limit: Duration) {
        if let Some((up_to, _)) = self.next.take_if(|(_, at)| Instant::now() >= *at) {
            // Claims report a store that fails. After a failover, its seqs may have gone back.
            match timeout(limit, store.low_watermark(self.seq, up_to)).await {
                Ok(Ok(seq)) => self.seq = self.seq.max(seq.unwrap_or(0)),
                Ok(Err(_)) | Err(_) => *self = Self::default(),
            }
        }
        if self.claimed > self.seq {
            self.next.get_or_insert((self.claimed, Instant::now() + RAISE_EVERY));
        }
    }
}
