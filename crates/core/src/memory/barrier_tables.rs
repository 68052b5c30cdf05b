//! Barrier rows, and the undo log for a transaction's changes to them.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use tokio::sync::OwnedMutexGuard;

use crate::barrier::plain::{BarrierCounts, Found, Header};
use crate::barrier::{BarrierId, EVIDENCE_MAX, Evidence, Json, MemberName, Outcome};
use crate::message::{Headers, TopicPattern};
use crate::store::delivery::Cancellation;

/// All barriers.
#[derive(Default)]
pub(super) struct BarrierTables {
    pub(super) barriers: BTreeMap<i64, StoredBarrier>,
    /// The latest incarnation of each id.
    pub(super) ids: HashMap<BarrierId, i64>,
    pub(super) no_last: i64,
}

/// A barrier.
pub(super) struct StoredBarrier {
    pub(super) header: Header,
    pub(super) state: Option<Json>,
    pub(super) continuation_headers: Headers,
    pub(super) answered_by: Vec<TopicPattern>,
    pub(super) cancellation: Option<Cancellation>,
    pub(super) counts: BarrierCounts,
    pub(super) members: BTreeMap<MemberName, Row>,
    pub(super) pending: BTreeSet<MemberName>,
    pub(super) evidence: VecDeque<Evidence>,
}

/// A member.
#[derive(Clone)]
pub(super) struct Row {
    pub(super) group: String,
    pub(super) found: Found,
    pub(super) final_outcome: Option<String>,
    pub(super) last_failure: Option<String>,
}

impl Row {
    pub(super) fn late_outcome(&self) -> Option<Outcome> {
        let latest = Outcome::decode(self.final_outcome.as_ref().or(self.last_failure.as_ref())?);
        match &self.found.resolved {
            Some((counted, ..)) if counted.is_ok() || *counted == latest => None,
            _ => Some(latest),
        }
    }

    fn is_pending(&self) -> bool {
        self.found.resolved.is_none() && !self.found.missing
    }
}

/// An undo record: the value before a change.
enum Undo {
    /// A barrier was added. Holds its number and the one that its id mapped to before.
    Added(i64, Option<i64>),
    Header(Box<Header>),
    Counts(i64, BarrierCounts),
    Cancellation(i64, Option<Cancellation>),
    Member(i64, MemberName, Option<Row>),
}

/// A transaction's lock on the barriers. Dropping it undoes uncommitted changes.
pub(super) struct Session {
    tables: OwnedMutexGuard<BarrierTables>,
    undo: Vec<Undo>,
}

impl Session {
    pub(super) fn new(tables: OwnedMutexGuard<BarrierTables>) -> Self {
        Self { tables, undo: Vec::new() }
    }

    pub(super) fn tables(&self) -> &BarrierTables {
        &self.tables
    }

    /// Returns the length of the undo log, for use as a savepoint.
    pub(super) fn mark(&self) -> usize {
        self.undo.len()
    }

    pub(super) fn undo_to(&mut self, mark: usize) {
        while self.undo.len() > mark
            && let Some(undo) = self.undo.pop()
        {
            self.tables.undo(undo);
        }
    }

    pub(super) fn commit(mut self) {
        self.undo.clear();
    }

    pub(super) fn insert(&mut self, header: &Header, state: Option<&Json>) -> i64 {
        self.tables.no_last += 1;
        let no = self.tables.no_last;
        let before = self.tables.ids.insert(header.id.clone(), no);
        let barrier = StoredBarrier {
            header: Header { no, ..header.clone() },
            state: state.cloned(),
            continuation_headers: Headers::new(),
            answered_by: Vec::new(),
            cancellation: None,
            counts: BarrierCounts::default(),
            members: BTreeMap::new(),
            pending: BTreeSet::new(),
            evidence: VecDeque::new(),
        };
        self.tables.barriers.insert(no, barrier);
        self.undo.push(Undo::Added(no, before));
        no
    }

    pub(super) fn update(&mut self, header: &Header) {
        if let Some(barrier) = self.tables.barriers.get_mut(&header.no) {
            let before = std::mem::replace(&mut barrier.header, header.clone());
            self.undo.push(Undo::Header(Box::new(before)));
        }
    }

    /// Only a new barrier gets these, so undoing its insert undoes this too.
    pub(super) fn set_answered_by(&mut self, no: i64, topics: &[TopicPattern]) {
        if let Some(barrier) = self.tables.barriers.get_mut(&no) {
            barrier.answered_by = topics.to_vec();
        }
    }

    /// As with [`Self::set_answered_by`], there is nothing to undo.
    pub(super) fn set_continuation_headers(&mut self, no: i64, headers: &Headers) {
        if let Some(barrier) = self.tables.barriers.get_mut(&no) {
            barrier.continuation_headers = headers.clone();
        }
    }

    pub(super) fn set_cancellation(&mut self, no: i64, how: Cancellation) {
        if let Some(barrier) = self.tables.barriers.get_mut(&no) {
            self.undo.push(Undo::Cancellation(no, barrier.cancellation.replace(how)));
        }
    }

    pub(super) fn set_counts(&mut self, no: i64, counts: BarrierCounts) {
        if let Some(barrier) = self.tables.barriers.get_mut(&no) {
            let before = std::mem::replace(&mut barrier.counts, counts);
            self.undo.push(Undo::Counts(no, before));
        }
    }

    pub(super) fn set_member(&mut self, no: i64, name: &MemberName, row: Option<Row>) {
        if let Some(barrier) = self.tables.barriers.get_mut(&no) {
            let before = barrier.set(name, row);
            self.undo.push(Undo::Member(no, name.clone(), before));
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.undo_to(0);
    }
}

impl BarrierTables {
    pub(super) fn last(&self, id: &BarrierId) -> Option<&StoredBarrier> {
        self.barriers.get(self.ids.get(id)?)
    }

    pub(super) fn batch(&self, id: &str) -> Option<&StoredBarrier> {
        self.last(&BarrierId::new(id).ok()?)
    }

    pub(super) fn is_child(&self, id: &str, parent: &str) -> bool {
        self.batch(id)
            .and_then(|child| child.header.parent.as_ref())
            .is_some_and(|own| own.id == parent)
    }

    fn undo(&mut self, undo: Undo) {
        match undo {
            Undo::Added(no, before) => {
                if let Some(barrier) = self.barriers.remove(&no) {
                    match before {
                        Some(before) => self.ids.insert(barrier.header.id, before),
                        None => self.ids.remove(&barrier.header.id),
                    };
                }
            }
            Undo::Header(header) => {
                if let Some(barrier) = self.barriers.get_mut(&header.no) {
                    barrier.header = *header;
                }
            }
            Undo::Cancellation(no, before) => {
                if let Some(barrier) = self.barriers.get_mut(&no) {
                    barrier.cancellation = before;
                }
            }
            Undo::Counts(no, counts) => {
                if let Some(barrier) = self.barriers.get_mut(&no) {
                    barrier.counts = counts;
                }
            }
            Undo::Member(no, name, row) => {
                if let Some(barrier) = self.barriers.get_mut(&no) {
                    barrier.set(&name, row);
                }
            }
        }
    }
}

impl StoredBarrier {
    /// Sets or removes a member. Returns the previous row.
    fn set(&mut self, name: &MemberName, row: Option<Row>) -> Option<Row> {
        match &row {
            Some(row) if row.is_pending() => {
                self.pending.insert(name.clone());
            }
            _ => {
                self.pending.remove(name);
            }
        }
        match row {
            Some(row) => self.members.insert(name.clone(), row),
            None => self.members.remove(name),
        }
    }

    pub(super) fn add_evidence(&mut self, evidence: Vec<Evidence>) {
        self.evidence.extend(evidence);
        let over = self.evidence.len().saturating_sub(EVIDENCE_MAX);
        self.evidence.drain(..over);
    }
}
