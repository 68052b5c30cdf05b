//! In per-key order, lets claims pass rows that wait for a retry, so that they cannot fill every
//! batch.
//!
//! A key stays unpublished while any of its rows is excluded, and all exclusions end together.

use std::collections::HashSet;
use std::time::Duration;

use tokio::time::Instant;

use super::publish::{Delivered, End};
use crate::store::{Claimed, Excluded};

/// Every claim sends the list to the database.
const EXCLUDED_MAX: usize = 10_000;

#[derive(Default)]
pub(super) struct Bypass {
    pub(super) excluded: Excluded,
    /// When the first and the last rows were excluded.
    span: Option<(Instant, Instant)>,
}

impl Bypass {
    /// Excludes a claim's unfinished rows if they are at least half of it. Returns whether the next
    /// claim will reach further.
    pub(super) fn exclude(&mut self, claimed: &dyn Claimed, delivered: &[Delivered]) -> bool {
        let finished = delivered.iter().filter(|one| !matches!(one.end, End::Failed { .. }));
        let finished: HashSet<i64> = finished.map(|one| one.seq).collect();
        let Excluded { rows, keys } = &mut self.excluded;
        let before = rows.len();
        if finished.len() * 2 > claimed.rows().len() || before >= EXCLUDED_MAX {
            return false;
        }
        for row in claimed.rows().iter().filter(|row| !finished.contains(&row.seq)) {
            let Some(name) = claimed.row_name(row.seq) else { continue };
            rows.insert(name);
            keys.extend(row.key.as_deref().map(str::to_owned));
        }
        let (has_grown, now) = (rows.len() > before, Instant::now());
        if has_grown {
            self.span = Some((self.span.map_or(now, |(first, _)| first), now));
        }
        has_grown
    }

    pub(super) fn is_active(&self) -> bool {
        self.span.is_some()
    }

    /// Ends the exclusions once the other rows have had as much time as it took to reach them.
    pub(super) fn end_if_due(&mut self, poll: Duration) {
        if self.span.is_some_and(|(first, last)| last.elapsed() >= poll.max(last - first)) {
            *self = Self::default();
        }
    }
}
