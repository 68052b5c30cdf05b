//! Keeps the search for a line's first delivery short while an open snapshot preserves the line's dead rows.
//!
//! A *floor* says that a line has no delivery at or below a seq. That stays true, because deliveries join a line
//! only at its end. It commits with the results that made it true, so a crash undoes both or neither.
//! A missing floor costs only time.
//!
//! Only PostgreSQL has floors. SQLite keeps no dead rows, and MySQL cannot start a correlated search in the middle of a line.
//!
//! Each line has its own floors, because one stuck key would pin a floor for the whole table.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use sendoff_core::store::delivery::Update;

use super::statement::{Param, Sql, Statement};
use crate::sql::dialect::Dialect;

/// One in this many deliveries leaves a floor, so a search passes about as many dead ones.
const RAISED_EVERY: u64 = 8;
const KEPT_FOR: Duration = Duration::from_secs(3_600);

/// An expression for the line's highest floor.
fn of_line(sql: &Sql, line: &str) -> String {
    if sql.dialect != Dialect::Postgres {
        return "0".to_owned();
    }

    // With an equality, the planner may scan the primary key instead.
    format!(
        "coalesce((SELECT g.seq FROM sendoff_outbox_floor g WHERE g.line BETWEEN {line} AND {line}
                    ORDER BY g.line DESC, g.seq DESC LIMIT 1), 0)"
    )
}

/// The text after `FROM` that reads all deliveries `f` of a line, in order.
pub(super) fn whole_line(sql: &Sql, line: &str) -> String {
    sql.in_order("line", line, &of_line(sql, line), "")
}

/// Raises some floors to the deliveries that have left their lines. It must follow the updates, in their transaction.
pub(super) fn raise(dialect: Dialect, updates: &[Update]) -> Option<Statement> {
    if dialect != Dialect::Postgres {
        return None;
    }

    // Keys that take turns have evenly spaced seqs, so the seqs themselves would leave some lines out.
    let hasher = BuildHasherDefault::<DefaultHasher>::new();
    let sampled =
        updates.iter().filter(|update| hasher.hash_one(update.seq).is_multiple_of(RAISED_EVERY));
    let floors = BTreeMap::from_iter(
        sampled.filter_map(|update| Some((update.advances_line()?, update.seq))),
    );
    if floors.is_empty() {
        return None;
    }

    Some(dialect.statement(|sql| {
        let lines = Param::integers(floors.keys().copied());
        let seqs = Param::integers(floors.values().copied());
        format!(
            "INSERT INTO sendoff_outbox_floor (seq, line, raised_at) SELECT v.seq, v.line, {} FROM {}
              WHERE ((SELECT f.seq FROM {} LIMIT 1) <= v.seq) IS NOT TRUE ON CONFLICT DO NOTHING",
            sql.now(),
            sql.table([("line", lines), ("seq", seqs)]),
            whole_line(sql, "v.line"),
        )
    }))
}

/// Deletes the floors that hide a delivery of these lines, such as one that was restored by hand.
pub(super) fn repair(dialect: Dialect, lines: &BTreeSet<i64>) -> Option<Statement> {
    if dialect != Dialect::Postgres || lines.is_empty() {
        return None;
    }

    Some(dialect.statement(|sql| {
        let hides = format!(
            "g.line = v.line AND g.seq >= (SELECT f.seq FROM {} LIMIT 1)",
            sql.in_order("line", "v.line", "0", "")
        );
        format!(
            "DELETE FROM sendoff_outbox_floor WHERE seq = ANY (ARRAY(SELECT g.seq FROM {} {}))",
            sql.table([("line", Param::integers(lines.iter().copied()))]),
            sql.join("sendoff_outbox_floor g", "g", &hides),
        )
    }))
}

/// Deletes the expired ones among the lowest floors.
pub(super) fn expire(sql: &Sql, rows_max: u32) -> String {
    format!(
        "DELETE FROM sendoff_outbox_floor
          WHERE ctid = ANY (ARRAY(SELECT ctid FROM sendoff_outbox_floor ORDER BY seq LIMIT {})) AND abs({} - raised_at) >= {}",
        sql.count(rows_max),
        sql.now(),
        sql.micros(KEPT_FOR),
    )
}
