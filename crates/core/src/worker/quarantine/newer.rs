//! Searches the outcomes for a newer message of a delivery's key that its subscriber has handled.
//!
//! No index has both the key and the subscriber. The search therefore reads the key's outcomes and the
//! subscriber's in turns. Either list has every match, so the shorter one ends the search.

use std::cmp::Ordering;
use std::collections::HashMap;

use crate::error::Result;
use crate::store::delivery::{DeliveryRow, DeliveryStore, EndedDelivery, HistoryOf, Turn};
use crate::time::Timestamp;

/// Most keys have few outcomes, so the pages start small and grow.
const FIRST_PAGE_ROWS: u32 = 200;
const PAGE_ROWS_MAX: u32 = 2_000;
/// How many outcomes are read from each of the two lists.
const OUTCOMES_MAX: u32 = 50_000;

/// The searches for one page of deliveries. Deliveries with the same subscriber and key share their reads.
pub(in crate::worker) struct NewerSearch<'a> {
    store: &'a dyn DeliveryStore,
    by_subscriber_and_key: HashMap<(String, String), Progress>,
}

#[derive(Default)]
struct Progress {
    of_key: Cursor,
    of_subscriber: Cursor,
    /// The subscriber's handled messages of the key, as far as they have been read.
    handled: Vec<EndedDelivery>,
}

/// A position in a list of outcomes, which is read newest first.
#[derive(Default)]
struct Cursor {
    rows_read: u32,
    /// The seq and the end time of the last outcome that was read.
    last: Option<(i64, Timestamp)>,
    is_at_end: bool,
}

impl<'a> NewerSearch<'a> {
    pub(in crate::worker) fn new(store: &'a dyn DeliveryStore) -> Self {
        Self { store, by_subscriber_and_key: HashMap::new() }
    }

    /// Whether a quarantined delivery may have been overtaken. Workers without `latest`
    /// do not mark what they overtake. Only their outcomes show it.
    pub(in crate::worker) async fn may_be_overtaken(&mut self, row: &DeliveryRow) -> Result<bool> {
        if !matches!(row.turn(), Turn::OutOfLine(_)) {
            return Ok(false);
        }

        // No worker can mark a delivery that has no line, so its outcomes must still be complete.
        if row.line.is_none() && row.age >= Some(self.store.history_retention(None).await?) {
            return Ok(true);
        }

        let is_newer = |ended: &EndedDelivery| match ended.sent_at.cmp(&row.sent_at) {
            // Messages of one transaction can share their time. An older one ends later only if it was requeued.
            Ordering::Equal => {
                row.quarantined_at.is_some_and(|at| ended.ended_at > at)
                    && ended.last_error.is_none()
            }
            order => order.is_gt(),
        };
        self.may_have_handled(row, is_newer).await
    }

    /// Whether a belated delivery may run after a newer message of its key. Either order alone can mislead:
    /// a clock can be set back, and a seq can be used again after a restore.
    pub(in crate::worker) async fn may_follow_newer(&mut self, row: &DeliveryRow) -> Result<bool> {
        let is_newer = |ended: &EndedDelivery| match ended.message_seq {
            Some(seq) => seq > row.message_seq && ended.sent_at >= row.sent_at,
            None => ended.sent_at > row.sent_at,
        };
        self.may_have_handled(row, is_newer).await
    }

    /// A search that reaches its limit returns true. The delivery is then quarantined for an operator to decide,
    /// whereas an outdated run could not be undone.
    async fn may_have_handled(
        &mut self,
        row: &DeliveryRow,
        is_newer: impl Fn(&EndedDelivery) -> bool,
    ) -> Result<bool> {
        let Some(key) = &row.names.key else { return Ok(false) };
        let progress =
            self.by_subscriber_and_key.entry((row.subscriber.clone(), key.clone())).or_default();

        while !progress.handled.iter().any(&is_newer) {
            if progress.of_key.has_passed(row) || progress.of_subscriber.has_passed(row) {
                return Ok(false);
            }

            if progress.of_subscriber.rows_read >= OUTCOMES_MAX {
                tracing::warn!(
                    event = "update_order_unknown",
                    subscriber = row.subscriber,
                    id = row.names.id,
                    "there are too many outcomes to search for a newer update, so the message counts as overtaken"
                );
                break;
            }

            progress.read_page(self.store, &row.subscriber, key).await?;
        }
        Ok(true)
    }
}

impl Progress {
    async fn read_page(
        &mut self,
        store: &dyn DeliveryStore,
        subscriber: &str,
        key: &str,
    ) -> Result<()> {
        let outcomes = if self.of_key.rows_read <= self.of_subscriber.rows_read {
            self.of_key.next_page(store, HistoryOf::Key(key)).await?
        } else {
            self.of_subscriber.next_page(store, HistoryOf::Subscriber(subscriber)).await?
        };

        self.handled.extend(outcomes.into_iter().filter(|ended| {
            ended.subscriber == subscriber
                && ended.names.key.as_deref() == Some(key)
                && ended.outcome == EndedDelivery::HANDLED
        }));
        Ok(())
    }
}

impl Cursor {
    /// Whether the list has no unread outcome of a message that is newer than this delivery.
    fn has_passed(&self, row: &DeliveryRow) -> bool {
        let predates_row = |(_, ended_at): (i64, Timestamp)| {
            ended_at.checked_add(DeliveryRow::CLOCK_ERROR).is_ok_and(|latest| latest < row.sent_at)
        };
        self.is_at_end || self.last.is_some_and(predates_row)
    }

    async fn next_page(
        &mut self,
        store: &dyn DeliveryStore,
        list: HistoryOf<'_>,
    ) -> Result<Vec<EndedDelivery>> {
        let rows_left = OUTCOMES_MAX.saturating_sub(self.rows_read);
        let rows_max = self.rows_read.clamp(FIRST_PAGE_ROWS, PAGE_ROWS_MAX).min(rows_left);
        let before = self.last.map_or(i64::MAX, |(seq, _)| seq);
        let outcomes = store.history(list, before, rows_max).await?;

        self.rows_read += rows_max;
        self.last = outcomes.last().map(|ended| (ended.seq, ended.ended_at));
        self.is_at_end = outcomes.len() < rows_max as usize;
        Ok(outcomes)
    }
}
