//! Writes publish results.
//!
//! A published row is deleted even if the lease was lost. Other results move the row to the waiting
//! partition, in a transaction that checks the lease. Transactions that check the same row
//! conflict, so each lane runs one at a time. A result that cannot be written does not stop the
//! others.

use std::collections::BTreeMap;

use futures_util::future::{join_all, try_join_all};
use sendoff_core::lane::Lane;
use sendoff_core::store::{Outcome, PublishResult, QuarantineReason, RelayId, Settled};
use sendoff_core::{Error, ErrorKind, Result};

use super::cache::AT_ONCE;
use super::error::is_outage;
use super::index::Entry;
use super::lease::{fence, lane_key};
use super::notice::Notice;
use super::rows::{Key, Row, micros, number, text};
use super::send::{ready, sort_key, waiting};
use super::sql::{self, PARTITION};
use super::store::{DynamoDbStore, later};
use super::table::{Action, Ended, Expression, TransactItem, pause};

const OPERATION: &str = "settling messages";
/// Attempts of a transaction whose rows another call is changing.
const TRIES_MAX: u32 = 6;

/// The lease under which a group of results was produced.
#[derive(Clone, Copy)]
struct Lease<'a> {
    relay: &'a str,
    lane: Lane,
    epoch: i64,
    is_current: bool,
}

impl DynamoDbStore {
    pub(super) async fn settle_all(
        &self,
        relay: &RelayId,
        results: &[PublishResult],
    ) -> Result<Settled> {
        let (relay, lanes) = (relay.as_str(), self.lanes().await?);
        let mut groups: BTreeMap<(Lane, i64), Vec<&PublishResult>> = BTreeMap::new();
        for result in results {
            groups.entry((result.lane, result.epoch)).or_default().push(result);
        }
        let mut writes = Vec::new();
        for (&(lane, epoch), group) in &groups {
            let is_current = lanes.iter().any(|one| one.is_leased_to(relay, lane, epoch));
            writes.push(self.settle_lane(Lease { relay, lane, epoch, is_current }, group));
        }
        let mut settled = Settled::default();
        for lane in join_all(writes).await {
            let lane = lane?;
            settled.published += lane.published;
            settled.fenced.extend(lane.fenced);
        }
        settled.fenced.sort_unstable();
        Ok(settled)
    }

    async fn settle_lane(&self, lease: Lease<'_>, results: &[&PublishResult]) -> Result<Settled> {
        let (mut published, mut failed) = (Vec::new(), Vec::new());
        for result in results {
            match result.outcome {
                Outcome::Published { .. } => published.push(*result),
                // Holds are derived, not stored.
                Outcome::Held => {}
                _ => failed.push(*result),
            }
        }
        let published = self.delete_published(lease, &published).await;
        let fenced = if lease.is_current {
            self.move_failed(lease, &failed).await?
        } else {
            results.iter().map(|result| result.seq).collect()
        };
        Ok(Settled { published: published?, fenced, released: 0 })
    }

    /// Returns how many rows were deleted.
    async fn delete_published(&self, lease: Lease<'_>, results: &[&PublishResult]) -> Result<u64> {
        let (mut count, mut result) = (0_u32, Ok(()));
        for batch in results.chunks(AT_ONCE) {
            let deleted = join_all(batch.iter().map(|one| self.delete_message(lease, one))).await;
            let is_down = deleted.iter().all(|one| one.as_ref().is_err_and(is_outage));
            for one in deleted {
                result = result.and(one.map(|existed| count += u32::from(existed)));
            }
            if is_down {
                break;
            }
        }
        let increment =
            Expression::with(sql::ADD_PUBLISHED, vec![(":count", number(count.into()))]);
        // Retrying the settlement would not restore the count, because the rows are gone.
        if count > 0
            && let Err(error) =
                self.table.update(OPERATION, &lane_key(lease.lane), &increment, None).await
        {
            tracing::warn!(%error, count, "could not update the count of published messages");
        }
        result.map(|()| count.into())
    }

    async fn delete_message(&self, lease: Lease<'_>, result: &PublishResult) -> Result<bool> {
        let (lane, seq) = (lease.lane, result.seq);
        let is_same = |id: &str| Expression::with(sql::IS_MESSAGE, vec![(":id", text(id))]);
        let condition = result.id.as_deref().map(is_same);
        let key = Key::new(ready(lane), sort_key(seq));
        let mut row = self.table.delete_if(OPERATION, &key, condition.as_ref()).await?;
        if row.is_none() {
            let key = Key::new(waiting(lane), sort_key(seq));
            row = self.table.delete_if(OPERATION, &key, condition.as_ref()).await?;
            if !lease.is_current {
                self.notify(lane, Notice::Waiting(vec![seq])).await;
            }
        }
        if row.is_none() && self.row_at(lane, seq).await?.is_some() {
            // Another message has this seq.
            return Ok(false);
        }
        {
            let index = &mut self.cache(lane).state.lock().await.index;
            index.ready.remove(seq);
            index.waiting.remove(seq);
        }
        let Some(row) = row else { return Ok(false) };
        if let Err(error) = self.forget_body(&row).await {
            tracing::warn!(%error, seq, "could not delete the body of a published message");
        }
        Ok(true)
    }

    /// Reads the row with this seq from the ready or the waiting partition.
    async fn row_at(&self, lane: Lane, seq: i64) -> Result<Option<Row>> {
        for partition in [ready(lane), waiting(lane)] {
            if let Some(row) =
                self.table.get(OPERATION, &Key::new(partition, sort_key(seq))).await?
            {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }

    /// Returns the seqs that were fenced.
    async fn move_failed(&self, lease: Lease<'_>, results: &[&PublishResult]) -> Result<Vec<i64>> {
        let (mut fenced, mut written) = (Vec::new(), Ok(()));
        let mut batches: Vec<_> = results.chunks(AT_ONCE).rev().collect();
        while let Some(batch) = batches.pop() {
            match self.move_batch(lease, batch).await {
                Ok(true) => {}
                Ok(false) => fenced.extend(batch.iter().map(|result| result.seq)),
                Err(error) if is_outage(&error) => return Err(error),
                // One row may be the cause, or the batch may be too large.
                Err(_) if batch.len() > 1 => batches.extend(batch.chunks(1).rev()),
                Err(error) => written = Err(error),
            }
        }
        written.map(|()| fenced)
    }

    /// Moves rows in one transaction. Returns `false` if the lease was lost.
    async fn move_batch(&self, lease: Lease<'_>, batch: &[&PublishResult]) -> Result<bool> {
        let lane = lease.lane;
        for tries in 0..TRIES_MAX {
            let rows = try_join_all(batch.iter().map(|one| self.row_at(lane, one.seq))).await?;
            let (mut parts, mut moved) = (vec![fence(lease.relay, lane, lease.epoch)], Vec::new());
            for (result, row) in batch.iter().zip(rows) {
                let Some(row) = row else { continue };
                let from = row.key()?;
                let row = self.changed(row, &result.outcome).with(PARTITION, text(waiting(lane)));
                moved.push((result.seq, Entry::of(&row)));
                let (key, mut condition) = (row.key()?, Some(Expression::plain(sql::IS_THERE)));
                if key != from {
                    parts.push(TransactItem {
                        key: from,
                        action: Action::Delete,
                        condition: condition.take(),
                    });
                }
                parts.push(TransactItem { key, action: Action::Put(row), condition });
            }
            if moved.is_empty() {
                return Ok(true);
            }
            let mut state = self.cache(lane).state.lock().await;
            // The transaction may commit even if this call fails or is cancelled.
            state.stale.extend(moved.iter().map(|(seq, _)| *seq));
            match self.table.transact(OPERATION, &parts).await? {
                Ended::Done => {
                    for (seq, entry) in moved {
                        state.stale.remove(&seq);
                        state.index.ready.remove(seq);
                        state.index.waiting.insert(seq, entry);
                    }
                    return Ok(true);
                }
                Ended::ConditionFailed(0) => return Ok(false),
                Ended::ConditionFailed(_) | Ended::Contended => drop(state),
            }
            tokio::time::sleep(pause(tries)).await;
        }
        Err(Error::new(ErrorKind::Conflict, OPERATION).subject(&self.table.address))
    }

    fn changed(&self, mut row: Row, outcome: &Outcome) -> Row {
        let flag = aws_sdk_dynamodb::types::AttributeValue::Bool;
        match outcome {
            Outcome::Retry { after, error, attempts, holds } => {
                row.set("attempt_count", number(i64::from(*attempts)));
                row.set("retry_us", micros(later(self.now(), *after)));
                row.set("last_error", text(error));
                row.set("holds_key", flag(*holds));
            }
            Outcome::Quarantined { reason, error, holds } => {
                row.0.remove("retry_us");
                row.set("quarantine_why", text(reason.as_str()));
                // A settlement may be repeated, and must count once.
                if row.maybe_number("quarantined_us").is_none() {
                    row.set("quarantined_us", micros(self.now()));
                    if !matches!(reason, QuarantineReason::Undecodable | QuarantineReason::NoRoute)
                    {
                        let before = row.maybe_number("attempt_count").unwrap_or(0);
                        row.set("attempt_count", number(before.saturating_add(1)));
                    }
                }
                row.set("last_error", text(error));
                row.set("holds_key", flag(*holds));
            }
            // This store has no pauses. A message whose target is unavailable is retried.
            Outcome::Parked { .. } => {
                row.set("retry_us", micros(later(self.now(), std::time::Duration::from_secs(1))));
                row.set("holds_key", flag(true));
            }
            Outcome::Published { .. } | Outcome::Held => {}
        }
        row
    }
}
