//! The statements that make deliveries ready, and that claim them.
//!
//! `ready_at` equals `run_at` while a delivery is ready, and is otherwise null.

use std::collections::BTreeSet;

use sendoff_core::Result;
use sendoff_core::store::delivery::{Change, Exchange, Update, Want};
use sendoff_core::time::Timestamp;

use super::statement::{Param, Sql, Statement};
use super::{floor, unsupported};
use crate::sql::dialect::Dialect;

/// Whether the delivery `f` is neither ready, claimed nor quarantined.
const IS_IDLE: &str = "coalesce(f.ready_at, f.claim, f.quarantined_at) IS NULL";

/// Each want can claim one delivery that is larger than its share, until the exchange has claimed this much.
const CLAIMED_BYTES_MAX: usize = 16 << 20;

/// The statements for [`Exchange::wants`]. On PostgreSQL, one statement reads all their queues.
pub(super) fn wants(dialect: Dialect, exchange: &Exchange) -> Result<Vec<Statement>> {
    let queues = Vec::from_iter(exchange.wants.iter().filter_map(WantedQueue::of));
    let is_combined = dialect == Dialect::Postgres && queues.len() > 1;

    let mut statements = Vec::new();
    for wanted in &exchange.wants {
        if !(is_combined && matches!(wanted, Want::Ready { .. })) {
            statements.push(want(dialect, exchange, wanted)?);
        }
    }

    if is_combined {
        statements.push(dialect.statement(|sql| ready_in_queues(sql, exchange, &queues)));
    }
    Ok(statements)
}

struct WantedQueue<'a> {
    name: &'a str,
    from: Timestamp,
    rows_max: usize,
}

impl<'a> WantedQueue<'a> {
    fn of(want: &'a Want) -> Option<Self> {
        let Want::Ready { queue, from, rows_max } = want else { return None };
        Some(Self { name: queue, from: *from, rows_max: *rows_max })
    }
}

/// Claims what a statement for each queue would, with the same limits on bytes.
fn ready_in_queues(sql: &Sql, exchange: &Exchange, queues: &[WantedQueue<'_>]) -> String {
    let rows_max = |queue: &WantedQueue<'_>| i64::try_from(queue.rows_max).unwrap_or(i64::MAX);
    let wanted = sql.table([
        ("turn", Param::integers((0_i64..).take(queues.len()))),
        ("name", Param::texts(queues.iter().map(|queue| queue.name))),
        ("since", Param::integers(queues.iter().map(|queue| queue.from.as_microsecond()))),
        ("rows_max", Param::integers(queues.iter().map(rows_max))),
    ]);
    let share = sql.count(exchange.bytes_max.max(1));

    let candidates = format!(
        "SELECT v.turn, f.seq, f.size, f.ready_at FROM {wanted} CROSS JOIN LATERAL (
             SELECT seq, size, ready_at FROM {} WHERE queue = v.name AND ready_at >= v.since AND ready_at <= {}
              ORDER BY ready_at, seq LIMIT v.rows_max {}) f",
        sql.deliveries("f", "ready"),
        sql.now(),
        sql.skip_locked(),
    );
    let within_share = format!(
        "SELECT * FROM (SELECT *, sum(size) OVER (PARTITION BY turn ORDER BY ready_at, seq) - size AS bytes
           FROM ({candidates}) c) c WHERE bytes < {share}"
    );
    let seqs = format!(
        "SELECT seq FROM (SELECT seq, size, sum(size) OVER (ORDER BY turn) - sum(size) OVER (PARTITION BY turn) AS earlier
           FROM ({within_share}) c) c WHERE size < {share} OR earlier + {} < {CLAIMED_BYTES_MAX}",
        claimed_bytes(sql, exchange),
    );
    claim(sql, exchange, &seqs)
}

pub(super) fn claim(sql: &Sql, exchange: &Exchange, seqs: &str) -> String {
    let claim = sql.integer(exchange.claim);
    let worker = sql.text(exchange.worker.as_str());
    let now = sql.now();

    sql.update(
        seqs,
        &format!("claim = {claim}, worker = {worker}, claimed_at = {now}, ready_at = NULL"),
    )
}

fn want(dialect: Dialect, exchange: &Exchange, want: &Want) -> Result<Statement> {
    // Claims the candidates in order, up to the size limit or the first candidate that `stops` the run.
    let statement = |candidates: &dyn Fn(&Sql) -> String| {
        dialect.statement(|sql| {
            let share = sql.count(exchange.bytes_max.max(1));

            let has_room = has_room(sql, exchange);
            let seqs = format!(
                "SELECT seq FROM (SELECT seq, size, sum(size) OVER w - size AS bytes, sum(stops) OVER w AS stops
                   FROM ({}) c WINDOW w AS (ORDER BY place, seq ROWS UNBOUNDED PRECEDING)) c
                  WHERE bytes < {share} AND stops = 0 AND (size < {share} OR {has_room})",
                candidates(sql),
            );
            claim(sql, exchange, &seqs)
        })
    };
    match want {
        Want::Ready { queue, from, rows_max } => Ok(statement(&|sql| {
            // InnoDB reads the whole body of each row that it locks, so a full exchange must lock no more.
            let may_lock =
                if dialect == Dialect::MySql { has_room(sql, exchange) } else { "true".to_owned() };

            format!(
                "SELECT seq, size, ready_at AS place, 0 AS stops FROM {}
                  WHERE {may_lock} AND queue = {} AND ready_at >= {} AND ready_at <= {} ORDER BY ready_at, seq LIMIT {} {}",
                sql.deliveries("f", "ready"),
                sql.text(queue.as_str()),
                sql.integer(from.as_microsecond()),
                sql.now(),
                sql.count(*rows_max),
                sql.skip_locked(),
            )
        })),
        // Skipping a locked row here would let the next one overtake it.
        Want::Behind { line, seq, claim, rows_max } => Ok(statement(&|sql| {
            let (line, seq, claim) = (sql.integer(*line), sql.integer(*seq), sql.integer(*claim));
            let is_claimed = format!(
                "AND (SELECT a.claim FROM sendoff_outbox_delivery a WHERE a.seq = {seq}) = {claim}"
            );
            format!(
                "SELECT seq, size, 0 AS place,
                        CASE WHEN coalesce(claim, quarantined_at) IS NOT NULL OR run_at > {} OR {} THEN 1 ELSE 0 END AS stops
                   FROM {} LIMIT {}",
                sql.now(),
                sql.is_locked("f.seq"),
                sql.in_order("line", &line, &seq, &is_claimed),
                sql.count(*rows_max),
            )
        })),
        _ => Err(unsupported()),
    }
}

/// Whether the exchange's claims so far are below [`CLAIMED_BYTES_MAX`].
fn has_room(sql: &Sql, exchange: &Exchange) -> String {
    format!("{} < {CLAIMED_BYTES_MAX}", claimed_bytes(sql, exchange))
}

fn claimed_bytes(sql: &Sql, exchange: &Exchange) -> String {
    format!(
        "(SELECT coalesce(sum(a.size), 0) FROM {} WHERE a.claim = {})",
        sql.deliveries("a", "claim"),
        sql.integer(exchange.claim),
    )
}

/// Claims the first delivery of each of [`Exchange::successors`], or else makes that delivery ready.
pub(super) fn successors(sql: &Sql, exchange: &Exchange) -> String {
    let (at, share) = (due_at(sql), sql.count(exchange.bytes_max / exchange.successors.len()));
    let if_fits = format!("CASE WHEN run_at <= {} AND size <= {share} THEN", sql.now());
    let (claim, worker) = (sql.integer(exchange.claim), sql.text(exchange.worker.as_str()));
    sql.update(
        &idle_heads(sql, &exchange.successors),
        &format!("claim = {if_fits} {claim} END, worker = {if_fits} {worker} END, claimed_at = {}, ready_at = {if_fits} NULL ELSE {at} END, run_at = {at}", sql.now()),
    )
}

/// Makes the deliveries ready that these updates have freed, except in the lines of `successors`.
pub(super) fn promote_after(
    dialect: Dialect,
    updates: &[&Update],
    successors: &BTreeSet<i64>,
) -> Vec<Statement> {
    let lines = updates.iter().flat_map(|update| [update.line, update.change.rejoins()]);
    let lines = lines.flatten().filter(|line| !successors.contains(line));
    let mut statements = Vec::from_iter(promote_lines(dialect, lines));
    let has_no_line = |one: &Update| matches!(&one.change, Change::Release(change) if change.line.unwrap_or(one.line).is_none());
    let alone = Vec::from_iter(updates.iter().filter(|one| has_no_line(one)).map(|one| one.seq));
    if !alone.is_empty() {
        statements.push(dialect.statement(|sql| {
            let seqs = sql.is_in(Param::integers(alone));
            promote_alone(sql, &format!("{} WHERE f.seq {seqs}", sql.deliveries("f", "seq")))
        }));
    }
    statements
}

/// Makes the first delivery of each line ready, unless it is claimed or quarantined.
pub(super) fn promote_lines(
    dialect: Dialect,
    lines: impl Iterator<Item = i64>,
) -> Option<Statement> {
    let lines = Some(BTreeSet::from_iter(lines)).filter(|lines| !lines.is_empty())?;
    Some(dialect.statement(|sql| promote(sql, &idle_heads(sql, &lines))))
}

/// Makes those of the deliveries `f` ready that have no line. `rows` has their table and a `WHERE` clause.
pub(super) fn promote_alone(sql: &Sql, rows: &str) -> String {
    promote(sql, &format!("SELECT f.seq FROM {rows} AND f.line IS NULL AND {IS_IDLE}"))
}

fn promote(sql: &Sql, seqs: &str) -> String {
    sql.update(seqs, &format!("ready_at = {0}, run_at = {0}", due_at(sql)))
}

fn due_at(sql: &Sql) -> String {
    format!("{}(run_at, {})", sql.greatest(), sql.now())
}

/// For each line, returns the seq of its first delivery if that one is idle, and otherwise null.
fn idle_heads(sql: &Sql, lines: &BTreeSet<i64>) -> String {
    format!(
        "SELECT (SELECT CASE WHEN {IS_IDLE} THEN f.seq END FROM {} LIMIT 1) AS seq FROM {}",
        floor::whole_line(sql, "v.line"),
        sql.table([("line", Param::integers(lines.iter().copied()))]),
    )
}
