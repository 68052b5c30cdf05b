//! The statements that store changes of deliveries.

use std::collections::BTreeSet;

use sendoff_core::Result;
use sendoff_core::store::delivery::{Change, DeliveryState, GiveUp, Release, Update};

use super::statement::{Param, Sql, Statement};
use super::{history, overtaken, read, unsupported};
use crate::sql::dialect::Dialect;

/// The deliveries `d`, for a statement on these updates' rows.
///
/// Given only a list of seqs, MariaDB scans a table with few rows, and so locks and reads every body in it.
pub(super) fn table_of<'a>(sql: &Sql, updates: impl Iterator<Item = &'a Update>) -> String {
    let table = sql.deliveries("d", "seq");
    if sql.dialect != Dialect::MySql {
        return table;
    }

    let seqs = Param::integers(BTreeSet::from_iter(updates.map(|update| update.seq)));
    format!(
        "{} {}",
        sql.table([("wanted_seq", seqs)]),
        sql.join(&table, "d", "d.seq = v.wanted_seq")
    )
}

/// Whether `d` is one of these deliveries, and still has the claim that its update expects.
fn is_among(sql: &Sql, updates: &[&Update]) -> String {
    let seqs = || Param::integers(updates.iter().map(|one| one.seq));
    let claim = |one: &&Update| one.claim.unwrap_or(0);
    let pairs = if sql.dialect == Dialect::MySql {
        Vec::from_iter(updates.iter().map(|one| format!("({}, {})", one.seq, claim(one)))).join(",")
    } else {
        let table =
            sql.table([("seq", seqs()), ("claim", Param::integers(updates.iter().map(claim)))]);
        format!("SELECT v.seq, v.claim FROM {table}")
    };
    // `IS TRUE` keeps the planner from turning the second test into a join.
    format!(
        "d.seq {} AND ((d.seq, abs(coalesce(d.claim, 0))) IN ({pairs})) IS TRUE",
        sql.is_in(seqs())
    )
}

/// Whether two updates can share their statements.
pub(super) fn are_alike(first: &Update, second: &Update) -> bool {
    first.change == second.change
        && first.state == second.state
        && first.unless_overtaken == second.unless_overtaken
}

/// Whether `d` meets every condition of these updates, and has this state.
fn is_expected(sql: &Sql, updates: &[&Update], state: Option<DeliveryState>) -> String {
    let mut condition = is_among(sql, updates);
    if let Some(state) = state {
        // Written so that the index of states cannot serve it.
        condition += &format!(" AND coalesce(d.state, '') = {}", sql.text(state.as_str()));
    }
    if updates[0].unless_overtaken {
        condition += " AND coalesce(d.overtaken, 0) = 0";
    }
    condition
}

/// Applies the change that the updates share. The last statement's count is that of the changed deliveries.
pub(super) fn change(dialect: Dialect, updates: &[&Update]) -> Result<Vec<Statement>> {
    let Update { change, state, .. } = updates[0];
    let rows_in = |sql: &Sql, state| {
        format!(
            "{} WHERE {}",
            table_of(sql, updates.iter().copied()),
            is_expected(sql, updates, state)
        )
    };
    let rows = |sql: &Sql| rows_in(sql, *state);
    let set = |assignments: &dyn Fn(&Sql) -> String| {
        dialect.statement(|sql| {
            let table = sql.deliveries("d", "seq");
            format!(
                "UPDATE {table} SET {} WHERE {}",
                assignments(sql),
                is_expected(sql, updates, *state)
            )
        })
    };

    if let Some(outcome) = change.outcome() {
        return Ok(history::end(dialect, outcome, rows));
    }

    let mut statements = Vec::new();
    if let Some(line) = change.rejoins() {
        statements.push(dialect.statement(|sql| overtaken::by_line(sql, line, &rows(sql))));
    }

    let mut new_state = *state;
    match change {
        Change::Release(change) => {
            if let Some(why) = &change.give_up {
                statements.push(dialect.statement(|sql| give_up(sql, why, &rows(sql))));
            }
            // A deploy's requeue of a rejected message replaces its failures. An operator's keeps them.
            let is_requeued_by_operator = *state == Some(DeliveryState::Quarantined)
                && change.attempts == Some(0)
                && change.failures.is_none();
            if is_requeued_by_operator && dialect != Dialect::Postgres {
                statements.push(dialect.statement(|sql| delete_markers(sql, updates)));
            }
            let is_claimed = updates.iter().any(|update| update.claim.is_some());
            statements.push(if is_claimed && dialect == Dialect::Postgres {
                // A handler checks its claim with FOR KEY SHARE, which a plain update neither waits for nor fails.
                // After FOR UPDATE, the update counts as a change of the key, and does both.
                dialect.statement(|sql| {
                    let seqs = format!("SELECT d.seq FROM {} FOR UPDATE", rows(sql));
                    sql.update(&seqs, &release(sql, change))
                })
            } else {
                set(&|sql| release(sql, change))
            });
            new_state = change.state;
        }
        Change::Suspect(suspicion) => {
            statements.push(set(&|sql| format!("suspicion = {}", sql.count(*suspicion))))
        }
        Change::Delay(delay) => {
            statements.push(set(&|sql| format!("run_at = {} + {}", sql.now(), sql.micros(*delay))))
        }
        Change::Rejoin(_) => {}
        _ => return Err(unsupported()),
    }

    if let Some(line) = change.rejoins() {
        statements.push(dialect.statement(|sql| rejoin(sql, line, &rows_in(sql, new_state))));
        statements.push(dialect.statement(|sql| sql.delete(&rows_in(sql, new_state))));
    }
    Ok(statements)
}

/// Lets rejected deliveries run again although an attempt has committed early, which leaves a marker in the inbox.
fn delete_markers(sql: &Sql, updates: &[&Update]) -> String {
    let deliveries = table_of(sql, updates.iter().copied());
    let is_rejected = format!(
        "{} AND d.quarantine_reason = 'permanent'",
        is_expected(sql, updates, Some(DeliveryState::Quarantined))
    );
    let marker = "substr(concat('_running.', d.subscriber,
        CASE WHEN d.give_up IS NULL THEN '' ELSE concat(':', d.seq) END), 1, 255)";

    if sql.dialect == Dialect::MySql {
        return format!(
            "DELETE i FROM {deliveries} STRAIGHT_JOIN sendoff_inbox i FORCE INDEX (PRIMARY)
                 ON i.consumer = {marker} AND i.source = d.source AND i.id = d.id
              WHERE {is_rejected}"
        );
    }
    format!(
        "DELETE FROM sendoff_inbox WHERE (consumer, source, id) IN (
             SELECT {marker}, d.source, d.id FROM {deliveries} WHERE {is_rejected})"
    )
}

/// Makes a give-up delivery for each of the `rows` whose subscriber has a give-up handler.
/// An aborted message gets none. Its handler may have failed before a heartbeat could read the abort.
fn give_up(sql: &Sql, why: &GiveUp, rows: &str) -> String {
    let (now, suffix) = (sql.now(), sql.text(GiveUp::SUFFIX));
    let name = match sql.dialect {
        Dialect::MySql => format!("concat(d.subscriber, {suffix})"),
        Dialect::Postgres | Dialect::Sqlite => format!("d.subscriber || {suffix}"),
    };
    format!(
        "INSERT INTO sendoff_outbox_delivery
             (subscriber, queue, run_at, ready_at, sent_at, created_at, give_up, message_seq, id, source, topic, `key`, size, headers, body)
         SELECT {name}, {name}, {now}, {now}, {now}, coalesce(created_at, sent_at), {}, message_seq, id, source, topic, `key`, size, headers, body
           FROM {rows} AND (SELECT 1 FROM sendoff_outbox_subscriber s WHERE s.name = d.subscriber AND s.topic = {}) = 1
            AND {} IS NULL",
        sql.text(serde_json::json!(why).to_string().as_str()),
        sql.text(GiveUp::TOPIC),
        read::is_aborted(),
    )
}

/// Copies the `rows` to the end of a line. A copy counts as having failed, so it supersedes no newer message.
fn rejoin(sql: &Sql, line: i64, rows: &str) -> String {
    const KEPT: &str = "subscriber, queue, state, run_at, sent_at, attempts, disconnects, suspicion, stack, error_detail,
        overtaken, group_name, created_at, started_at, message_seq, id, source, topic, `key`, size, headers, body";
    format!(
        "INSERT INTO sendoff_outbox_delivery (line, first_seq, failures, {KEPT})
         SELECT {}, coalesce(first_seq, seq), coalesce(failures, '[]'), {KEPT} FROM {rows} ORDER BY d.seq",
        sql.integer(line)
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
    let claim =
        if change.keeps_claim { "claim = -abs(claim)" } else { "claim = NULL, worker = NULL" };
    let mut assignments = format!(
        "{claim}, ready_at = NULL, run_at = {}({}, {now} + {}), line = {},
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
    );

    // It comes first, because on MySQL a later assignment would see the claim as ended.
    if change.failures.is_some() {
        assignments.insert_str(
            0,
            "started_at = CASE WHEN claim IS NULL THEN started_at ELSE claimed_at END, ",
        );
    }
    if let Some(inherited) = change.inherited {
        let failures = sql.count(inherited.failures);
        let since = sql.integer(inherited.since.map(|since| since.as_microsecond()));
        assignments += &format!(", inherited_failures = {failures}, inherited_since = {since}");
    }
    if change.marks_overtaken {
        assignments += ", overtaken = 1";
    }
    assignments
}
