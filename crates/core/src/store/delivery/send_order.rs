//! Revisits quarantined deliveries in the order in which they were sent.
//!
//! A delivery that rejoins its line gets a new seq. A scan that requeued as it went would therefore lose
//! the order of a key, and could meet the same delivery again and again.

use std::collections::BTreeSet;

use super::{DeliveryFilter, DeliveryRow, DeliveryState, DeliveryStore};
use crate::error::Result;

/// Small enough that workers hardly notice the write of one page.
const PAGE: u32 = 200;

/// The original and the present seq of each selected delivery.
#[derive(Default)]
pub(crate) struct SendOrder(BTreeSet<(i64, i64)>);

impl SendOrder {
    pub(crate) fn add<'a>(&mut self, rows: impl IntoIterator<Item = &'a DeliveryRow>) {
        self.0.extend(rows.into_iter().map(|row| (row.original_seq(), row.seq)));
    }

    /// Reads the next selected deliveries that are still quarantined. Returns `None` after the last page.
    pub(crate) async fn next_page(
        &mut self,
        store: &dyn DeliveryStore,
        behind_max: u32,
    ) -> Result<Option<Vec<DeliveryRow>>> {
        if self.0.is_empty() {
            return Ok(None);
        }

        let filter = DeliveryFilter {
            seqs: (0..PAGE).map_while(|_| self.0.pop_first()).map(|(_, seq)| seq).collect(),
            state: Some(DeliveryState::Quarantined),
            behind_max,
            ..DeliveryFilter::first(PAGE)
        };
        let mut rows = store.list(&filter).await?;

        rows.sort_by_key(DeliveryRow::original_seq);
        Ok(Some(rows))
    }
}
