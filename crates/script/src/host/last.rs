//! Holds back a put with `last = true` until the earlier puts of its call are written.
//!
//! Each put keeps its object's ordering key, so keys cannot order them. Instead each one records a
//! receipt in the store, and a last put is postponed until it finds them all.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use sendoff_core::step::{ItemQuery, PAGE_MAX, StepStore};
use sendoff_core::store::Place;
use sendoff_core::{Message, PublishError, Result};
use tokio::time::{Instant, timeout};

use super::outages::postponed;
use super::records::{self, HOST};
use crate::draft::PutOrder;

/// A last put that has to wait longer than this is quarantined.
const RECEIPT_LIFETIME: Duration = Duration::from_hours(30 * 24);
/// The first wait. The relay lengthens later ones.
const WAIT: Duration = Duration::from_millis(150);
/// Limits the rate and duration of lookups, because some stores scan the outbox to find a message.
const LOOKUP_EVERY: Duration = Duration::from_secs(1);

/// The receipts of one tenant's ordered puts.
#[derive(Debug)]
pub(super) struct Receipts {
    tenant: String,
    store: Arc<dyn StepStore>,
    looked_up_at: Mutex<Instant>,
}

impl Receipts {
    pub(super) fn new(tenant: &str, store: &Arc<dyn StepStore>) -> Self {
        let (tenant, store) = (tenant.to_owned(), Arc::clone(store));
        Self { tenant, store, looked_up_at: Mutex::new(Instant::now()) }
    }

    /// Runs `write` when it is the message's turn.
    pub(super) async fn in_order(
        &self,
        message: &Message,
        write: impl Future<Output = Result<(), PublishError>>,
    ) -> Result<(), PublishError> {
        let Some(order) = PutOrder::of(message) else { return write.await };
        let key = self.key(&order.id(order.index));
        // After a crash, a document must not appear again behind its marker.
        if self.exists(&key).await.map_err(unavailable)? {
            return Ok(());
        }
        if order.is_last
            && let Some(missing) = self.first_missing(&order).await.map_err(unavailable)?
        {
            return Err(self.explain_wait(message.source(), &order.id(missing)).await);
        }
        write.await?;
        records::put(&*self.store, key, "true".to_owned(), RECEIPT_LIFETIME)
            .await
            .map_err(unavailable)
    }

    fn key(&self, id: &str) -> Vec<u8> {
        format!("written\0{}\0{id}", self.tenant).into_bytes()
    }

    async fn exists(&self, key: &[u8]) -> Result<bool> {
        Ok(records::get(&*self.store, key).await?.is_some())
    }

    /// The index of the first earlier put that has no receipt.
    async fn first_missing(&self, order: &PutOrder<'_>) -> Result<Option<usize>> {
        let mut query = ItemQuery { prefix: self.key(order.call), after: None, limit: PAGE_MAX };
        let mut snapshot = self.store.snapshot().await?;
        let mut index = 0;
        while index < order.index {
            let page = snapshot.items(HOST, &query).await?;
            if page.is_empty() {
                return Ok(Some(index));
            }
            for item in page.into_iter().take(order.index - index) {
                if item.key != self.key(&order.id(index)) {
                    return Ok(Some(index));
                }
                index += 1;
                query.after = Some(item.key);
            }
        }
        Ok(None)
    }

    /// Postpones the last put, or fails it if the put `id` will never be written.
    async fn explain_wait(&self, source: &str, id: &str) -> PublishError {
        let place = self.place(source, id).await;
        // The put may have finished since the receipts were read.
        if place == Some(Place::Gone) && matches!(self.exists(&self.key(id)).await, Ok(false)) {
            return PublishError::permanent(format!(
                "it must follow the put {id}, which was discarded or is more than 30 days old"
            ));
        }
        let state = if place == Some(Place::Quarantined) { ", which is quarantined" } else { "" };
        postponed(WAIT, &format!("waiting for the put {id} of the same call{state}"))
    }

    /// Where a message is, if that can be looked up now.
    async fn place(&self, source: &str, id: &str) -> Option<Place> {
        {
            let mut last = self.looked_up_at.lock().unwrap_or_else(PoisonError::into_inner);
            if last.elapsed() < LOOKUP_EVERY {
                return None;
            }
            *last = Instant::now();
        }
        let finding = self.store.outbox_admin()?.find(id, Some(source));
        let found = timeout(LOOKUP_EVERY, finding).await.ok()?.ok()?;
        // The outbox forgets ids in the end.
        Some(found.first().map_or(Place::Gone, |status| status.place))
    }
}

#[expect(clippy::needless_pass_by_value, reason = "it is handed to `map_err`")]
fn unavailable(error: sendoff_core::Error) -> PublishError {
    PublishError::unreachable(error.to_string())
}
