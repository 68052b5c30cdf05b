//! Finds the first ready delivery of each queue, without reading the backlog behind it.
//!
//! A queue is read in the order in which its deliveries became due, from where the last claim ended. So
//! retries have a queue of their own, or they would wait for the whole backlog. It needs no further index.
//! The worker chooses between the queues, because only it knows how much time the failures take.
//!
//! A claim that never started returns to a third queue, which counts as backlog. Among the retries, it
//! would wait behind the very failures that it is owed time by.

use std::collections::BTreeMap;
use std::time::Duration;

use sendoff_core::Result;
use sendoff_core::store::PauseScope;
use sendoff_core::store::delivery::Queues;
use sendoff_core::time::Timestamp;

use super::Deliveries;
use super::read::{duration, text, time};
use super::statement::Sql;
use crate::sql::dialect::Dialect;
use crate::sql::value::Fields;

pub(super) const PAUSES: &str = "SELECT kind, name, 0, 0 FROM sendoff_pause";

/// How many index entries one statement reads on MySQL.
const PAGE_ENTRIES: usize = 64;

/// An entry of the index by queue and ready time. It sorts as it does in MySQL.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    queue: String,
    ready_at: Option<Timestamp>,
    due_in: Duration,
}

/// The rows of one statement.
#[derive(Default)]
pub(super) struct Page {
    entries: Vec<Entry>,
    pub(super) pauses: Vec<PauseScope>,
}

impl Page {
    pub(super) fn parse(rows: Vec<Fields>) -> Self {
        let mut page = Self::default();
        for mut row in rows {
            let (kind, name, ready_at) = (text(&mut row), text(&mut row), time(&mut row));
            let due_in = duration(&mut row).unwrap_or_default();
            match kind.as_str() {
                "" => page.entries.push(Entry { queue: name, ready_at, due_in }),
                kind => page.pauses.extend(PauseScope::parse(kind, &name)),
            }
        }
        page.entries.sort_unstable();
        page
    }
}

impl Deliveries {
    pub(super) async fn read_queues(&self) -> Result<Queues> {
        let (mut firsts, mut after) = (BTreeMap::new(), Entry::default());
        loop {
            let mut page = Page::parse(self.query_anywhere(|sql| statement(sql, &after)).await?);
            for Entry { queue, ready_at, due_in } in &page.entries {
                if let Some(at) = ready_at {
                    firsts.entry(queue.clone()).or_insert((*at, *due_in));
                }
            }
            let has_more = self.dialect == Dialect::MySql && page.entries.len() == PAGE_ENTRIES;
            match page.entries.pop() {
                Some(last) if has_more && last > after => after = last,
                _ => {
                    let mut queues = Queues::default();
                    queues.ready.extend(
                        firsts.into_iter().map(|(queue, (at, due_in))| (queue, at, due_in)),
                    );
                    queues.pauses = page.pauses;
                    return Ok(queues);
                }
            }
        }
    }
}

fn statement(sql: &Sql, after: &Entry) -> String {
    let entries = match sql.dialect {
        Dialect::MySql => next_entries(sql, after),
        Dialect::Postgres | Dialect::Sqlite => first_entries(sql),
    };

    // An invalid time must not overflow.
    let due_in = format!("{}(at, 0) - {}", sql.greatest(), sql.now());
    format!("SELECT '', queue, at, {due_in} FROM ({entries}) q UNION ALL {PAUSES}")
}

/// Skips from each queue's first delivery to the next queue's.
fn first_entries(sql: &Sql) -> String {
    let ready = sql.deliveries("f", "ready");
    let first = |column: &str, of: &str| {
        format!(
            "(SELECT {column} FROM {ready} WHERE ready_at IS NOT NULL AND {of} ORDER BY queue, ready_at LIMIT 1)"
        )
    };
    // An invalid time at the front would hide the whole queue.
    let has_valid_time = format!("ready_at >= {}", Timestamp::MIN.as_microsecond());

    format!(
        "WITH RECURSIVE q (name) AS (SELECT {} UNION ALL SELECT {} FROM q WHERE name IS NOT NULL)
         SELECT name AS queue, {} AS at FROM q WHERE name IS NOT NULL LIMIT 1000000",
        first("queue", "true"),
        first("queue", "queue > q.name"),
        first("ready_at", &format!("queue = q.name AND {has_valid_time}")),
    )
}

/// Reads a page of the index. It skips to the ready entries of `after`'s queue, or past them if `after` is one.
///
/// `GROUP BY queue` can skip by itself, but scans the whole index if the table was analyzed while it was small.
fn next_entries(sql: &Sql, after: &Entry) -> String {
    let (ready, queue) = (sql.deliveries("f", "ready"), sql.text(after.queue.as_str()));
    let ready_after = sql.integer(if after.ready_at.is_some() { i64::MAX } else { i64::MIN });
    format!(
        "SELECT queue, ready_at AS at FROM {ready} WHERE queue > {queue} OR (queue = {queue} AND ready_at > {ready_after})
         ORDER BY queue, ready_at LIMIT {PAGE_ENTRIES}"
    )
}
