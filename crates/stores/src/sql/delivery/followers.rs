//! The query on the deliveries behind a claimed one.

use sendoff_core::store::delivery::{Follower, Followers};

use super::dialect::{Dialect, Sql};
use super::read::{MAY_BE_MEMBER, in_inbox, integer, number, text};
use crate::sql::value::Fields;

pub(super) fn query(sql: &Sql, line: i64, after: i64, rows_max: usize) -> String {
    let (line, after) = (sql.integer(line), sql.integer(after));
    let last = match sql.dialect {
        // As in `Sql::in_order`.
        Dialect::Postgres => format!("l.line BETWEEN {line} AND {line} ORDER BY l.line DESC,"),
        Dialect::MySql | Dialect::Sqlite => format!("l.line = {line} ORDER BY"),
    };
    format!(
        "SELECT f.seq, f.topic, f.size,
                CASE WHEN coalesce(f.claim, f.quarantined_at, {}) IS NULL AND f.failures IS NULL AND f.headers NOT {MAY_BE_MEMBER} THEN 1 END,
                (SELECT l.seq FROM {} WHERE {last} l.seq DESC LIMIT 1)
           FROM {} LIMIT {}",
        in_inbox("f"),
        sql.deliveries("l", "line"),
        sql.in_order("line", &line, &after, ""),
        sql.count(rows_max),
    )
}

pub(super) fn to_followers(rows: Vec<Fields>) -> Followers {
    let mut all = Followers::default();
    for mut fields in rows {
        let (mut one, row) = (Follower::default(), &mut fields);
        (one.seq, one.topic, one.size) = (number(row), text(row), number(row));
        (one.is_fresh, all.last_seq) = (integer(row).is_some(), number(row));
        all.rows.push(one);
    }
    all
}
