//! Keeps a worker's claims alive, and finds the claims that nobody will end.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::parts::Parts;
use crate::error::Result;
use crate::store::delivery::DeliveryRow;

const EVERY_MAX: Duration = Duration::from_secs(2);

pub(super) struct Heartbeat {
    parts: Arc<Parts>,
    /// `None` while a call is running.
    pub(super) next: Option<Instant>,
    /// The last call succeeded.
    pub(super) is_live: bool,
    /// Since when each dead worker's claim has been seen.
    orphans: BTreeMap<(i64, Option<i64>), Instant>,
}

impl Heartbeat {
    pub(super) fn new(parts: &Arc<Parts>, now: Instant) -> Self {
        Self { parts: Arc::clone(parts), next: Some(now), is_live: false, orphans: BTreeMap::new() }
    }

    fn every(&self) -> Duration {
        (self.parts.settings.lease / 5).min(EVERY_MAX)
    }

    pub(super) fn begin(
        &mut self,
        now: Instant,
    ) -> Option<impl Future<Output = Result<Vec<DeliveryRow>>> + use<>> {
        self.next.take_if(|at| *at <= now)?;
        let parts = Arc::clone(&self.parts);
        Some(
            async move { parts.deliveries.heartbeat(parts.id.as_str(), parts.settings.lease).await },
        )
    }

    /// Returns this worker's claims, and those to take from dead workers. An outage or a long write
    /// lock ends every lease, so a worker counts as dead only once it has had time to renew its own.
    pub(super) fn ended(
        &mut self,
        result: Result<Vec<DeliveryRow>>,
        now: Instant,
    ) -> Result<Vec<DeliveryRow>> {
        let every = self.every();
        (self.is_live, self.next) = (result.is_ok(), Some(now + every / 4));
        let (mut rows, earlier) = (result?, std::mem::take(&mut self.orphans));
        rows.retain(|row| {
            row.worker.is_some() || {
                let since = earlier.get(&(row.seq, row.claim)).copied().unwrap_or(now);
                self.orphans.insert((row.seq, row.claim), since);
                now > since + every
            }
        });
        if self.orphans.is_empty() {
            self.next = Some(now + every);
        }
        Ok(rows)
    }
}
