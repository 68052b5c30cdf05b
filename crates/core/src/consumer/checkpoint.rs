//! A subscription's position, kept in the consumer's store for brokers that do not keep it.
//!
//! A RabbitMQ stream keeps no position. NATS moves its own past a message at `max_deliver`, and we do not
//! change a team's limit. Their subscriptions save a checkpoint each second, in the inbox's table
//! of claims.

use std::sync::{Arc, Weak};
use std::time::Duration;

use sha2::{Digest, Sha256};
use tokio::time::{Instant, sleep};

use super::{BulkStep, ConsumerStore, KeyOrder, Parts, Sink};
use crate::error::Result;
use crate::inbox::ConsumerName;

/// The reserved prefix keeps checkpoints apart from users' claim ids.
const ID_PREFIX: &str = "$sendoff.checkpoint.";
const SAVE_EVERY: Duration = Duration::from_secs(1);
/// An unchanged checkpoint is saved again well within the shortest inbox retention.
const RENEW_EVERY: Duration = Duration::from_secs(20);
/// The longest that a store keeps one.
const TTL_MAX: Duration = Duration::from_secs(366 * 86_400);

/// A consumer's checkpoints.
#[doc(hidden)]
#[derive(Debug, Clone)]
pub struct Checkpoints {
    consumer: ConsumerName,
    /// It knows who else may read the queue. A strong reference would form a cycle with the subscription.
    step: Option<Weak<dyn BulkStep>>,
    store: Arc<dyn ConsumerStore>,
    has_one_reader: bool,
    database_id: Option<String>,
}

impl Checkpoints {
    pub(super) fn of(parts: &Parts, database_id: Option<String>) -> Self {
        let step = match &parts.sink {
            Sink::Single(_) => None,
            Sink::Bulk(step) => Some(Arc::downgrade(step)),
        };

        Self {
            consumer: parts.name.clone(),
            step,
            store: Arc::clone(&parts.store),
            has_one_reader: parts.settings.order == KeyOrder::Kept,
            database_id,
        }
    }

    /// This consumer, followed by the others that read its queue.
    fn readers(&self) -> Vec<ConsumerName> {
        let step = self.step.as_ref().and_then(Weak::upgrade);
        let mut others = step.map(|step| step.sharers()).unwrap_or_default();
        others.remove(&self.consumer);

        std::iter::once(self.consumer.clone()).chain(others).collect()
    }

    /// Whether only one process of the consumer reads at a time.
    #[must_use]
    pub fn has_one_reader(&self) -> bool {
        self.has_one_reader
    }

    /// See [`InboxAdmin::database_id`](crate::inbox::InboxAdmin::database_id).
    #[must_use]
    pub fn database_id(&self) -> Option<&str> {
        self.database_id.as_deref()
    }

    /// The checkpoint of this name. It lasts for a year after it was last saved.
    #[must_use]
    pub fn lasting(&self, name: &str) -> Checkpoint {
        let id = format!("{ID_PREFIX}{}", hex::encode(Sha256::digest(name)));
        Checkpoint { owner: self.clone(), id, ttl: TTL_MAX }
    }

    /// A checkpoint that expires when the inbox could no longer detect the duplicates after it.
    ///
    /// # Errors
    /// If the database fails.
    pub async fn expiring_with_inbox(&self, name: &str) -> Result<Checkpoint> {
        let ttl = self.store.inbox_retention().await?.min(TTL_MAX);
        Ok(Checkpoint { ttl, ..self.lasting(name) })
    }
}

/// A text of up to 36 bytes. It may lag, because the inbox drops what is then read again.
#[doc(hidden)]
#[derive(Debug, Clone)]
pub struct Checkpoint {
    owner: Checkpoints,
    id: String,
    ttl: Duration,
}

impl Checkpoint {
    /// Returns the value that was saved last.
    ///
    /// # Errors
    /// If the database fails.
    pub async fn load(&self) -> Result<Option<String>> {
        for reader in self.owner.readers() {
            let saved = self.owner.store.load_checkpoint(&reader, &self.id).await?;
            if saved.is_some() {
                return Ok(saved);
            }
        }
        Ok(None)
    }

    /// Replaces the value for every reader of the queue.
    ///
    /// # Errors
    /// If the database fails.
    pub async fn save(&self, value: &str) -> Result<()> {
        for reader in self.owner.readers() {
            self.owner.store.save_checkpoint(&reader, &self.id, value, self.ttl).await?;
        }
        Ok(())
    }

    /// Saves the current value as it changes. Runs until it is dropped.
    pub async fn keep_saving(self, current: impl Fn() -> Option<String>) {
        let mut saved = None;
        let mut renew_at = Instant::now();

        loop {
            sleep(SAVE_EVERY).await;
            let Some(value) = current() else { continue };
            if saved.as_ref() == Some(&value) && Instant::now() < renew_at {
                continue;
            }

            match self.save(&value).await {
                Ok(()) => {
                    saved = Some(value);
                    renew_at = Instant::now() + RENEW_EVERY;
                }
                Err(error) => tracing::debug!(%error, "failed to save a checkpoint; will retry"),
            }
        }
    }
}
