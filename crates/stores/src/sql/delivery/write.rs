//! The statements that claim and change deliveries. `ready_at` is `run_at` while a delivery is ready,
//! and otherwise null.

use std::collections::BTreeSet;
use std::time::Duration;

use sendoff_core::store::delivery::{
    Change, DeliveryState, Exchange, GiveUp, Release, Subscribers, Update, Want, WorkerReport,
};
use sendoff_core::{Error, Result};

use super::dialect::{Dialect, Param, Sql, Statement};
use super::{activity, history};

fn unsupported() -> Error {
    Error::invalid("changing deliveries", "this version of the store does not know the request")
}

pub(super) fn register(dialect: Dialect, all: &Subscribers, keep: Duration) -> Vec<Statement> {
    let pairs = all
        .topics
        .iter()
        .flat_map(|(name, topics)| topics.iter().map(|topic| (name.as_str(), topic.as_str())));
    let pairs = BTreeSet::from_iter(pairs);
    let forget = |sql: &Sql| {
        let names = sql.is_in(Param::texts(all.topics.keys().map(String::as_str)));
        format!(
            "DELETE FROM sendoff_outbox_subscriber WHERE name {names} AND abs({} - seen_at) >= {}",
            sql.now(),
            sql.micros(keep)
        )
    };
    let record = |sql: &Sql| {
        let (names, topics): (Vec<_>, Vec<_>) = pairs.iter().copied().unzip();
        format!(
            "INSERT INTO sendoff_outbox_subscriber (name, topic, seen_at)
             SELECT v.name, v.topic, {now} FROM {} WHERE true {} seen_at = {now}",
            sql.table([("name", Param::texts(names)), ("topic", Param::texts(topics))]),
            sql.on_conflict("name, topic"),
            now = sql.now(),
        )
    };
    let forget = (!all.topics.is_empty()).then(|| dialect.statement(forget));
    forget.into_iter().chain((!pairs.is_empty()).then(|| dialect.statement(record))).collect()
}

/// The first statement finds a row only if the clock was set back.
pub(super) fn heartbeat(
    dialect: Dialect,
    worker: &str,
    lease: Duration,
    report: &WorkerReport,
) -> Vec<Statement> {
    let future = |sql: &Sql| {
        format!("DELETE FROM sendoff_outbox_worker WHERE seen_at > {} + 1000000", sql.now())
    };
    let renew = |sql: &Sql| {
        let (id, lease, now) = (sql.text(worker), sql.micros(lease), sql.now());
        let running = sql.text(serde_json::json!(report.running).to_string().as_str());
        format!(
            "INSERT INTO sendoff_outbox_worker (id, seen_at, lease_us, running) VALUES ({id}, {now}, {lease}, {running})
             {} seen_at = {now}, lease_us = {lease}, running = {running}",
            sql.on_conflict("id")
        )
    };
    let attempts = report
        .attempts
        .iter()
        .map(|(name, one)| dialect.statement(|sql| activity::add(sql, name, one)));
    [dialect.statement(future), dialect.statement(renew)].into_iter().chain(attempts).collect()
}

/// After the clock was set back, makes the deliveries due again that were due before.
pub(super) fn rewind(sql: &Sql) -> String {
    format!(
        "UPDATE sendoff_outbox_delivery SET run_at = {now}, ready_at = CASE WHEN ready_at IS NOT NULL THEN {now} END
          WHERE state <> 'retrying' AND run_at > {now}",
        now = sql.now()
    )
}

pub(super) fn claim(dialect: Dialect, exchange: &Exchange, want: &Want) -> Result<Statement> {
    let statement = |candidates: &dyn Fn(&Sql) -> String| {
        dialect.statement(|sql| {
            let seqs = format!(
                "SELECT seq FROM (SELECT seq, sum(size) OVER w - size AS bytes, sum(stops) OVER w AS stops
                   FROM ({}) c WINDOW w AS (ORDER BY place, seq ROWS UNBOUNDED PRECEDING)) c
                  WHERE bytes < {} AND stops = 0",
                candidates(sql),
                sql.count(exchange.bytes_max.max(1)),
            );
            let (claim, worker) = (sql.integer(exchange.claim), sql.text(exchange.worker.as_str()));
            sql.update(&seqs, &format!("claim = {claim}, worker = {worker}, ready_at = NULL"), "true")
        })
    };
    match want {
        Want::Ready { queue, from, rows_max } => Ok(statement(&|sql| {
            format!(
                "SELECT seq, size, ready_at AS place, 0 AS stops FROM {}
                  WHERE queue = {} AND ready_at >= {} AND ready_at <= {} ORDER BY ready_at, seq LIMIT {}",
                sql.deliveries("f", "ready"),
                sql.text(queue.as_str()),
                sql.integer(from.as_microsecond()),
                sql.now(),
                sql.count(*rows_max),
            )
        })),
        Want::Behind { line, seq, claim, rows_max } => Ok(statement(&|sql| {
            let (line, seq, claim) = (sql.integer(*line), sql.integer(*seq), sql.integer(*claim));
            let is_claimed = format!(
                "AND (SELECT a.claim FROM sendoff_outbox_delivery a WHERE a.seq = {seq}) = {claim}"
            );
            format!(
                "SELECT seq, size, 0 AS place,
                        CASE WHEN coalesce(claim, quarantined_at) IS NULL AND run_at <= {} THEN 0 ELSE 1 END AS stops
                   FROM {} LIMIT {}",
                sql.now(),
                sql.in_order("line", &line, &seq, &is_claimed),
                sql.count(*rows_max),
            )
        })),
        _ => Err(unsupported()),
    }
}

/// Whether `d` is one of these deliveries and has their claim, which they share.
fn is_among(sql: &Sql, updates: &[&Update]) -> String {
    let seqs = sql.is_in(Param::integers(updates.iter().map(|one| one.seq)));
    format!(
        "d.seq {seqs} AND coalesce(d.claim, 0) = {}",
        sql.integer(updates[0].claim.unwrap_or(0))
    )
}

/// Applies the change that the updates share. The last statement's count is that of the deliveries.
pub(super) fn change(dialect: Dialect, updates: &[&Update]) -> Result<Vec<Statement>> {
    let rows =
        |sql: &Sql| format!("{} WHERE {}", sql.deliveries("d", "seq"), is_among(sql, updates));
    let set = |set: &dyn Fn(&Sql) -> String| {
        let update = |sql: &Sql| {
            format!(
                "UPDATE {} SET {} WHERE {}",
                sql.deliveries("d", "seq"),
                set(sql),
                is_among(sql, updates)
            )
        };
        vec![dialect.statement(update)]
    };
    let delete = |sql: &Sql| {
        format!("DELETE {} FROM {}", if dialect == Dialect::MySql { "d" } else { "" }, rows(sql))
    };
    let change = &updates[0].change;
    if let Some(outcome) = change.outcome() {
        let record = dialect.statement(|sql| history::record(sql, outcome, &rows(sql)));
        return Ok(vec![record, dialect.statement(delete)]);
    }
    Ok(match change {
        Change::Release(change) => {
            let copy = change
                .give_up
                .iter()
                .map(|why| dialect.statement(|sql| give_up(sql, why, &rows(sql))));
            copy.chain(set(&|sql| release(sql, change))).collect()
        }
        Change::Suspect(suspicion) => set(&|sql| format!("suspicion = {}", sql.count(*suspicion))),
        Change::Delay(delay) => {
            set(&|sql| format!("run_at = {} + {}", sql.now(), sql.micros(*delay)))
        }
        _ => return Err(unsupported()),
    })
}

fn give_up(sql: &Sql, why: &GiveUp, rows: &str) -> String {
    let (now, suffix) = (sql.now(), sql.text(GiveUp::SUFFIX));
    let name = match sql.dialect {
        Dialect::MySql => format!("concat(d.subscriber, {suffix})"),
        Dialect::Postgres | Dialect::Sqlite => format!("d.subscriber || {suffix}"),
    };
    format!(
        "INSERT INTO sendoff_outbox_delivery
             (subscriber, queue, run_at, ready_at, sent_at, give_up, message_seq, id, source, topic, `key`, size, headers, body)
         SELECT {name}, {name}, {now}, {now}, {now}, {}, message_seq, id, source, topic, `key`, size, headers, body
           FROM {rows} AND (SELECT 1 FROM sendoff_outbox_subscriber s WHERE s.name = d.subscriber AND s.topic = {}) = 1",
        sql.text(serde_json::json!(why).to_string().as_str()),
        sql.text(GiveUp::TOPIC),
    )
}

/// The assignments of a release.
pub(super) fn release(sql: &Sql, change: &Release) -> String {
    let (now, state) = (sql.now(), sql.text(change.state.map(DeliveryState::as_str)));
    let [attempts, disconnects, suspicion] =
        [change.attempts, change.disconnects, change.suspicion]
            .map(|count| sql.integer(count.map(i64::from)));
    let [reason, queue, failures, stack, detail] =
        [&change.reason, &change.queue, &change.failures, &change.stack, &change.error_detail]
            .map(|text| sql.text(text.as_deref()));
    format!(
        "claim = NULL, worker = NULL, ready_at = NULL, run_at = {}({}, {now} + {}), line = {},
         state = coalesce({state}, state), queue = coalesce({queue}, queue),
         quarantined_at = CASE WHEN {state} IS NULL THEN quarantined_at WHEN {state} = 'quarantined' THEN {now} END,
         quarantine_reason = CASE WHEN {state} IS NULL THEN quarantine_reason ELSE {reason} END,
         attempts = coalesce({attempts}, attempts), disconnects = coalesce({disconnects}, disconnects),
         suspicion = coalesce({suspicion}, suspicion),
         failures = coalesce({failures}, failures), stack = coalesce({stack}, stack),
         error_detail = coalesce({detail}, error_detail)",
        sql.greatest(),
        if change.hastens { "0" } else { "run_at" },
        sql.micros(change.wait),
        change.line.map_or_else(|| "line".to_owned(), |line| sql.integer(line)),
    )
}

/// Makes the deliveries ready that can be, after these updates.
pub(super) fn promote_after(dialect: Dialect, updates: &[Update]) -> Vec<Statement> {
    let is_alone = |one: &&Update| matches!(&one.change, Change::Release(change) if change.line.unwrap_or(one.line).is_none());
    let alone = Vec::from_iter(updates.iter().filter(is_alone).map(|one| one.seq));
    let mut statements =
        Vec::from_iter(promote_lines(dialect, updates.iter().filter_map(|one| one.line)));
    if !alone.is_empty() {
        let seqs = |sql: &Sql| {
            format!("SELECT v.seq FROM {}", sql.table([("seq", Param::integers(alone))]))
        };
        statements.push(dialect.statement(|sql| promote_alone(sql, &seqs(sql))));
    }
    statements
}

pub(super) fn promote_lines(
    dialect: Dialect,
    lines: impl Iterator<Item = i64>,
) -> Option<Statement> {
    let lines = Some(BTreeSet::from_iter(lines)).filter(|lines| !lines.is_empty())?;
    Some(dialect.statement(|sql| {
        let (first, lines) = (
            sql.in_order("line", "v.line", "0", ""),
            sql.table([("line", Param::integers(lines))]),
        );
        promote(sql, &format!("SELECT (SELECT f.seq FROM {first} LIMIT 1) AS seq FROM {lines}"), "")
    }))
}

pub(super) fn promote_alone(sql: &Sql, seqs: &str) -> String {
    promote(sql, seqs, ", d.line")
}

fn promote(sql: &Sql, seqs: &str, unless: &str) -> String {
    let at = format!("{}(run_at, {})", sql.greatest(), sql.now());
    let is_free = format!("coalesce(d.ready_at, d.claim, d.quarantined_at{unless}) IS NULL");
    sql.update(seqs, &format!("ready_at = {at}, run_at = {at}"), &is_free)
}
