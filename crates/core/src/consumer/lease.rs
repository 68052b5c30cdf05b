//! The lease that makes one process of a consumer its owner.
//!
//! A process that reads for several consumers needs the lease of each.

use std::collections::{BTreeMap, BTreeSet};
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
    claims: BTreeMap<ConsumerName, Claim>,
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
            claims: BTreeMap::new(),
            address: parts.subscription.address().to_owned(),
            address_claim: None,
            mismatches: 0,
        }
    }

    /// Acquires or extends the consumers' leases, and returns whether this process has them all.
    pub(super) async fn renew(&mut self, consumers: &BTreeSet<ConsumerName>) -> Result<bool> {
        let held = self.hold_in_order(consumers).await;
        self.progress
            .update(|status| status.lease_failure = held.as_ref().err().map(ToString::to_string));
        held
    }

    /// A process keeps no lease that comes after one that it lacks, so two never wait for each other.
    async fn hold_in_order(&mut self, consumers: &BTreeSet<ConsumerName>) -> Result<bool> {
        let mut renewed = BTreeSet::new();
        for name in consumers {
            let Some(claim) = self.hold(name, LEASE_ID, self.claims.get(name)).await? else {
                self.claims.remove(name);
                break;
            };
            self.claims.insert(name.clone(), claim);
            renewed.insert(name);
        }

        let unwanted = self.claims.extract_if(.., |name, _| !renewed.contains(name));
        for (_, claim) in Vec::from_iter(unwanted) {
            let _ = self.store.release(&claim).await;
        }
        Ok(renewed.len() == consumers.len())
    }

    /// Warns if this process stands by for an owner that reads something else.
    pub(super) async fn compare_addresses(&mut self) -> Result<()> {
        let id = format!("{LEASE_ID}.{}", hex::encode(Sha256::digest(&self.address)));
        self.address_claim = self.hold(&self.name, &id, self.address_claim.as_ref()).await?;

        let is_standby = self.claims.is_empty();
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
                "standing by for a process that has another URL; \
                 to read several URLs, give each its own consumer name"
            );
        }
        self.store.release(&claim).await.map(drop)
    }

    /// A claim that cannot be released expires.
    pub(super) async fn release(self) {
        for claim in self.claims.values().chain(&self.address_claim) {
            let _ = self.store.release(claim).await;
        }
    }

    async fn hold(
        &self,
        name: &ConsumerName,
        id: &str,
        held: Option<&Claim>,
    ) -> Result<Option<Claim>> {
        let Some(claim) = held else {
            return self.store.claim(name, id, self.duration).await;
        };

        let is_extended = self.store.extend(claim, self.duration).await?;
        Ok(is_extended.then(|| claim.clone()))
    }
}
