//! Deletes expired barriers and repairs inconsistent ones.

use crate::barrier::members::Lifetimes;
use crate::barrier::{BarrierId, BarrierState, plain};
use crate::error::Result;
use crate::memory::delivery::MemoryDeliveries;
use crate::memory::shared::Shared;
use crate::memory::state::Pair;
use crate::memory::store::MemoryStore;

impl MemoryStore {
    /// Deletes up to `rows_max` members of expired barriers, and their headers once empty, and
    /// repairs stuck open barriers. Skips the sweep if a transaction holds the barrier lock.
    /// Returns the number of members deleted.
    pub(in crate::memory) async fn sweep_barriers(&self, rows_max: u32) -> Result<u64> {
        if Lifetimes::default().before_sweep(&MemoryDeliveries(self.shared.clone())).await.is_err()
        {
            return Ok(0);
        }
        let (swept, stuck) = self.shared.sweep_barriers(rows_max);
        for id in stuck {
            let mut transaction = self.begin();
            let mut ledger = transaction.ledger().await?;
            let marks = ledger.marks();
            let done = plain::repair(&mut ledger, &id).await;
            ledger.end(marks, done)?;
            transaction.commit().await?;
        }
        Ok(swept)
    }
}

impl Shared {
    fn sweep_barriers(&self, rows_max: u32) -> (u64, Vec<BarrierId>) {
        let Ok(mut tables) = self.barriers.try_lock() else { return (0, Vec::new()) };
        let (now, state) = (self.now(), self.lock());
        let tables = &mut *tables;
        let (mut swept, mut empty, mut stuck) = (0, Vec::new(), Vec::new());
        for (no, barrier) in &mut tables.barriers {
            let header = &barrier.header;
            let stands = header.continuation_id.as_ref().is_some_and(|id| {
                let pair = (id.clone(), crate::barrier::Continuation::SOURCE.to_owned());
                matches!(state.pairs.get(&pair), Some(Pair::Committed { seq: Some(_), .. }))
                    || state.deliveries.has(&pair.1, id)
            });
            let is_last = tables.ids.get(&header.id) == Some(no);
            if !is_last || (header.expires_at <= now && !stands) {
                while swept < u64::from(rows_max) && barrier.members.pop_first().is_some() {
                    swept += 1;
                }
                if barrier.members.is_empty() {
                    empty.push(*no);
                }
            } else if header.state == BarrierState::Open
                && header.sealed
                && barrier.pending.is_empty()
            {
                stuck.push(header.id.clone());
            }
        }
        for no in empty {
            if let Some(barrier) = tables.barriers.remove(&no)
                && tables.ids.get(&barrier.header.id) == Some(&no)
            {
                tables.ids.remove(&barrier.header.id);
            }
        }
        (swept, stuck)
    }
}
