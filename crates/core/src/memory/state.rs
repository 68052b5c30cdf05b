//! The memory store's data, behind one lock: rows and their indexes, sent ids, lanes, relays and
//! open transactions.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::Arc;

use super::row::{PlainRow, RowIndex, Stored};
use super::tables::{DeliveryTables, InboxTables, RetentionTables};
use crate::error::{Error, ErrorKind, Result};
use crate::lane::Lane;
use crate::message::RESERVED_PREFIX;
use crate::store::{ActionRequest, LaneState, Pause};
use crate::time::Timestamp;

pub(super) const ADDRESS: &str = "memory:";

/// The memory store's current schema version.
pub(super) const SCHEMA_VERSION: u32 = 1;

pub(super) struct State {
    pub(super) schema: u32,
    /// The oldest schema version whose programs can use this schema.
    pub(super) usable_from: u32,
    pub(super) rows: BTreeMap<i64, Stored>,
    /// Per lane.
    pub(super) ready: Vec<BTreeSet<i64>>,
    /// Per lane, ordered by time and then seq.
    pub(super) waiting: Vec<BTreeSet<(Timestamp, i64)>>,
    /// By key: rows that the key's later rows wait for.
    pub(super) blockers: HashMap<String, BTreeSet<i64>>,
    /// By key: rows that are held.
    pub(super) held: HashMap<String, BTreeSet<i64>>,
    /// As in the databases, a key with more held rows promotes one instead of releasing them.
    pub(super) released_max: usize,
    pub(super) quarantine: BTreeSet<i64>,
    /// Parked rows, by the reason they are parked.
    pub(super) parked: BTreeMap<Arc<str>, BTreeSet<i64>>,
    pub(super) pauses: Vec<Pause>,
    /// Keyed by id and then source, so that an id can be looked up without its source.
    pub(super) pairs: BTreeMap<(String, String), Pair>,
    pub(super) lanes: Vec<LaneState>,
    pub(super) relays: BTreeMap<String, RelayRow>,
    /// The expiry of each open claim, by claim number.
    pub(super) claims: HashMap<u64, Timestamp>,
    pub(super) claim_last: u64,
    /// The claim that locks each row.
    pub(super) locked: HashMap<i64, u64>,
    /// The open transaction that has cancelled each row, by token.
    pub(super) cancelling: HashMap<i64, u64>,
    pub(super) requests: BTreeMap<i64, ActionRequest>,
    pub(super) published: u64,
    pub(super) retained: RetentionTables,
    pub(super) inbox: InboxTables,
    pub(super) deliveries: DeliveryTables,
    pub(super) seq_last: i64,
    pub(super) running: Running,
    /// Incremented by every commit that adds rows.
    pub(super) notifications: u64,
}

/// The deduplication entry for an id and source.
#[derive(Clone, Copy)]
pub(super) enum Pair {
    /// Written by an open transaction.
    Claimed(u64),
    /// It was committed.
    Committed {
        sent_at: Timestamp,
        /// Its row, while there is one.
        seq: Option<i64>,
        /// The position that its row has or had.
        was: i64,
    },
}

/// A relay's row.
#[derive(Clone)]
pub(super) struct RelayRow {
    pub(super) until: Timestamp,
    pub(super) target: Option<String>,
}

/// Open transactions.
#[derive(Default)]
pub(super) struct Running {
    /// The token of the most recently started transaction.
    pub(super) token_last: u64,
    /// The xids of transactions that have written, assigned at the first write as in PostgreSQL.
    /// Each maps to an exclusive lower bound on the seqs of its rows.
    pub(super) xids: BTreeMap<u64, i64>,
    pub(super) xid_last: u64,
    /// The wait-for graph, by token.
    pub(super) waits: HashMap<u64, u64>,
}

impl State {
    pub(super) fn new(lanes: u16, schema: u32) -> Self {
        let count = usize::from(lanes);
        Self {
            schema,
            usable_from: schema,
            rows: BTreeMap::new(),
            ready: vec![BTreeSet::new(); count],
            waiting: vec![BTreeSet::new(); count],
            blockers: HashMap::new(),
            held: HashMap::new(),
            released_max: 20_000,
            quarantine: BTreeSet::new(),
            parked: BTreeMap::new(),
            pauses: Vec::new(),
            pairs: BTreeMap::new(),
            lanes: vec![LaneState::default(); count],
            relays: BTreeMap::new(),
            claims: HashMap::new(),
            claim_last: 0,
            locked: HashMap::new(),
            cancelling: HashMap::new(),
            requests: BTreeMap::new(),
            published: 0,
            retained: RetentionTables::default(),
            inbox: InboxTables::default(),
            deliveries: DeliveryTables::default(),
            seq_last: 0,
            running: Running::default(),
            notifications: 0,
        }
    }

    /// Fails if the schema is missing or too new, as a database would.
    pub(super) fn need_schema(&self, operation: &'static str) -> Result<()> {
        let kind = match self.schema {
            SCHEMA_VERSION => return Ok(()),
            _ if self.is_newer_and_usable() => return Ok(()),
            version if version > SCHEMA_VERSION => ErrorKind::SchemaTooNew,
            _ => ErrorKind::SchemaMissing,
        };
        Err(Error::new(kind, operation)
            .subject(ADDRESS)
            .detail(format!("the schema has version {}, {SCHEMA_VERSION} is needed", self.schema)))
    }

    pub(super) fn is_newer_and_usable(&self) -> bool {
        self.schema > SCHEMA_VERSION && self.usable_from <= SCHEMA_VERSION
    }

    pub(super) fn lane_of(&self, plain: &PlainRow) -> Lane {
        let lanes = u16::try_from(self.lanes.len()).unwrap_or(u16::MAX);

        // An internal task has a random id, which would keep a seeded test from replaying exactly.
        let name = if plain.topic.starts_with(RESERVED_PREFIX) { &plain.topic } else { &plain.id };
        Lane::of(plain.key.as_deref().unwrap_or(name), lanes)
    }

    /// Adds a committed row and its deduplication entry.
    pub(super) fn insert(&mut self, row: Stored) {
        let pair = (row.plain.id.clone(), row.plain.source.clone());
        let committed =
            Pair::Committed { sent_at: row.created_at, seq: Some(row.seq), was: row.seq };
        self.pairs.insert(pair, committed);
        self.add_to_index(&row);
        self.rows.insert(row.seq, row);
    }

    /// Removes a row. Its deduplication entry stays until the horizon has passed.
    pub(super) fn remove(&mut self, seq: i64) -> Option<Stored> {
        let row = self.rows.remove(&seq)?;
        self.deliveries.fanned_out.remove(&seq);
        self.remove_from_index(&row);
        let pair = (row.plain.id.clone(), row.plain.source.clone());
        if let Some(Pair::Committed { seq, .. }) = self.pairs.get_mut(&pair) {
            *seq = None;
        }
        Some(row)
    }

    /// Changes a row and moves it to the matching index.
    pub(super) fn change(&mut self, seq: i64, change: impl FnOnce(&mut Stored)) -> bool {
        let Some(mut row) = self.rows.remove(&seq) else {
            return false;
        };
        self.remove_from_index(&row);
        change(&mut row);
        self.add_to_index(&row);
        self.rows.insert(seq, row);
        true
    }

    fn add_to_index(&mut self, row: &Stored) {
        let lane = usize::from(row.lane.0);
        match row.index() {
            RowIndex::Ready => {
                self.ready[lane].insert(row.seq);
            }
            RowIndex::Waiting(at) => {
                self.waiting[lane].insert((at, row.seq));
            }
            RowIndex::Held => index_key(&mut self.held, row),
            RowIndex::Parked => {
                if let Some(mark) = &row.parked {
                    self.parked.entry(Arc::clone(mark)).or_default().insert(row.seq);
                }
            }
            RowIndex::Quarantined => {
                self.quarantine.insert(row.seq);
            }
        }
        if row.blocks() {
            index_key(&mut self.blockers, row);
        }
    }

    fn remove_from_index(&mut self, row: &Stored) {
        let lane = usize::from(row.lane.0);
        match row.index() {
            RowIndex::Ready => {
                self.ready[lane].remove(&row.seq);
            }
            RowIndex::Waiting(at) => {
                self.waiting[lane].remove(&(at, row.seq));
            }
            RowIndex::Held => unindex_key(&mut self.held, row),
            RowIndex::Parked => {
                if let Some(mark) = &row.parked
                    && let Some(seqs) = self.parked.get_mut(mark)
                {
                    seqs.remove(&row.seq);
                    if seqs.is_empty() {
                        self.parked.remove(mark);
                    }
                }
            }
            RowIndex::Quarantined => {
                self.quarantine.remove(&row.seq);
            }
        }
        if row.blocks() {
            unindex_key(&mut self.blockers, row);
        }
    }

    /// Returns the first row that blocks this one. A delayed row joins its key's order when it
    /// first falls due, behind all existing blockers. Any other row waits only for blockers with a
    /// lower seq.
    pub(super) fn blocker_of(&self, row: &Stored) -> Option<i64> {
        let blockers = self.blockers.get(row.key()?)?;
        if row.plain.due_at.is_some() && row.retry_at.is_none() {
            return blockers.iter().copied().find(|seq| *seq != row.seq);
        }
        blockers.range(..row.seq).next().copied()
    }

    /// Holds a key's ready rows after `seq`.
    pub(super) fn hold_after(&mut self, key: &str, lane: Lane, seq: i64) {
        let later: Vec<i64> = self.ready[usize::from(lane.0)]
            .range((Bound::Excluded(seq), Bound::Unbounded))
            .copied()
            .filter(|later| self.rows.get(later).is_some_and(|row| row.key() == Some(key)))
            .collect();
        for later in later {
            self.change(later, |row| row.held = true);
        }
    }

    /// Returns a key's held rows that have no blocker, in seq order.
    pub(super) fn stuck(&self, key: &str) -> impl Iterator<Item = i64> {
        let first = self.blockers.get(key).and_then(BTreeSet::first).map_or(i64::MAX, |seq| *seq);
        let held = self.held.get(key).into_iter().flat_map(move |held| held.range(..=first));
        held.copied()
            .filter(|seq| self.rows.get(seq).is_some_and(|row| self.blocker_of(row).is_none()))
    }

    /// Makes a key's held rows ready if they have no blocker. Returns the count.
    pub(super) fn release(&mut self, key: &str) -> u64 {
        let mut released = 0;
        for seq in self.stuck(key).collect::<Vec<_>>() {
            self.change(seq, |row| row.held = false);
            released += 1;
        }
        released
    }

    /// If a key has held rows with no blocker, makes the first one the blocker. It is retried
    /// immediately and releases the rest once published. Releasing them all could let a new row
    /// overtake them, since the lane's owner has already read past them.
    pub(super) fn promote(&mut self, key: &str, now: Timestamp) {
        let first = self.stuck(key).next();
        if let Some(first) = first {
            self.change(first, |row| {
                row.held = false;
                row.retry_at = Some(now);
                row.holds = true;
            });
        }
    }
}

fn index_key(list: &mut HashMap<String, BTreeSet<i64>>, row: &Stored) {
    // A row without a key neither blocks nor is held. The empty string is a key.
    if let Some(key) = row.key() {
        list.entry(key.to_owned()).or_default().insert(row.seq);
    }
}

fn unindex_key(list: &mut HashMap<String, BTreeSet<i64>>, row: &Stored) {
    if let Some(key) = row.key()
        && let Some(seqs) = list.get_mut(key)
    {
        seqs.remove(&row.seq);
        if seqs.is_empty() {
            list.remove(key);
        }
    }
}
