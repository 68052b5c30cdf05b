//! The memory store's transactions.

use std::collections::HashSet;
use std::sync::Arc;

use super::abort::identity;
use super::barrier_tables::Session;
use super::row::{PlainRow, Stored};
use super::shared::{Shared, micros};
use super::state::{ADDRESS, Pair, State};
use super::tables::{StoredAbort, Triple};
use crate::error::{Error, ErrorKind, Result};
use crate::message::{Message, RESERVED_PREFIX};
use crate::outbox::{Abort, Cancel, Transaction};
use crate::store::delivery::BatchMember;
use crate::time::Timestamp;

/// The driver marker for the memory store's transactions. It is always inferred.
#[derive(Debug)]
pub struct Memory;

/// A transaction of a [`super::MemoryStore`]. Dropping it rolls back.
///
/// As in PostgreSQL, a message gets its position when written and becomes visible at commit, so a
/// lower position can become visible later. Writing a source and id that another open transaction
/// has written waits for that transaction to end. A deadlock is reported as a conflict.
pub struct MemoryTransaction {
    pub(super) shared: Arc<Shared>,
    pub(super) token: u64,
    /// Its xid, once it has written.
    xid: Option<u64>,
    pub(super) rows: Vec<Stored>,
    /// The barrier lock, held from the first barrier call.
    pub(super) barriers: Option<Session>,
    /// Its inbox admissions.
    pub(super) admitted: Vec<Triple>,
    /// The seqs of the rows that it deletes at commit.
    cancelled: Vec<i64>,
    /// The requests that it stores at commit.
    aborts: Vec<StoredAbort>,
    savepoints: Vec<Savepoint>,
    drawn: Option<i64>,
}

/// The transaction's write counts when the savepoint was set.
struct Savepoint {
    name: String,
    rows: usize,
    /// The length of the barriers' undo log.
    barriers: usize,
    admitted: usize,
    cancelled: usize,
    aborts: usize,
}

impl std::fmt::Debug for MemoryTransaction {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MemoryTransaction")
            .field("token", &self.token)
            .field("messages", &self.rows.len())
            .finish_non_exhaustive()
    }
}

const WRITING: &str = "writing a message";

impl MemoryTransaction {
    pub(super) fn begin(shared: Arc<Shared>) -> Self {
        let token = {
            let mut state = shared.lock();
            state.running.token_last += 1;
            state.running.token_last
        };
        Self {
            shared,
            token,
            xid: None,
            rows: Vec::new(),
            barriers: None,
            admitted: Vec::new(),
            cancelled: Vec::new(),
            aborts: Vec::new(),
            savepoints: Vec::new(),
            drawn: None,
        }
    }

    /// Allocates the next message's position before writing it, like a program that calls `nextval`
    /// itself. The transaction has no xid until it writes.
    pub fn draw(&mut self) -> i64 {
        let seq = self.shared.lock().draw();
        self.drawn = Some(seq);
        seq
    }

    /// Sets a savepoint.
    pub fn savepoint(&mut self, name: impl Into<String>) {
        self.savepoints.push(Savepoint {
            name: name.into(),
            rows: self.rows.len(),
            barriers: self.barriers.as_ref().map_or(0, Session::mark),
            admitted: self.admitted.len(),
            cancelled: self.cancelled.len(),
            aborts: self.aborts.len(),
        });
    }

    /// Undoes the writes since the savepoint. The savepoint remains set.
    ///
    /// # Errors
    /// [`ErrorKind::NotFound`] if there is no savepoint with this name.
    pub fn rollback_to(&mut self, name: &str) -> Result<()> {
        let Some(at) = self.savepoints.iter().rposition(|set| set.name == name) else {
            return Err(
                Error::new(ErrorKind::NotFound, "rolling back to a savepoint").subject(name)
            );
        };
        self.savepoints.truncate(at + 1);
        let Savepoint { rows, barriers: undo, admitted, cancelled, aborts, .. } =
            self.savepoints[at];
        self.aborts.truncate(aborts);
        if let Some(barriers) = &mut self.barriers {
            barriers.undo_to(undo);
        }
        let undone = self.admitted.split_off(admitted.min(self.admitted.len()));
        self.shared.lock().unadmit(&undone);
        for seq in self.cancelled.split_off(cancelled) {
            self.shared.lock().cancelling.remove(&seq);
        }
        self.undo_rows(rows);
        Ok(())
    }

    /// Undoes all messages after the first `kept`.
    pub(super) fn undo_rows(&mut self, kept: usize) {
        let undone = self.rows.split_off(kept.min(self.rows.len()));
        self.shared.lock().unclaim(&undone);
        self.shared.ended.notify_waiters();
    }

    /// Inserts a row, like another program's plain INSERT. Returns its position.
    ///
    /// # Errors
    /// [`ErrorKind::Duplicate`] if the source and id were already sent, [`ErrorKind::Invalid`] if a
    /// name violates a size limit, or [`ErrorKind::Conflict`] on a deadlock. Nothing is written.
    pub async fn insert(&mut self, row: PlainRow) -> Result<i64> {
        self.write(vec![row]).await?;
        Ok(self.rows.last().map_or(0, |row| row.seq))
    }

    async fn write(&mut self, plain: Vec<PlainRow>) -> Result<()> {
        for row in &plain {
            row.check()?;
        }
        let now = self.shared.now();
        let shared = Arc::clone(&self.shared);
        let mut waiting = self.waiting(&shared);
        loop {
            let mut ended = std::pin::pin!(shared.ended.notified());
            // Register before reading the entries, so that no notification is missed in between.
            ended.as_mut().enable();
            if self.try_write(&mut waiting, &plain, now)? {
                return Ok(());
            }
            ended.await;
        }
    }

    /// Returns a guard that removes this transaction from the wait-for graph.
    pub(super) fn waiting<'a>(&self, shared: &'a Shared) -> Waiting<'a> {
        Waiting { shared, token: self.token }
    }

    /// Returns `false` without writing if another transaction must end first.
    fn try_write(
        &mut self,
        waiting: &mut Waiting<'_>,
        plain: &[PlainRow],
        now: Timestamp,
    ) -> Result<bool> {
        let mut state = waiting.shared.lock();
        state.need_schema(WRITING)?;
        if let Some(other) = state.other_claim(self.token, plain)? {
            return state.wait_for(self.token, other).map(|()| false);
        }
        let xid = self.xid.unwrap_or_else(|| {
            state.running.xid_last += 1;
            state.running.xid_last
        });
        self.xid = Some(xid);
        let after = self.drawn.map_or(state.seq_last, |seq| seq - 1);
        state.running.xids.entry(xid).or_insert(after);
        for row in plain {
            let pair = (row.id.clone(), row.source.clone());
            state.pairs.insert(pair, Pair::Claimed(self.token));
            let mut plain = row.clone();
            plain.due_at = plain.due_at.map(micros);
            let seq = self.drawn.take().unwrap_or_else(|| state.draw());
            self.rows.push(Stored::new(seq, state.lane_of(row), plain, now));
        }
        Ok(true)
    }

    /// Returns `None` if another transaction must end first.
    fn try_cancel(&mut self, source: &str, id: &str) -> Result<Option<bool>> {
        let (now, mut state) = (self.shared.now(), self.shared.lock());
        state.need_schema("cancelling a message")?;
        let row = match state.pairs.get(&(id.to_owned(), source.to_owned())) {
            Some(Pair::Committed { seq: Some(seq), .. }) => state.rows.get(seq),
            _ => self.rows.iter().find(|row| row.plain.id == id && row.plain.source == source),
        };
        let is_delayed = |row: &&Stored| {
            row.plain.due_at > Some(now) && !row.plain.topic.starts_with(RESERVED_PREFIX)
        };
        let Some(seq) = row.filter(is_delayed).map(|row| row.seq) else { return Ok(Some(false)) };
        match state.cancelling.get(&seq).copied() {
            Some(token) if token == self.token => Ok(Some(false)),
            Some(other) => state.wait_for(self.token, other).map(|()| None),
            None => {
                state.cancelling.insert(seq, self.token);
                self.cancelled.push(seq);
                Ok(Some(true))
            }
        }
    }

    /// Commits, making all writes visible atomically.
    ///
    /// # Errors
    /// Never fails. It returns a `Result` to match the database drivers.
    pub async fn commit(mut self) -> Result<()> {
        let rows = std::mem::take(&mut self.rows);
        let admitted = std::mem::take(&mut self.admitted);
        let now = self.shared.now();
        {
            let mut state = self.shared.lock();
            state.commit(rows);
            for seq in &self.cancelled {
                let Some(row) = state.remove(*seq) else { continue };
                if let Some(member) = row.member() {
                    state.report(&member, Some(BatchMember::CANCELLED), now);
                }
                // This store has no row locks, so the row may have become a blocker meanwhile.
                if let Some(key) = row.plain.key {
                    state.promote(&key, now);
                }
            }
            for abort in self.aborts.drain(..) {
                state
                    .deliveries
                    .aborts
                    .entry(identity(&abort.names, abort.sent_at))
                    .or_insert(abort);
            }
            state.commit_admissions(admitted, now);
        }
        if let Some(barriers) = self.barriers.take() {
            barriers.commit();
        }
        Ok(())
    }

    /// Rolls back, as dropping it does.
    pub fn rollback(self) {
        drop(self);
    }
}

impl Drop for MemoryTransaction {
    fn drop(&mut self) {
        {
            let mut state = self.shared.lock();
            state.unclaim(&self.rows);
            state.unadmit(&self.admitted);
            for seq in &self.cancelled {
                state.cancelling.remove(seq);
            }
            if let Some(xid) = self.xid {
                state.running.xids.remove(&xid);
            }
        }
        self.shared.ended.notify_waiters();
    }
}

impl Transaction<Memory> for MemoryTransaction {
    type Error = Error;

    async fn append(&mut self, messages: &[Message]) -> Result<()> {
        self.write(messages.iter().map(PlainRow::of).collect()).await
    }

    async fn commit(self) -> Result<()> {
        Self::commit(self).await
    }
}

impl Cancel<Memory> for MemoryTransaction {
    async fn cancel_delayed(&mut self, source: &str, id: &str) -> Result<bool> {
        let shared = Arc::clone(&self.shared);
        let _waiting = self.waiting(&shared);
        loop {
            let mut ended = std::pin::pin!(shared.ended.notified());
            ended.as_mut().enable();
            if let Some(is_cancelled) = self.try_cancel(source, id)? {
                return Ok(is_cancelled);
            }
            ended.await;
        }
    }
}

impl Abort<Memory> for MemoryTransaction {
    async fn abort_message(&mut self, source: &str, id: &str) -> Result<bool> {
        let is_deleted = self.cancel_delayed(source, id).await?;

        let now = micros(self.shared.now());
        let found = self.shared.lock().find_abortable(&self.rows, source, id, is_deleted, now);
        let is_found = !found.is_empty();
        self.aborts.extend(found);
        Ok(is_found || is_deleted)
    }
}

/// Removes a transaction from the wait-for graph on drop, even if its write is cancelled.
pub(super) struct Waiting<'a> {
    shared: &'a Shared,
    token: u64,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.shared.lock().running.waits.remove(&self.token);
    }
}

impl State {
    pub(super) fn draw(&mut self) -> i64 {
        self.seq_last += 1;
        self.seq_last
    }

    /// Returns another open transaction that has written the source and id of one of these rows.
    fn other_claim(&self, token: u64, rows: &[PlainRow]) -> Result<Option<u64>> {
        let mut own = HashSet::new();
        let mut other = None;
        for row in rows {
            let pair = (row.id.clone(), row.source.clone());
            match self.pairs.get(&pair) {
                Some(Pair::Claimed(by)) if *by != token => other = Some(*by),
                Some(_) => return Err(duplicate(row)),
                None => {}
            }
            if !own.insert(pair) {
                return Err(duplicate(row));
            }
        }
        Ok(other)
    }

    pub(super) fn wait_for(&mut self, token: u64, other: u64) -> Result<()> {
        let mut next = Some(other);
        while let Some(waits) = next {
            if waits == token {
                return Err(Error::new(ErrorKind::Conflict, WRITING)
                    .subject(ADDRESS)
                    .detail("deadlock between two transactions")
                    .advice("run the transaction again"));
            }
            next = self.running.waits.get(&waits).copied();
        }
        self.running.waits.insert(token, other);
        Ok(())
    }

    fn unclaim(&mut self, rows: &[Stored]) {
        for row in rows {
            let pair = (row.plain.id.clone(), row.plain.source.clone());
            if matches!(self.pairs.get(&pair), Some(Pair::Claimed(_))) {
                self.pairs.remove(&pair);
            }
        }
    }
}

fn duplicate(row: &PlainRow) -> Error {
    Error::new(ErrorKind::Duplicate, WRITING)
        .subject(format!("{}/{}", row.source, row.id))
        .detail("this pair of source and id was sent before")
}
