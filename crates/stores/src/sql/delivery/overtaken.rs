//! The statements that mark deliveries as overtaken, so that no deploy runs them after a newer update.
//!
//! The column `overtaken` is 1 for such a delivery. It is 0 for a belated one, whose worker must still search the outcomes.

use sendoff_core::store::delivery::Update;

use super::statement::{Param, Sql, Statement};
use crate::sql::dialect::Dialect;

/// Marks the quarantined deliveries that these updates overtake, except locked ones. The marked deliveries
/// leave their line, so the next update of the key does not read them again.
pub(super) fn by_results(dialect: Dialect, updates: &[Update]) -> Option<Statement> {
    let (lines, seqs): (Vec<_>, Vec<_>) =
        updates.iter().filter_map(|update| update.overtakes).unzip();
    if lines.is_empty() {
        return None;
    }

    Some(dialect.statement(|sql| {
        let overtaken = format!(
            "SELECT f.seq FROM {} {} WHERE f.quarantined_at IS NOT NULL AND coalesce(f.first_seq, f.seq) < v.seq AND NOT ({})",
            sql.table([("line", Param::integers(lines)), ("seq", Param::integers(seqs))]),
            sql.join(&sql.deliveries("f", "line"), "f", "f.line = v.line"),
            sql.is_locked("f.seq"),
        );
        sql.update(&overtaken, "overtaken = 1, line = NULL")
    }))
}

/// Marks those of the `rows` that would rejoin this line behind a newer delivery. The line's last delivery is
/// either its newest one, or has been marked itself.
pub(super) fn by_line(sql: &Sql, line: i64, rows: &str) -> String {
    let newest_seq = format!(
        "CASE WHEN l.overtaken = 1 THEN {} ELSE coalesce(l.first_seq, l.seq) END",
        i64::MAX
    );
    let newest_seq = sql.last_in_line(&newest_seq, &sql.integer(line));

    sql.update(
        &format!("SELECT d.seq FROM {rows} AND coalesce(d.first_seq, d.seq) < {newest_seq}"),
        "overtaken = 1",
    )
}

/// The value of `overtaken` for a new delivery of the message `o`, at the end of the line `v.line`.
pub(super) fn of_new(sql: &Sql, sent_at: &str) -> String {
    let is_belated = format!(
        "o.quarantined_at IS NOT NULL OR (o.due_at IS NULL AND {} < v.subscribed_at)",
        sql.time("o.created_at")
    );
    let is_newer = format!("CASE WHEN l.message_seq > o.seq AND l.sent_at >= {sent_at} THEN 1 END");

    format!(
        "CASE WHEN {is_belated} THEN coalesce({}, 0) END",
        sql.last_in_line(&is_newer, "v.line")
    )
}
