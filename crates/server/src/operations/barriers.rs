//! Lists barriers, retries and aborts batches, and summarises a reconciliation.

use sendoff_core::backend::Store;
use sendoff_core::barrier::{AckedBatch, Answer, BarrierId, Change, Changed, Status, members};
use sendoff_core::store::delivery::{BatchAction, BatchCommand};
use sendoff_core::{Error, ErrorKind, Result};
use serde::Serialize;
use utoipa::ToSchema;

/// A page of a tenant's barriers, and the id after which the next page starts.
pub async fn list(
    store: &Store,
    tenant: &str,
    after: Option<&str>,
    limit: u32,
) -> Result<(Vec<Status>, Option<String>)> {
    let barriers = store.barriers()?.barriers(tenant, after, limit).await?;
    let last = barriers.last().filter(|_| barriers.len() >= limit as usize);
    let next_after = last.map(|last| last.id.clone());
    Ok((barriers, next_after))
}

/// What a retry has changed, in the batch and its descendants.
#[derive(Debug, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Retried {
    pub id: String,
    /// How many members had failed or were missing
    pub reopened: u64,
    /// How many quarantined messages and deliveries run again
    pub requeued: u64,
}

/// Runs an ended batch's failed members again.
pub async fn retry(store: &Store, id: &BarrierId) -> Result<Answer<Retried>> {
    let done =
        members::retry(&*store.barriers()?, &*store.admin(), &*store.deliveries()?, id).await?;
    Ok(done.map(|done| Retried {
        id: id.id().to_owned(),
        reopened: done.reopened,
        requeued: done.requeued,
    }))
}

/// Cancels a batch, and signals its running handlers.
pub async fn abort(store: &Store, id: &BarrierId) -> Result<Answer<Changed>> {
    const OPERATION: &str = "aborting the batch";
    // This comes first, so that a role that may only cancel changes nothing.
    store.deliveries()?.subscribers().await?;
    if !id.tenant().is_empty() {
        return Err(Error::invalid(OPERATION, "a batch cannot have a tenant"));
    }
    let changed = store.barriers()?.change_barrier(id, &Change::Cancel).await?;
    if changed.is_ok() {
        // The command is applied here, because an operator's role may not send it.
        let command = BatchCommand::new(BatchAction::Abort, id.id(), Vec::new(), None).message()?;
        let applied = store.outbox().attend(&command).await;
        applied
            .map_err(|error| Error::new(ErrorKind::Unexpected, OPERATION).detail(error.detail()))?;
    }
    Ok(changed)
}

/// What a barrier's probe found.
#[derive(Debug, Serialize, ToSchema)]
pub struct Reconciled {
    complete: bool,
    duplicate: u64,
    id: String,
    refused: u64,
    remaining: Option<u64>,
    pub(crate) resolved: u64,
}

impl Reconciled {
    pub fn new(id: &BarrierId, found: &AckedBatch) -> Self {
        Self {
            complete: found.complete,
            duplicate: found.duplicates(),
            id: id.id().to_owned(),
            refused: found.refused(),
            remaining: found.remaining,
            resolved: found.resolved(),
        }
    }
}
