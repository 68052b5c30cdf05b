//! The lease that makes one process of a consumer its owner.

use std::sync::Arc;
use std::time::Duration;

use sha2::{Digest, Sha256};

use super::{ConsumerProgress, ConsumerStore, Parts};
use crate::error::Result;
use crate::inbox::{Claim, ConsumerName};

/// The reserved prefix keeps it apart from users' claim ids.
const LEASE_ID: &str = "$sendoff.consumer";
/// A single check may fall between the two claims of an owner that is starting or stopping.
const MISMATCHES_MIN: u32 = 3;

pub(super) struct Lease {
    name: ConsumerName,
    store: Arc<dyn ConsumerStore>,
    duration: Duration,
    progress: ConsumerProgress,
    claim: Option<Claim>,
    /// The owner also claims its address. A standby that can claim its own has a different one.
    address: String,
    address_claim: Option<Claim>,
    mismatches: u32,
}

impl Lease {
    pub(super) fn of(parts: &Parts) -> Self {
        Self {
            name: parts.name.clone(),
            store: Arc::clone(&parts.store),
            duration: parts.settings.lease,
            progress: parts.progress.clone(),
            claim: None,
            address: parts.subscription.address().to_owned(),
            address_claim: None,
            mismatches: 0,
        }
    }

    /// Acquires or extends the lease, and returns whether this process has it.
    pub(super) async fn renew(&mut self) -> Result<bool> {
        let held = self.hold(LEASE_ID, self.claim.as_ref()).await;
        self.progress
            .update(|status| status.lease_failure = held.as_ref().err().map(ToString::to_string));

        self.claim = held?;
        Ok(self.claim.is_some())
    }

    /// Warns if this process stands by for an owner that reads something else.
    pub(super) async fn compare_addresses(&mut self) -> Result<()> {
        let id = format!("{LEASE_ID}.{}", hex::encode(Sha256::digest(&self.address)));
        self.address_claim = self.hold(&id, self.address_claim.as_ref()).await?;

        let is_standby = self.claim.is_none();
        let Some(claim) = self.address_claim.take_if(|_| is_standby) else {
            self.mismatches = 0;
            return Ok(());
        };

        self.mismatches = self.mismatches.saturating_add(1);
        if self.mismatches == MISMATCHES_MIN {
            tracing::warn!(
                event = "consumer_name_reused",
                consumer = self.name.as_str(),
                from = self.address,
                "standing by for a process that has another URL, or a version before 0.1.6; \
                 to read several URLs, give each its own consumer name"
            );
        }
        self.store.release(&claim).await.map(drop)
    }

    /// A claim that cannot be released expires.
    pub(super) async fn release(self) {
        for claim in self.claim.iter().chain(&self.address_claim) {
            let _ = self.store.release(claim).await;
        }
    }

    async fn hold(&self, id: &str, held: Option<&Claim>) -> Result<Option<Claim>> {
        let Some(claim) = held else {
            return self.store.claim(&self.name, id, self.duration).await;
        };

        let is_extended = self.store.extend(claim, self.duration).await?;
        Ok(is_extended.then(|| claim.clone()))
    }
}
