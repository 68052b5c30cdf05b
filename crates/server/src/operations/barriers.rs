//! Lists barriers and summarises a reconciliation.

use sendoff_core::Result;
use sendoff_core::backend::Store;
use sendoff_core::barrier::{AckedBatch, BarrierId, Status};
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
