//! Keeps a key's later messages behind one that is quarantined.
//!
//! They cannot stay at the broker, which limits how many messages wait and for how long. So they are stored
//! in the quarantine too, as [held](crate::inbox::HELD) entries. The entries of a key form a line, and
//! only the first of a line is handled.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::queues::{Position, Work};
use super::{ConsumerStore, KeyOrder, Parts};
use crate::error::{Error, ErrorKind, Result};
use crate::inbox::{ConsumerName, FirstInLine, QuarantineEntry};
use crate::store::delivery::Line;

pub(super) struct Holds {
    name: ConsumerName,
    store: Arc<dyn ConsumerStore>,
    pub(super) is_enabled: bool,
    /// No other process quarantines messages while this one is active.
    is_only_reader: bool,
    /// Whether there was a line when this process became active. `None` until it has looked.
    found_line: Mutex<Option<bool>>,
    has_made_line: AtomicBool,
}

impl Holds {
    pub(super) fn of(parts: &Parts) -> Self {
        let keeps_order = parts.settings.order == KeyOrder::Kept;

        Self {
            name: parts.name.clone(),
            store: Arc::clone(&parts.store),
            is_enabled: parts.holds_keys
                && (keeps_order || parts.subscription.orders_keys_itself()),
            is_only_reader: keeps_order && !parts.subscription.divides_keys(),
            found_line: Mutex::default(),
            has_made_line: AtomicBool::new(false),
        }
    }

    /// Call it when this process becomes active, because another may have quarantined messages.
    pub(super) fn forget(&self) {
        *self.found_line() = None;
    }

    /// Whether an earlier message of the key is in the quarantine.
    pub(super) async fn must_wait(&self, work: &Work) -> Result<bool> {
        Ok(match (self.first_of_key(work).await?, work.position) {
            (None, _) => false,
            (Some(_), Position::Broker(_)) => true,
            (Some(first), Position::Quarantine(n)) => first.n < n,
        })
    }

    /// Whether the message comes from the quarantine only because it had to wait there.
    pub(super) async fn was_held(&self, work: &Work) -> bool {
        let Position::Quarantine(n) = work.position else { return false };
        matches!(self.first_of_key(work).await, Ok(Some(first)) if first.n == n && first.is_held)
    }

    /// Makes later messages wait for the stored entry. Call it before the message is acknowledged.
    pub(super) async fn add(
        &self,
        work: &Work,
        entry: &QuarantineEntry,
        is_held: bool,
    ) -> Result<()> {
        let Some(line) = self.line_of(work) else { return Ok(()) };
        self.has_made_line.store(true, Ordering::SeqCst);

        let is_found = self.store.put_in_line(entry, line, is_held).await?;
        if is_held && !is_found {
            return Err(Error::new(ErrorKind::NotFound, "holding a message")
                .detail("it was discarded with the quarantined ones"));
        }
        Ok(())
    }

    fn line_of(&self, work: &Work) -> Option<i64> {
        let key = work.message.key().filter(|_| self.is_enabled && work.undecodable.is_none())?;
        Some(Line::of(self.name.as_str(), key).0)
    }

    async fn first_of_key(&self, work: &Work) -> Result<Option<FirstInLine>> {
        let Some(line) = self.line_of(work) else { return Ok(None) };
        if !self.may_have_lines().await? {
            return Ok(None);
        }
        self.store.first_in_line(&self.name, line..=line).await
    }

    /// Spares the usual consumer, which has quarantined nothing, a query for each message.
    async fn may_have_lines(&self) -> Result<bool> {
        if !self.is_only_reader || self.has_made_line.load(Ordering::SeqCst) {
            return Ok(true);
        }

        let known = *self.found_line();
        if let Some(found_line) = known {
            return Ok(found_line);
        }

        let first = self.store.first_in_line(&self.name, i64::MIN..=i64::MAX).await?;
        *self.found_line() = Some(first.is_some());
        Ok(first.is_some())
    }

    fn found_line(&self) -> MutexGuard<'_, Option<bool>> {
        self.found_line.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
