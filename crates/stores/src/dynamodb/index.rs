//! An in-memory index of one lane: the order, due times and holds of its messages, without bodies.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

use sendoff_core::store::Place;
use sendoff_core::time::Timestamp;

use super::rows::Row;

/// The most ready rows, and the most waiting rows, in one index.
pub(super) const ENTRIES_MAX: usize = 250_000;

/// What scheduling needs to know about a message.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) key: Option<Arc<str>>,
    /// The retry or due time. `None` for ready and quarantined rows.
    pub(super) wakes_at: Option<Timestamp>,
    /// The later of the send time and the due time.
    pub(super) since: Option<Timestamp>,
    pub(super) holds_key: bool,
    is_retrying: bool,
    /// A row that waits for its target has a retry time too, but no error.
    has_error: bool,
    is_quarantined: bool,
    /// The size of the body and headers.
    pub(super) message_bytes: usize,
    /// The size that a read of the row is billed for.
    row_bytes: usize,
}

impl Entry {
    pub(super) fn of(row: &Row) -> Self {
        let (due, retry) = (row.maybe_time("due_us"), row.maybe_time("retry_us"));
        let is_quarantined = row.maybe_text("quarantine_why").is_some();
        let body = usize::try_from(row.count("body_size")).unwrap_or(usize::MAX);
        Self {
            key: row.maybe_text("order_key").map(Arc::from),
            wakes_at: retry.or(due).filter(|_| !is_quarantined),
            since: due.max(row.maybe_time("sent_us")),
            holds_key: row.flag("holds_key"),
            is_retrying: retry.is_some(),
            has_error: row.maybe_text("last_error").is_some(),
            is_quarantined,
            message_bytes: body.saturating_add(row.maybe_text("headers_json").map_or(0, str::len)),
            row_bytes: row.size_bytes(),
        }
    }

    pub(super) fn place(&self, is_held: bool, now: Timestamp) -> Place {
        match self.wakes_at {
            _ if self.is_quarantined => Place::Quarantined,
            Some(at) if at > now && !self.is_retrying => Place::DueLater,
            _ if is_held => Place::Held,
            _ if self.is_retrying && self.has_error => Place::Retrying,
            _ => Place::Ready,
        }
    }

    pub(super) fn held_key(&self) -> Option<&Arc<str>> {
        self.key.as_ref().filter(|_| self.holds_key)
    }
}

/// Delayed, retrying and quarantined rows.
#[derive(Debug, Default)]
pub(super) struct Waiting {
    entries: BTreeMap<i64, Entry>,
    by_time: BTreeSet<(Timestamp, i64)>,
    holders: HashMap<Arc<str>, BTreeSet<i64>>,
    /// Some rows did not fit.
    pub(super) overflowed: bool,
    /// The first holder that did not fit. Its key is unknown, so it holds every key.
    omitted_holder: Option<i64>,
}

impl Waiting {
    pub(super) fn insert(&mut self, seq: i64, entry: Entry) {
        self.remove(seq);
        // Holders get extra room, so that delayed messages alone cannot block the lane.
        let capacity = if entry.held_key().is_some() { 2 * ENTRIES_MAX } else { ENTRIES_MAX };
        if self.entries.len() >= capacity {
            self.overflowed = true;
            if entry.held_key().is_some() {
                self.omitted_holder = Some(self.omitted_holder.map_or(seq, |first| first.min(seq)));
            }
            return;
        }
        self.by_time.extend(entry.wakes_at.map(|at| (at, seq)));
        if let Some(key) = entry.held_key() {
            self.holders.entry(Arc::clone(key)).or_default().insert(seq);
        }
        self.entries.insert(seq, entry);
    }

    pub(super) fn remove(&mut self, seq: i64) {
        let Some(entry) = self.entries.remove(&seq) else { return };
        if let Some(at) = entry.wakes_at {
            self.by_time.remove(&(at, seq));
        }
        if let Some(key) = entry.held_key()
            && let Some(seqs) = self.holders.get_mut(key)
            && seqs.remove(&seq)
            && seqs.is_empty()
        {
            self.holders.remove(key);
        }
    }

    pub(super) fn has_holders(&self) -> bool {
        !self.holders.is_empty()
    }

    /// The row that this one waits for. A delayed row that was never tried waits for any holder of
    /// its key; other rows wait only for earlier ones.
    pub(super) fn holder_of(&self, seq: i64, entry: &Entry) -> Option<i64> {
        let holders = self.holders.get(entry.key.as_ref()?).into_iter().flatten();
        let is_new = entry.wakes_at.is_some() && !entry.is_retrying;
        let mut first = holders.take(2).copied().chain(self.omitted_holder);
        first.find(|other| if is_new { *other != seq } else { *other < seq })
    }

    /// Rows that are neither held nor quarantined, earliest due first.
    pub(super) fn scheduled(&self) -> impl Iterator<Item = (Timestamp, i64, &Entry)> {
        self.by_time
            .iter()
            .filter_map(|(at, seq)| Some((*at, *seq, self.entries.get(seq)?)))
            .filter(|(_, seq, entry)| self.holder_of(*seq, entry).is_none())
    }
}

/// The ready rows that have been read so far, including held ones.
#[derive(Debug, Default)]
pub(super) struct Ready {
    entries: BTreeMap<i64, Entry>,
    /// Every row up to this seq is indexed, and no late commit is expected.
    pub(super) complete: i64,
}

impl Ready {
    /// Replaces the entries in `(after, through]`. Rows above `stable` may still commit late.
    pub(super) fn replace(
        &mut self,
        (after, through): (i64, i64),
        rows: &[(i64, Row)],
        stable: i64,
    ) {
        self.entries.extract_if((Excluded(after), Included(through)), |_, _| true).for_each(drop);
        self.entries.extend(rows.iter().map(|(seq, row)| (*seq, Entry::of(row))));
        if after <= self.complete {
            self.complete = self.complete.max(through.min(stable));
        }
    }

    /// Adds a row that no query has returned yet. The next query of its range replaces the entry.
    pub(super) fn insert(&mut self, seq: i64, entry: Entry) {
        self.entries.insert(seq, entry);
    }

    pub(super) fn remove(&mut self, seq: i64) {
        self.entries.remove(&seq);
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn above(&self, seq: i64) -> impl Iterator<Item = (i64, &Entry)> {
        self.entries.range((Excluded(seq), Unbounded)).map(|(seq, entry)| (*seq, entry))
    }

    /// Where to start a query for new rows above `after`. Empty ranges cost nothing to read, so it
    /// starts right after the last indexed row that can be skipped.
    pub(super) fn poll_from(&self, after: i64) -> i64 {
        self.entries.range(..=after.max(self.complete)).next_back().map_or(0, |(seq, _)| *seq)
    }
}

#[derive(Debug, Default)]
pub(super) struct Index {
    pub(super) ready: Ready,
    pub(super) waiting: Waiting,
}

impl Index {
    fn entries(&self) -> impl Iterator<Item = (&i64, &Entry)> {
        self.ready.entries.iter().chain(&self.waiting.entries)
    }

    pub(super) fn contains(&self, seq: i64) -> bool {
        self.ready.entries.contains_key(&seq) || self.waiting.entries.contains_key(&seq)
    }

    pub(super) fn places(&self, now: Timestamp) -> impl Iterator<Item = (&Entry, Place)> {
        self.entries().map(move |(seq, entry)| {
            (entry, entry.place(self.waiting.holder_of(*seq, entry).is_some(), now))
        })
    }

    /// The cost of reading every indexed row again.
    pub(super) fn row_bytes(&self) -> u64 {
        self.entries().map(|(_, entry)| entry.row_bytes as u64).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::{ENTRIES_MAX, Entry, Waiting};

    #[test]
    fn a_full_index_reports_it_and_keeps_key_order() {
        let keyed =
            |key: &str, holds_key| Entry { key: Some(key.into()), holds_key, ..Entry::default() };
        let max = i64::try_from(ENTRIES_MAX).unwrap();
        let entries = (0..2 * max - 1).map(|seq| (seq, Entry::default())).collect();
        let mut waiting = Waiting { entries, ..Waiting::default() };
        waiting.insert(3 * max, keyed("delayed", false));
        waiting.insert(4 * max, keyed("a", true));
        assert!(waiting.overflowed);
        assert_eq!(waiting.holder_of(i64::MAX, &keyed("a", false)), Some(4 * max));
        assert_eq!(waiting.holder_of(i64::MAX, &keyed("b", false)), None);
        waiting.insert(5 * max, keyed("b", true));
        assert_eq!(waiting.holder_of(i64::MAX, &keyed("b", false)), Some(5 * max));
        assert_eq!(waiting.holder_of(i64::MAX, &Entry::default()), None);
    }
}
