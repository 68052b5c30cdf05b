//! Messages that were read from the slot and are neither published nor stored. It does no I/O.
//!
//! Two rules keep a key in order across the queue and the outbox, also after a crash:
//!
//! 1. A message is stored only with or after all earlier queued messages of its key.
//! 2. A message is offered to the relay only while the outbox has no message of its key.
//!
//! A message that is ordered by topic has that as its key. Once quarantined, or behind a quarantined
//! message, it falls back to its own key, so that the rest of the topic continues.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use sendoff_core::lane::Lane;
use sendoff_core::store::{Age, AgeFrom, Outcome, PublishFailure, Row};
use tokio::time::Instant;

use super::spill::{self, Record};
use crate::postgres::wire::Time;

/// The relay sees the slot as one more lane, with sequence numbers above the outbox's.
pub(super) const LANE: Lane = Lane(u16::MAX);
pub(super) const FIRST_SEQ: i64 = 1 << 62;

/// Reading pauses at either limit.
const ROWS_MAX: usize = 8_192;
const BYTES_MAX: usize = 16 << 20;
/// With this many keys in the outbox, every key is assumed to be there.
pub(super) const KEYS_MAX: usize = 10_000;
/// How long a message waits for its key to leave the outbox before following it there. Without
/// this wait, a busy key would never leave.
const KEY_WAIT: Duration = Duration::from_millis(500);
/// A lag causes a spill only if a message has waited this long: catching up directly is cheaper.
const OVERFLOW_WAIT: Duration = Duration::from_secs(3);
/// After this many recalls, messages are stored although the relay still has them.
const RECALLS_MAX: u8 = 2;

/// Identifies a change by its transaction's commit LSN and its place in that transaction.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    pub(super) lsn: i64,
    pub(super) ordinal: i64,
}

impl Position {
    pub(super) fn first(lsn: i64) -> Self {
        Self { lsn, ordinal: 0 }
    }

    /// Reads a checkpoint's positions, which are stored as pairs of numbers.
    pub(super) fn list<T: FromIterator<Self>>(numbers: &[i64]) -> T {
        numbers.as_chunks().0.iter().map(|&[lsn, ordinal]| Self { lsn, ordinal }).collect()
    }
}

pub(super) struct Change {
    pub(super) position: Position,
    pub(super) xid: u32,
    /// Time from the commit until the server sent it.
    pub(super) age: Duration,
    pub(super) record: Record,
}

struct Entry {
    change: Change,
    key: Option<Arc<str>>,
    size_bytes: usize,
    read_at: Instant,
    /// The relay may be publishing it.
    offered: bool,
    /// It goes to the outbox, and is not offered again.
    spills: bool,
    recalls: u8,
}

/// What one transaction writes.
pub(super) struct Checkpoint {
    pub(super) records: Vec<Record>,
    seqs: Vec<i64>,
    /// Ascending. All changes before the last are done, except those listed.
    pub(super) positions: Vec<Position>,
    /// The commit time of the oldest change that is not done.
    pub(super) oldest: Option<Time>,
    pub(super) published: i64,
}

#[derive(Default)]
pub(super) struct Queue {
    entries: BTreeMap<i64, Entry>,
    bytes: usize,
    pushed: i64,
    /// The lane's epoch. A change makes the relay drop the messages it has queued.
    epoch: i64,
    /// Every change before this has been pushed.
    read: Position,
    /// Checkpoints are exact up to here, so that no message is stored twice.
    exact_to: Position,
    /// Changes before `exact_to` that an earlier session left undone, until they are read again.
    unread: BTreeSet<Position>,
    /// A superset of our keys in the outbox. `None` stands for all keys.
    stored_keys: Option<HashSet<Arc<str>>>,
    /// Changes committed before this LSN spill, to free WAL.
    overflow_lsn: i64,
    /// Every change spills, because retention and global order need rows.
    pub(super) spills_all: bool,
    /// So does the fan-out to subscribers.
    pub(super) is_subscribed: bool,
    /// Messages published since the last checkpoint.
    pub(super) published: i64,
    /// The transaction that reading waits to become visible, and since when.
    pub(super) invisible: Option<(u32, Instant)>,
}

fn is_stored(keys: Option<&HashSet<Arc<str>>>, entry: &Entry) -> bool {
    entry.key.is_some() && keys.is_none_or(|keys| entry.is_among(keys))
}

impl Entry {
    fn is_among(&self, keys: &HashSet<Arc<str>>) -> bool {
        !keys.is_empty()
            && (self.key.as_ref().is_some_and(|key| keys.contains(key)) || self.is_own_among(keys))
    }

    fn is_own_among(&self, keys: &HashSet<Arc<str>>) -> bool {
        self.change.record.own_key().is_some_and(|key| keys.contains(key))
    }

    fn use_own_key(&mut self) {
        if std::mem::take(&mut self.change.record.by_topic) {
            self.key = self.change.record.key().map(Arc::from);
        }
    }
}

impl Queue {
    /// Forgets the session. Sequence numbers are not reused, so its late results match nothing.
    pub(super) fn clear(&mut self) {
        let epoch = self.epoch + i64::from(!self.is_empty());
        *self = Self { pushed: self.pushed, spills_all: self.spills_all, epoch, ..Self::default() };
    }

    /// Continues from a checkpoint, with the slot at `lsn`.
    pub(super) fn resume(&mut self, lsn: i64, mut positions: BTreeSet<Position>) {
        self.read = Position::first(lsn);
        self.exact_to = positions.pop_last().unwrap_or_default();
        self.unread = positions.split_off(&self.read);
    }

    fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.len() >= ROWS_MAX || self.bytes >= BYTES_MAX
    }

    /// Adds the changes up to `read`. Returns whether any cannot be offered to the relay.
    pub(super) fn push(&mut self, changes: Vec<Change>, read: Position) -> bool {
        let (read_at, mut diverted) = (Instant::now(), false);
        for change in changes {
            if change.position < self.exact_to && !self.unread.contains(&change.position) {
                continue;
            }
            let payload = &change.record.payload;
            let spills = self.spills_all
                || self.is_subscribed
                || change.position.lsn < self.overflow_lsn
                || payload.due_at().is_some();
            let size_bytes = payload.size_bytes();
            self.bytes += size_bytes;
            self.pushed += 1;
            let key = change.record.key().map(Arc::from);
            let entry =
                Entry { change, key, size_bytes, read_at, offered: false, spills, recalls: 0 };
            diverted |= spills || is_stored(self.stored_keys.as_ref(), &entry);
            self.entries.insert(FIRST_SEQ + self.pushed, entry);
        }
        self.read = read;
        self.unread = self.unread.split_off(&read);
        diverted
    }

    /// Returns the next rows for the relay, and whether a limit left some out. `known` is what the
    /// relay has, in ascending order.
    pub(super) fn offer(
        &mut self,
        known: &[i64],
        rows_max: usize,
        bytes_max: usize,
    ) -> (Vec<Row>, bool) {
        let (mut rows, mut bytes, mut more) = (Vec::new(), 0, false);
        let (mut known, mut spilling, now) =
            (known.iter().peekable(), HashSet::new(), Instant::now());
        for (seq, entry) in &mut self.entries {
            while known.next_if(|known| *known < seq).is_some() {}
            entry.offered = known.peek() == Some(&seq);
            if entry.spills {
                spilling.extend(entry.key.clone());
            }
            if more
                || entry.offered
                || entry.spills
                || is_stored(self.stored_keys.as_ref(), entry)
                || entry.is_among(&spilling)
            {
                continue;
            }
            bytes += entry.size_bytes;
            more = rows.len() >= rows_max || (bytes > bytes_max && !rows.is_empty());
            if !more {
                entry.offered = true;
                rows.push(Row {
                    seq: *seq,
                    lane: LANE,
                    key: entry.key.clone(),
                    attempts: 0,
                    blocker: false,
                    // Keeps it out of the outbox's low watermarks, and always in `known`.
                    waiting: true,
                    age: Age {
                        so_far: entry.change.age + (now - entry.read_at),
                        from: AgeFrom::Commit,
                    },
                    content: entry.change.record.payload.content(),
                });
            }
        }
        (rows, more)
    }

    /// Records a publish result. Returns whether the message now has to be stored.
    pub(super) fn settle(&mut self, seq: i64, outcome: &Outcome) -> bool {
        if matches!(outcome, Outcome::Published { .. }) {
            self.published += i64::from(self.remove(seq));
            return false;
        }
        let Some(entry) = self.entries.get_mut(&seq) else { return false };
        (entry.change.record.outcome, entry.spills) = (Some(outcome.clone()), true);
        if matches!(outcome, Outcome::Quarantined { .. }) {
            entry.use_own_key();
        }
        true
    }

    pub(super) fn record_failure(&mut self, failure: PublishFailure) {
        if let Some(entry) = self.entries.get_mut(&failure.seq) {
            entry.change.record.failure = Some(Box::new(failure));
        }
    }

    fn remove(&mut self, seq: i64) -> bool {
        let Some(entry) = self.entries.remove(&seq) else { return false };
        self.bytes -= entry.size_bytes;
        true
    }

    /// Spills everything before `lsn` if publishing is stuck. Returns whether that starts now.
    pub(super) fn overflow(&mut self, lsn: i64) -> bool {
        let starts = self.entries.values().next().is_some_and(|first| {
            first.change.position.lsn >= self.overflow_lsn
                && first.read_at.elapsed() >= OVERFLOW_WAIT
        });
        if starts {
            self.overflow_lsn = lsn;
            self.entries.values_mut().for_each(|entry| entry.spills = true);
        }
        starts
    }

    /// The epoch for a lease renewal. It changes to recall spilling messages from the relay, which
    /// would otherwise publish both copies.
    pub(super) fn renew(&mut self) -> i64 {
        let mut recalls = false;
        for entry in self.entries.values_mut() {
            if entry.spills && entry.offered && entry.change.record.outcome.is_none() {
                (entry.recalls, recalls) = (entry.recalls.saturating_add(1), true);
            }
        }
        self.epoch += i64::from(recalls);
        self.epoch
    }

    /// How long a message has been waiting for its key to leave the outbox.
    pub(super) fn key_wait(&self) -> Option<Duration> {
        let waits = |entry: &&Entry| !entry.spills && is_stored(self.stored_keys.as_ref(), entry);
        self.entries.values().find(waits).map(|entry| entry.read_at.elapsed())
    }

    /// Takes the keys that the outbox has now. No checkpoint may have run since they were read.
    pub(super) fn set_stored_keys(&mut self, mut keys: HashSet<Arc<str>>) {
        if let Some(ours) = &self.stored_keys {
            keys.retain(|key| ours.contains(key));
        }
        self.stored_keys = Some(keys);
    }

    /// Chooses the next messages to store.
    pub(super) fn select(&mut self) -> Vec<i64> {
        let follow = self
            .key_wait()
            .is_some_and(|wait| wait >= KEY_WAIT || self.is_full() || self.stored_keys.is_none());
        let (mut seqs, mut bytes, mut staying) = (Vec::new(), 0, HashSet::new());
        if !follow && !self.entries.values().any(|entry| entry.spills) {
            return seqs;
        }
        for (seq, entry) in &mut self.entries {
            let follows = is_stored(self.stored_keys.as_ref(), entry);
            let is_held = self.stored_keys.as_ref().is_some_and(|keys| entry.is_own_among(keys));
            let record = &entry.change.record;
            let is_free =
                !entry.offered || record.outcome.is_some() || entry.recalls >= RECALLS_MAX;
            let is_wanted = entry.spills || (follow && follows);
            let waits =
                if is_held { entry.is_own_among(&staying) } else { entry.is_among(&staying) };
            if !is_free || !is_wanted || waits {
                staying.extend(entry.key.clone());
                staying.extend(record.own_key().map(Arc::from));
                continue;
            }
            if is_held {
                entry.use_own_key();
            }
            // A row with a retry time could overtake the key's ready rows, so let it fail again.
            entry.change.record.outcome.take_if(|outcome| {
                follows
                    && matches!(
                        outcome,
                        Outcome::Parked { .. } | Outcome::Retry { holds: true, .. }
                    )
            });
            entry.spills = true;
            if let Some(keys) = &mut self.stored_keys {
                keys.extend(entry.key.clone());
            }
            self.exact_to = self.exact_to.max(Position {
                ordinal: entry.change.position.ordinal + 1,
                ..entry.change.position
            });
            seqs.push(*seq);
            bytes += entry.size_bytes;
            if seqs.len() >= spill::ROWS_MAX || bytes >= spill::BYTES_MAX {
                break;
            }
        }
        self.stored_keys.take_if(|keys| keys.len() >= KEYS_MAX);
        seqs
    }

    /// The state once the selected messages are stored. Unless it is the session's `last`, messages
    /// published ahead of an unfinished one may be left out, which keeps it small.
    pub(super) fn checkpoint(&mut self, seqs: Vec<i64>, last: bool) -> Checkpoint {
        let rest = self.entries.iter().filter(|(seq, _)| seqs.binary_search(seq).is_err());
        let mut rest = rest.map(|(_, entry)| &entry.change).peekable();
        let first = rest.peek().copied();
        let end =
            first.filter(|_| !last).map_or(self.read, |first| first.position).max(self.exact_to);
        let undone = rest.map(|change| change.position).take_while(|position| *position < end);
        let selected = seqs.iter().filter_map(|seq| self.entries.get(seq));
        Checkpoint {
            records: selected.map(|entry| entry.change.record.clone()).collect(),
            positions: undone.chain(self.unread.iter().copied()).chain([end]).collect(),
            oldest: first.map(|first| first.record.committed_at),
            published: std::mem::take(&mut self.published),
            seqs,
        }
    }

    /// The checkpoint has committed.
    pub(super) fn committed(&mut self, checkpoint: &Checkpoint) {
        for seq in &checkpoint.seqs {
            self.remove(*seq);
        }
    }

    /// The number of queued messages, and the age of the first.
    pub(super) fn backlog(&self) -> (u64, Option<Duration>) {
        let age = |first: &Entry| first.change.age + first.read_at.elapsed();
        (self.len() as u64, self.entries.values().next().map(age))
    }
}
