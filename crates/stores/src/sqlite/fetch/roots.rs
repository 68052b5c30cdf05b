//! Fetches each topic root separately, so that one root's backlog does not delay the others.

use rusqlite::types::{ToSqlOutput, ValueRef};
use rusqlite::{Connection, OptionalExtension, Rows, ToSql};
use sendoff_core::store::{FetchResult, Share};

use super::{Collector, horizon};
use crate::sql::outbox::age;
use crate::sqlite::error::Failure;
use crate::sqlite::sql;
use crate::sqlite::worker::Session;

/// A root's name. SQLite stores any bytes as text, so it may not be UTF-8.
struct Name(Vec<u8>);

struct Root {
    name: Name,
    /// The earliest creation time and the lowest seq among its omitted rows.
    left: Option<(i64, i64)>,
}

impl Root {
    fn leave(&mut self, made_at: i64, seq: i64) {
        let (first_at, first_seq) = self.left.unwrap_or((made_at, seq));
        self.left = Some((first_at.min(made_at), first_seq.min(seq)));
    }

    /// Whether a waiting row with a key must follow an omitted row.
    fn withholds(&self, seq: i64, joins_at: Option<i64>) -> bool {
        self.left.is_some_and(|(first_at, first_seq)| first_seq < seq || Some(first_at) <= joins_at)
    }
}

/// One of the first rows of a root.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Found {
    place: usize,
    seq: i64,
    /// The index of its root.
    root: usize,
    made_at: i64,
}

impl ToSql for Name {
    fn to_sql(&self) -> rusqlite::Result<ToSqlOutput<'_>> {
        Ok(ToSqlOutput::Borrowed(ValueRef::Text(&self.0)))
    }
}

/// Creates the index that these fetches need, unless it exists.
pub(in crate::sqlite) fn index(session: &Session<'_>) -> Result<(), Failure> {
    session.write(|tx| Ok(tx.execute_batch(sql::roots::ROOTS_INDEX)?))
}

/// Returns every root that has rows.
fn roots(tx: &Connection) -> Result<Vec<Root>, Failure> {
    let mut next = tx.prepare_cached(sql::roots::ROOT_NEXT)?;
    let mut roots: Vec<Root> = Vec::new();
    loop {
        let read = |row: &rusqlite::Row<'_>| Ok(Name(row.get_ref(0)?.as_bytes()?.to_vec()));
        // In SQLite, all text sorts after all numbers.
        let found = match roots.last() {
            Some(last) => next.query_row([&last.name], read),
            None => next.query_row([0], read),
        };
        match found.optional()? {
            Some(name) => roots.push(Root { name, left: None }),
            None => return Ok(roots),
        }
    }
}

impl Collector<'_> {
    pub(super) fn fetch_roots(
        &mut self,
        tx: &Connection,
        result: &mut FetchResult,
        (after, share): (i64, Share),
    ) -> Result<(), Failure> {
        let has_blockers: bool =
            tx.prepare_cached(sql::HAS_BLOCKERS)?.query_row([], |row| row.get(0))?;
        let mut roots = roots(tx)?;
        let kinds = [
            (self.request.ready, sql::roots::ROOT_READY, after),
            (self.request.waiting, sql::roots::ROOT_WAITING, self.now),
        ];
        for (waiting, (_, text, bound)) in
            kinds.into_iter().enumerate().filter(|(_, (is_read, ..))| *is_read)
        {
            (self.kind_rows, self.waiting) = (0, waiting == 1);
            let mut first = tx.prepare_cached(text)?;
            let mut found = Vec::new();
            for (number, root) in roots.iter_mut().enumerate() {
                let rows = first.query((&root.name, bound))?;
                result.truncated |= self.first_of(rows, share, (number, root), &mut found)?;
            }
            // Round-robin: the first row of each root, then the second, and so on.
            found.sort_unstable();
            let mut is_full = false;
            for Found { seq, root, made_at, .. } in found {
                if !is_full {
                    let mut one = tx.prepare_cached(sql::READY_ONE)?;
                    let mut one = one.query((has_blockers, seq))?;
                    is_full = match one.next()? {
                        Some(row) => !self.take(tx, row, self.request.rows_max)?,
                        None => false,
                    };
                }
                if is_full {
                    result.truncated = true;
                    roots[root].leave(made_at, seq);
                }
            }
        }
        if self.request.ready && !result.truncated {
            result.horizon = Some(horizon(tx)?);
        }
        if self.request.waiting {
            let mut next = tx.prepare_cached(sql::global_order::NEXT_DUE)?;
            let next: Option<i64> = next.query_row([self.now], |row| row.get(0)).optional()?;
            result.next_due_in = next.map(|at| age(at, self.now));
        }
        Ok(())
    }

    /// Collects a root's first rows, except known ones. Returns whether there are more.
    fn first_of(
        &self,
        mut rows: Rows<'_>,
        share: Share,
        (number, root): (usize, &mut Root),
        found: &mut Vec<Found>,
    ) -> Result<bool, Failure> {
        let (mut place, mut bytes) = (0, 0_usize);
        while let Some(row) = rows.next()? {
            let (seq, made_at, has_key) = (row.get(0)?, row.get(2)?, row.get(4)?);
            if has_key && root.withholds(seq, row.get(3)?) {
                continue;
            }
            bytes = bytes.saturating_add(row.get(1)?);
            if place == share.rows_max || (place > 0 && bytes > share.bytes_max) {
                root.leave(made_at, seq);
                return Ok(true);
            }
            if !self.known.contains(&seq) {
                found.push(Found { place, seq, root: number, made_at });
            }
            place += 1;
        }
        Ok(false)
    }
}
