//! A worker's part in batches, besides the reports that the store sends with its results.

use std::collections::BTreeMap;

use crate::store::delivery::{Change, Update};
use crate::worker::setup::Setup;

/// Logs the members that were skipped, and wakes the relay for any reports.
pub(super) fn stored(setup: &Setup, updates: &[Update]) {
    let mut skipped = BTreeMap::new();
    for member in updates
        .iter()
        .filter(|one| one.change == Change::Skip)
        .filter_map(|one| one.member.as_ref())
    {
        skipped.entry(&member.batch).or_insert((0_usize, &member.id)).0 += 1;
    }
    for (barrier, (deliveries, first_id)) in skipped {
        tracing::warn!(
            event = "members_skipped",
            barrier,
            deliveries,
            first_id,
            "skipped members that were cancelled, or whose batch was"
        );
    }
    if updates.iter().any(|one| one.member.is_some()) {
        setup.wake.wake();
    }
}
