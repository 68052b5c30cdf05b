//! Keeps key order on a store that cannot see a sender between reserving a seq and writing its row.
//!
//! Fetches may have passed such a seq by the time its row commits. The key's next message is sent after
//! that commit, so a search that follows its fetch finds the earlier row. The lane is then read again.

use std::collections::BTreeSet;

use crate::error::Result;
use crate::lane::Lane;
use crate::relay::Parts;
use crate::relay::lanes::order::Window;
use crate::relay::lanes::watermark::NO_READY_ROWS;
use crate::store::{FetchRequest, FetchResult, LaneCursor};

/// The search that follows one fetch.
#[derive(Debug, Default)]
pub(super) struct Passed {
    /// The rows that the relay has, if the store needs the search.
    known: Option<Vec<i64>>,
    /// The cursors just below the rows that fetches have passed.
    pub(super) found: Vec<LaneCursor>,
}

impl Passed {
    pub(super) fn new(parts: &Parts, request: &FetchRequest, window: &Window) -> Self {
        let known = parts.store.hides_stalled_senders().then(|| {
            let highest = starts(request).map(|from| from.after).max().unwrap_or(0);
            let mut known = window.known(&starts(request).map(|from| (from.lane, 0)).collect());
            known.retain(|seq| *seq <= highest);
            known
        });
        Self { known, found: Vec::new() }
    }

    pub(super) async fn search(
        &mut self,
        parts: &Parts,
        request: &FetchRequest,
        fetched: &FetchResult,
    ) -> Result<()> {
        let Some(known) = self.known.as_ref().filter(|_| !fetched.rows.is_empty()) else {
            return Ok(());
        };

        let lanes = ordered_lanes(request, fetched, parts.is_strict());
        if !lanes.is_empty() {
            self.found = parts.store.passed_rows(&lanes, known).await?;
        }
        Ok(())
    }
}

/// The lanes whose read skips some ready rows.
fn starts(request: &FetchRequest) -> impl Iterator<Item = LaneCursor> {
    request.lanes.iter().copied().filter(|from| from.after > 0 && from.after != NO_READY_ROWS)
}

/// Those of them in which a fetched row could overtake another.
fn ordered_lanes(
    request: &FetchRequest,
    fetched: &FetchResult,
    is_strict: bool,
) -> Vec<LaneCursor> {
    let keyed = fetched.rows.iter().filter(|row| row.key.is_some());
    let keyed: BTreeSet<Lane> = keyed.map(|row| row.lane).collect();

    starts(request).filter(|from| is_strict || keyed.contains(&from.lane)).collect()
}
