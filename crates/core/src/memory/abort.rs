//! The in-memory requests to abort a message.

use async_trait::async_trait;

use super::delivery::MemoryDeliveries;
use super::lines::names;
use super::row::Stored;
use super::state::State;
use super::tables::{DeliveryTables, StoredAbort};
use crate::error::Result;
use crate::message::RESERVED_PREFIX;
use crate::store::delivery::{Abort, AbortStore, Change, DeliveryRow, MessageNames};
use crate::time::Timestamp;

#[async_trait]
impl AbortStore for MemoryDeliveries {
    async fn pending_aborts(&self, after_id: &str, rows_max: u32) -> Result<Vec<Abort>> {
        let state = self.lock()?.0;
        let pending = state.deliveries.pending_aborts().filter(|one| *one.names.id > *after_id);

        let aborts = pending.take(rows_max as usize).map(|stored| Abort {
            names: stored.names.clone(),
            sent_at: stored.sent_at,
            is_deleted: stored.due_at.is_some(),
            is_over: !state.has_message(stored),
        });
        Ok(aborts.collect())
    }

    async fn aborted_deliveries(&self, ids: &[&str]) -> Result<Vec<DeliveryRow>> {
        let (state, now) = self.lock()?;
        let tables = &state.deliveries;

        let unclaimed = tables.rows.values().filter(|row| row.claim.is_none());
        let rows = unclaimed.filter(|row| ids.contains(&&*row.names.id)).map(|row| DeliveryRow {
            is_applied: state.applied_at(row).is_some(),
            ..tables.read(row, 0, now)
        });
        Ok(rows.filter(|row| row.is_aborted).collect())
    }

    async fn settle_aborts(&self, aborts: &[(&Abort, Vec<&str>)]) -> Result<()> {
        let (mut state, now) = self.lock()?;
        let tables = &mut state.deliveries;

        for (abort, subscribers) in aborts {
            let stored = tables.aborts.get_mut(&identity(&abort.names, abort.sent_at));
            let Some(stored) = stored.filter(|stored| stored.settled_at.is_none()) else {
                continue;
            };
            stored.settled_at = Some(now);

            let deleted = stored.as_delivery();
            for subscriber in subscribers {
                let row = DeliveryRow { subscriber: (*subscriber).to_owned(), ..deleted.clone() };
                tables.record_outcome(row, &Change::Skip, now);
            }
        }
        Ok(())
    }
}

pub(super) fn identity(names: &MessageNames, sent_at: Timestamp) -> (String, String, Timestamp) {
    (names.id.clone(), names.source.clone(), sent_at)
}

impl StoredAbort {
    pub(super) fn as_delivery(&self) -> DeliveryRow {
        DeliveryRow { names: self.names.clone(), sent_at: self.sent_at, ..DeliveryRow::default() }
    }
}

impl DeliveryTables {
    pub(super) fn pending_aborts(&self) -> impl Iterator<Item = &StoredAbort> {
        self.aborts.values().filter(|stored| stored.settled_at.is_none())
    }

    pub(super) fn aborted_at(&self, names: &MessageNames, sent_at: Timestamp) -> Option<Timestamp> {
        if self.aborts.is_empty() {
            return None;
        }
        self.aborts.get(&identity(names, sent_at)).map(|stored| stored.requested_at)
    }
}

impl State {
    /// The requests for each unfinished message with this source and id. `own` has the caller's uncommitted messages.
    /// `is_deleted` says whether its commit will delete the message from the outbox.
    pub(super) fn find_abortable(
        &self,
        own: &[Stored],
        source: &str,
        id: &str,
        is_deleted: bool,
        now: Timestamp,
    ) -> Vec<StoredAbort> {
        let request = |names, sent_at| StoredAbort {
            names,
            sent_at,
            due_at: None,
            message_seq: None,
            requested_at: now,
            settled_at: None,
        };

        let in_outbox = self.rows.values().chain(own).filter(|row| {
            row.plain.id == id && row.plain.source == source && self.awaits_subscribers(row)
        });
        let of_messages = in_outbox.map(|row| {
            let sent_at = if is_deleted { row.created_at } else { row.due_since() };
            StoredAbort {
                due_at: row.plain.due_at.filter(|_| is_deleted),
                message_seq: Some(row.seq),
                ..request(names(row, 0), sent_at)
            }
        });

        let deliveries = self.deliveries.rows.values().filter(|row| {
            row.names.id == id && row.names.source == source && row.give_up.is_none()
        });
        of_messages.chain(deliveries.map(|row| request(row.names.clone(), row.sent_at))).collect()
    }

    fn awaits_subscribers(&self, row: &Stored) -> bool {
        let registry = self.deliveries.registry();
        let is_unused = registry.topics.is_empty() && self.relays.is_empty() && self.published == 0;
        let is_taken = registry.iter().any(|(name, _)| registry.takes(name, &row.plain.topic));

        (is_taken || is_unused)
            && !row.plain.topic.starts_with(RESERVED_PREFIX)
            && !self.deliveries.fanned_out.contains(&row.seq)
    }

    fn has_message(&self, abort: &StoredAbort) -> bool {
        let tables = &self.deliveries;
        let is_in_outbox = abort
            .message_seq
            .is_some_and(|seq| self.rows.contains_key(&seq) && !tables.fanned_out.contains(&seq));

        let has_delivery = tables.rows.values().any(|row| {
            row.give_up.is_none()
                && row.sent_at == abort.sent_at
                && row.names.id == abort.names.id
                && row.names.source == abort.names.source
        });
        is_in_outbox || has_delivery
    }
}
