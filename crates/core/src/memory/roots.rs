//! Fetches that read each topic root separately: [`crate::store::Reading::Roots`].

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use super::fetch::FetchBuffer;
use super::row::{RowIndex, Stored};
use super::state::State;
use crate::lane::Lane;
use crate::store::{FetchResult, Share};
use crate::time::Timestamp;

/// For each root, the earliest creation time and lowest seq among the omitted ready rows.
#[derive(Default)]
struct Omitted<'a>(HashMap<&'a str, (Timestamp, i64)>);

impl<'a> Omitted<'a> {
    fn leave(&mut self, row: &'a Stored) {
        if matches!(row.index(), RowIndex::Ready) {
            let (created_at, seq) = self.0.entry(root_of(row)).or_insert((row.created_at, row.seq));
            (*created_at, *seq) = (row.created_at.min(*created_at), row.seq.min(*seq));
        }
    }

    /// Whether a waiting row may be returned. It must not overtake rows sent before it or, if it is
    /// newly due, before then.
    fn joins(&self, row: &Stored) -> bool {
        row.key().is_none()
            || self.0.get(root_of(row)).is_none_or(|(created_at, seq)| {
                *seq > row.seq && (row.retry_at.is_some() || *created_at > row.due_since())
            })
    }
}

fn root_of(row: &Stored) -> &str {
    crate::message::root_of(&row.plain.topic)
}

impl State {
    /// Fetches rows round-robin: the first of each root, then the second, and so on.
    pub(super) fn fetch_roots(
        &self,
        mut buffer: FetchBuffer<'_>,
        known: &HashSet<i64>,
        share: Share,
    ) -> FetchResult {
        let request = buffer.request;
        let mut response = FetchResult::default();
        let mut left = Omitted::default();
        for waiting in [false, true] {
            if !(if waiting { request.waiting } else { request.ready }) {
                continue;
            }
            (buffer.kind_rows, buffer.waiting) = (0, waiting);
            let mut shares: HashMap<&str, (usize, usize)> = HashMap::new();
            let mut first = Vec::new();
            for row in self.due(&buffer, &mut response.next_due_in) {
                if waiting && !left.joins(row) {
                    continue;
                }
                let (rows, bytes) = shares.entry(root_of(row)).or_default();
                *bytes = bytes.saturating_add(row.size_bytes());
                if *rows == share.rows_max || (*rows > 0 && *bytes > share.bytes_max) {
                    // Omit this root's later rows too.
                    (*rows, response.truncated) = (share.rows_max, true);
                    left.leave(row);
                    continue;
                }
                if !known.contains(&row.seq) {
                    first.push((*rows, row.seq));
                }
                *rows += 1;
            }
            first.sort_unstable();
            let mut is_full = false;
            for row in first.iter().filter_map(|(_, seq)| self.rows.get(seq)) {
                is_full = is_full || !buffer.take(row, self.blocker_of(row).is_some());
                if is_full {
                    response.truncated = true;
                    left.leave(row);
                }
            }
        }
        response.horizon = (request.ready && !response.truncated).then(|| self.horizon());
        response.rows = buffer.rows;
        response
    }

    /// Returns the due rows of the basket's kind, in order, and updates `next_due_in`.
    fn due(&self, buffer: &FetchBuffer<'_>, next_due_in: &mut Option<Duration>) -> Vec<&Stored> {
        let (waiting, now) = (buffer.waiting, buffer.now);
        let after: HashMap<Lane, i64> =
            buffer.request.lanes.iter().map(|l| (l.lane, l.after)).collect();
        let mut due: Vec<(Option<Timestamp>, &Stored)> = Vec::new();
        for row in self.rows.values() {
            let Some(after) = after.get(&row.lane) else { continue };
            match row.index() {
                RowIndex::Ready if !waiting && row.seq > *after => due.push((None, row)),
                RowIndex::Waiting(at) if waiting && at <= now => due.push((Some(at), row)),
                RowIndex::Waiting(at) if waiting => {
                    let wait = Duration::try_from(at.duration_since(now)).unwrap_or_default();
                    *next_due_in = Some(next_due_in.map_or(wait, |w| w.min(wait)));
                }
                _ => {}
            }
        }
        due.sort_unstable_by_key(|(at, row)| (*at, row.seq));
        due.into_iter().map(|(_, row)| row).collect()
    }
}
