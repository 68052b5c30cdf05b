//! Implements [`sendoff_core::step`] on DynamoDB. A commit has three phases:
//!
//! 1. **Validate.** Repeat the handler's reads and evaluate its barrier operations. If anything
//!    differs, the step ends without writing.
//! 2. **Commit.** One `TransactWriteItems` holds every write that fits, conditional on those reads.
//!    The rest is staged beforehand, and takes effect only if the transaction commits.
//! 3. **Finish.** Move the staged rows into place and send continuations. This is idempotent; after
//!    a crash, the message's redelivery or the sweep completes it.
//!
//! The outbox is in the same table, because writing directly to a queue would be a dual write.
//!
//! We rejected independent writes (not atomic), replaying whole steps from an intent log (their conditions
//! no longer hold) and global secondary indexes (eventually consistent, and a cost on every write).

mod assemble;
mod snapshot;
mod validate;

use assemble::{Assembled, Purpose};
use async_trait::async_trait;
use sendoff_core::barrier::{AckBatch, BarrierId, MemberAnswer};
use sendoff_core::step::{
    Item, ItemQuery, KEY_BYTES_MAX, PAGE_BYTES_MAX, PAGE_MAX, Step, StepEnd, StepSnapshot,
    StepStore,
};
use sendoff_core::store::OutboxAdmin;
use sendoff_core::{Error, ErrorKind, Result};
use validate::Validation;

use super::error::is_oversized;
use super::rows::{Key, Row};
use super::sql::{ENDS, ITEM_VALUE, ITEM_VERSION, SORT};
use super::store::DynamoDbStore;
use super::table::{Ended, Range, pause};

const OPERATION: &str = "committing a step";
const READING: &str = "reading for a step";
/// Attempts of a step whose reads are outdated by the time of its transaction.
const TRIES_MAX: u32 = 8;
/// Items per query, since each may be of the maximum size.
const ITEMS_AT_ONCE: usize = 64;

#[async_trait]
impl StepStore for DynamoDbStore {
    fn outbox_admin(&self) -> Option<&dyn OutboxAdmin> {
        Some(self)
    }

    fn barrier_operations_max(&self) -> Option<usize> {
        Some(assemble::ACTS_MAX)
    }

    /// DynamoDB has no snapshots. Each read sees current data, and the commit validates the reads.
    async fn snapshot<'a>(&'a self) -> Result<Box<dyn StepSnapshot + 'a>> {
        Ok(Box::new(snapshot::Reads(self)))
    }

    async fn commit(&self, step: &Step) -> Result<StepEnd> {
        assemble::check(step)?;
        let mut assembled = None;
        let ended = self.try_commit(step, &mut assembled).await;
        // After an error the transaction may have committed, so the staged rows must stay.
        if let (Ok(StepEnd::Repeated | StepEnd::Conflict(_)), Some(prepared)) = (&ended, &assembled)
        {
            self.forget(prepared).await;
        }
        ended
    }

    async fn keep_refused(&self, batch: &AckBatch, answers: &[MemberAnswer]) -> Result<()> {
        self.record_evidence(batch, answers).await
    }

    /// The table's TTL deletes expired items. This finishes the work of crashed calls.
    async fn sweep_items(&self, _rows_max: u32) -> Result<u64> {
        let journals = self.sweep_journals().await;
        journals.and(self.sweep_dispatches().await).map(|()| 0)
    }
}

impl DynamoDbStore {
    async fn try_commit(
        &self,
        step: &Step,
        prepared: &mut Option<assemble::Prepared>,
    ) -> Result<StepEnd> {
        let mut check_large = true;
        for tries in 0..TRIES_MAX {
            if let Some(handled) = &step.handled
                && self.is_admitted(handled).await?
            {
                self.finish(&barriers_of(step), None).await?;
                return Ok(StepEnd::Repeated);
            }
            let validated = match self.validate(step).await? {
                Validation::Ended(end) => return Ok(end),
                Validation::Holds(validated) => validated,
            };
            if prepared.is_none() {
                *prepared = Some(self.prepare(step).await?);
            }
            let Some(ready) = prepared.as_ref() else { continue };
            let Assembled { parts, purposes, barriers } =
                self.assemble(step, &validated, ready, check_large)?;
            self.write_staged(&barriers).await?;
            let ended = match parts.as_slice() {
                [] => Ended::Done,
                parts => match self.table.transact(OPERATION, parts).await {
                    // Items that are only checked may count towards the size limit.
                    Err(error) if check_large && is_oversized(&error) => {
                        check_large = false;
                        continue;
                    }
                    ended => ended?,
                },
            };
            match ended {
                Ended::Done => {
                    self.enqueued(&ready.queued).await;
                    self.finish(&barriers.finish, ready.journal.as_ref()).await?;
                    return Ok(StepEnd::Committed);
                }
                Ended::ConditionFailed(index) => match purposes.get(index) {
                    Some(Purpose::Message(id)) => return self.duplicate(id, ready).await,
                    Some(Purpose::Seq) => {
                        self.forget(ready).await;
                        *prepared = None;
                    }
                    Some(Purpose::Changed) | None => {}
                },
                Ended::Contended => {}
            }
            tokio::time::sleep(pause(tries)).await;
        }
        Err(Error::new(ErrorKind::Conflict, OPERATION)
            .subject(&self.table.address)
            .detail(format!("conflicted with other writes {TRIES_MAX} times")))
    }

    async fn duplicate(&self, id: &str, prepared: &assemble::Prepared) -> Result<StepEnd> {
        self.forget(prepared).await;
        Err(Error::new(ErrorKind::Duplicate, OPERATION)
            .subject(&self.table.address)
            .detail(format!("the message {id} was sent before")))
    }

    /// Deletes the staged rows of an uncommitted step.
    async fn forget(&self, prepared: &assemble::Prepared) {
        if let Err(error) = self.forget_prepared(prepared).await {
            tracing::debug!(%error, "could not delete the unused staged rows of an uncommitted step");
        }
    }

    /// Does the work that follows the transaction. Its order does not matter.
    async fn finish(&self, barriers: &[BarrierId], journal: Option<&Row>) -> Result<()> {
        if let Some(journal) = journal {
            self.release(&journal.key()?).await?;
        }
        self.finish_barriers(barriers).await
    }

    /// Returns an item unless it is absent or expired.
    pub(super) async fn item_of(&self, tenant: &str, key: &[u8]) -> Result<Option<Item>> {
        if !is_storable(key) {
            return Ok(None);
        }
        let row = self.table.get(READING, &item_key(tenant, key)).await?;
        let row = row.filter(|row| row.maybe_time(ENDS).is_none_or(|expiry| expiry > self.now()));
        row.map(|row| read_item(&row)).transpose()
    }

    /// Returns a page of items.
    pub(super) async fn items_of(&self, tenant: &str, query: &ItemQuery) -> Result<Vec<Item>> {
        let limit = usize::try_from(query.limit.clamp(1, PAGE_MAX)).unwrap_or(1);
        let (end, now) = (query.end(), self.now());
        if query.prefix.len() > KEY_BYTES_MAX {
            return Ok(Vec::new());
        }
        let (mut found, mut bytes, mut after) = (Vec::new(), 0, query.after.clone());
        if let Some(after) = &mut after {
            // No key is longer, so truncating the cursor does not change the result.
            after.truncate(KEY_BYTES_MAX);
        }
        loop {
            let range =
                Range { prefix: &query.prefix, after: after.as_deref(), end: end.as_deref() };
            let wanted = (limit - found.len()).min(ITEMS_AT_ONCE);
            let rows = self.table.query(READING, &item_partition(tenant), range, wanted).await?;
            let full = rows.len() == wanted;
            for row in &rows {
                if row.maybe_time(ENDS).is_none_or(|expiry| expiry > now) {
                    let item = read_item(row)?;
                    bytes += item.value.len();
                    found.push(item);
                }
                if bytes >= PAGE_BYTES_MAX {
                    return Ok(found);
                }
            }
            after = rows.last().map(|row| row.bytes(SORT).map(<[u8]>::to_vec)).transpose()?;
            if !full || found.len() >= limit || after.is_none() {
                return Ok(found);
            }
        }
    }
}

/// Returns whether DynamoDB accepts `key` as a sort key.
fn is_storable(key: &[u8]) -> bool {
    !key.is_empty() && key.len() <= KEY_BYTES_MAX
}

/// Isolates tenants: no other rows use this partition, and scripts choose only the sort key.
fn item_partition(tenant: &str) -> String {
    format!("i/{tenant}")
}

fn item_key(tenant: &str, key: &[u8]) -> Key {
    Key::new(item_partition(tenant), key)
}

fn read_item(row: &Row) -> Result<Item> {
    Ok(Item {
        key: row.bytes(SORT)?.to_vec(),
        value: row.text(ITEM_VALUE)?.to_owned(),
        version: row.text(ITEM_VERSION)?.to_owned(),
    })
}

/// Returns the barriers that a step operates on.
fn barriers_of(step: &Step) -> Vec<BarrierId> {
    let mut ids: Vec<BarrierId> =
        step.acts.iter().map(|operation| operation.id().clone()).collect();
    ids.sort_unstable();
    ids.dedup();
    ids
}
