//! Splits a claim into the sequences of rows that must keep their order.

use std::collections::HashMap;

use crate::relay::policy::Hold;
use crate::store::ClaimedRow;

/// One sequence in total order; otherwise one per key or keyless row.
pub(super) fn sequences(rows: &[ClaimedRow], hold: Hold) -> Vec<Vec<&ClaimedRow>> {
    if hold != Hold::Key {
        return vec![rows.iter().collect()];
    }
    let (mut sequences, mut by_key) = (Vec::<Vec<_>>::new(), HashMap::new());
    for row in rows {
        let new = sequences.len();
        let index = row.key.as_deref().map_or(new, |key| *by_key.entry(key).or_insert(new));
        match sequences.get_mut(index) {
            Some(sequence) => sequence.push(row),
            None => sequences.push(vec![row]),
        }
    }
    sequences
}
