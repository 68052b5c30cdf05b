//! Counts each statement's work: pages on PostgreSQL, rows on MySQL, and steps on SQLite.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Mutex;

use rusqlite::trace::{TraceEvent, TraceEventCodes};

use crate::tests::database::Session;
use crate::tests::statement::fingerprint;

/// Parts of the statements that search up to a fixed limit, which the small backlog does not reach.
/// Each has that limit in rows, which sets its ceiling.
const CAPPED: [(&str, u64); 12] = [
    // A claim of batch members looks for nesting commands in a range of 1,201 seqs.
    ("o.seq BETWEEN (SELECT d.message_seq", 1_201),
    // On MySQL, a poll reads up to 16,384 rows past its cursor, and delayed messages are among them.
    ("seq > CAST(ELT(lane + 1,", 16_384),
    ("SELECT @allocated <=", 16_384),
    // A sweep checks 1,000 open barriers, on MySQL and on SQLite.
    ("FORCE INDEX (by_state) WHERE state = 'open' AND no >", 1_000),
    ("INDEXED BY sendoff_barrier_open WHERE state = 'open' AND sealed", 1_000),
    // On PostgreSQL it checks 50. These are the call and the function's body.
    ("sendoff.barrier_findings(", 50),
    ("SELECT min(m.resolved_at) AS failed_at", 50),
    // A failed publish searches up to 32,768 ready messages for its key, on each database.
    ("follower AS MATERIALIZED", 20_000),
    ("SELECT seq FROM (SELECT seq, `key` FROM", 16_384),
    ("SELECT seq, CAST(key AS BLOB) FROM sendoff_outbox INDEXED BY sendoff_outbox_ready", 32_768),
    // A snapshot searches 1,000 deliveries for the oldest one that has not failed.
    ("AS is_new FROM", 1_000),
    // A periodic sweep checks one page of deliveries for a key that has no ready one.
    ("THEN d.line END", 5_000),
];

/// Costs, each with an id of its statement.
type Log = Vec<(String, Cost)>;

/// SQLite's trace hook is a plain function, so only one test in a process can use this log.
static SQLITE_LOG: Mutex<Option<Log>> = Mutex::new(None);

thread_local! {
    /// The steps of the statement that this thread is running.
    static SQLITE_STEPS: Cell<u64> = const { Cell::new(0) };
}

pub(super) fn watch_sqlite(connection: &rusqlite::Connection) {
    fn log(event: TraceEvent<'_>) {
        let TraceEvent::Profile(statement, _) = event else { return };
        let work = SQLITE_STEPS.take();
        if let Some(log) = SQLITE_LOG.lock().unwrap().as_mut() {
            let sql = statement.sql().into_owned();
            log.push((sql.clone(), Cost { sql, calls: 1, work }));
        }
    }
    let count = || {
        SQLITE_STEPS.set(SQLITE_STEPS.get() + 20);
        false
    };
    connection.progress_handler(20, Some(count)).unwrap();
    connection.trace_v2(TraceEventCodes::SQLITE_TRACE_PROFILE, Some(log));
}

pub(super) async fn start(session: &mut Session) {
    match session {
        Session::Postgres(_) => {
            session.run("CREATE EXTENSION IF NOT EXISTS pg_stat_statements").await;
            session.run("SELECT FROM pg_stat_statements_reset()").await;
        }
        Session::MySql(_) => {
            session.run("TRUNCATE mysql.slow_log").await;
            session.run("SET GLOBAL log_output = 'TABLE'").await;
        }
        Session::Sqlite(_) => *SQLITE_LOG.lock().unwrap() = Some(Vec::new()),
    }
}

pub(super) async fn finish(session: &mut Session) -> Costs {
    let (unit, slack, per_row, log) = match session {
        Session::Postgres(_) => {
            let sql = "SELECT query, calls, shared_blks_hit + shared_blks_read, queryid
                         FROM pg_stat_statements";
            ("pages", 10, 20, read_log(session, sql).await)
        }
        Session::MySql(_) => {
            session.run("SET GLOBAL log_output = 'NONE'").await;
            let sql = "SELECT sql_text, 1, rows_examined FROM mysql.slow_log";
            ("rows", 100, 5, read_log(session, sql).await)
        }
        Session::Sqlite(_) => ("steps", 500, 100, SQLITE_LOG.lock().unwrap().take().unwrap()),
    };
    let mut statements = BTreeMap::new();
    for (id, Cost { sql, calls, work }) in log {
        let sum = statements.entry(id).or_insert(Cost { sql, calls: 0, work: 0 });
        sum.calls += calls;
        sum.work += work;
    }
    Costs { unit, slack, per_row, statements }
}

/// The query returns each statement's text, calls, work and, if the server has one, its id.
async fn read_log(session: &mut Session, sql: &str) -> Log {
    let cost = |row: &Vec<String>| {
        let (calls, work) = (row[1].parse().unwrap(), row[2].parse().unwrap());
        let id = row.get(3).cloned().unwrap_or_else(|| fingerprint(&row[0]));
        (id, Cost { sql: row[0].clone(), calls, work })
    };
    session.run(sql).await.iter().map(cost).collect()
}

struct Cost {
    sql: String,
    calls: u64,
    work: u64,
}

impl Cost {
    fn per_call(&self) -> u64 {
        self.work / self.calls.max(1)
    }
}

pub(super) struct Costs {
    unit: &'static str,
    /// The growth that is too small to be a scan of the backlog.
    slack: u64,
    /// The most work for each row that a capped statement searches, with its lookups.
    per_row: u64,
    /// By id.
    statements: BTreeMap<String, Cost>,
}

impl Costs {
    /// Describes the statements that cost clearly more per call than in `baseline`, by id.
    pub(super) fn above(&self, baseline: &Self) -> BTreeMap<String, String> {
        let grown = self.statements.iter().filter_map(|(id, cost)| {
            let before = baseline.statements.get(id).map_or(self.slack, Cost::per_call);
            let (after, unit) = (cost.per_call(), self.unit);
            let sql = Vec::from_iter(cost.sql.split_whitespace()).join(" ");
            // PostgreSQL's idle poll probes two indexes in 64 lanes, unless it finds work sooner.
            let is_idle_poll = sql.contains("FROM sendoff.pause UNION ALL") && sql.contains("lane");
            // While any message is held, settling probes each lane too.
            let probes_lanes = is_idle_poll || sql.contains("h.held AND h.lane = l.lane");
            let before = if probes_lanes { before.max(2 * 64) } else { before };
            // Timing decides whether a worker claims behind its own delivery. Claiming one takes about 50 pages.
            let is_refill = unit == "pages" && sql.contains("SELECT a.claim FROM");
            let before = if is_refill { before.max(50) } else { before };
            let cap = CAPPED.iter().find(|(part, _)| sql.contains(part));
            let ceiling = cap.map_or(0, |(_, rows)| rows * self.per_row);
            // A lookup reads up to three times the pages once its index has three levels.
            (after > 3 * before + self.slack && after > ceiling)
                .then(|| (id.clone(), format!("{before} -> {after} {unit}: {sql:.1000}")))
        });
        grown.collect()
    }

    /// Keeps the higher cost of each statement.
    pub(super) fn max(mut self, other: Self) -> Self {
        for (id, cost) in other.statements {
            if self.statements.get(&id).is_some_and(|own| own.per_call() < cost.per_call()) {
                self.statements.insert(id, cost);
            }
        }
        self
    }

    /// Guards against a meter that counts nothing.
    pub(super) fn assert_covers(&self, tables: &[&str]) {
        for table in tables {
            let name = table.trim_start_matches("sendoff_");
            let counts = |cost: &Cost| cost.work > 0 && cost.sql.contains(name);
            assert!(self.statements.values().any(counts), "no work was counted on {table}");
        }
    }
}
