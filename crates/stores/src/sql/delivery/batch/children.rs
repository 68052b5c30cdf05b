//! The statements that keep child batches for as long as their parents.

use std::time::Duration;

use super::barriers::{by_expiry, member_value, value_of};
use crate::sql::delivery::statement::{Param, Sql};
use crate::sql::dialect::Dialect;

/// A subquery for a value of the parent `b` of the child `c`.
fn of_parent(sql: &Sql, value: &str) -> String {
    value_of(sql, value, "''", "c.parent_id")
}

/// The children `c` that expire within this time. No index leads from a parent to its children.
fn expiring(sql: &Sql, within: Duration) -> String {
    // Without the order, PostgreSQL may read every barrier through the index of ids.
    format!(
        "(SELECT b.no, b.id, b.parent_id, b.expires_at FROM {} AND b.parent_id IS NOT NULL ORDER BY b.expires_at {}) c",
        by_expiry(sql, within),
        sql.fence()
    )
}

/// Returns each id.
pub(super) fn continuing_parents(sql: &Sql, within: Duration) -> String {
    let continuation =
        if sql.dialect == Dialect::Postgres { "b.continuation" } else { "b.continuation_id" };
    format!(
        "SELECT p.id FROM (
             SELECT c.parent_id AS id, {} AS continuation, {} AS expires_at FROM (SELECT DISTINCT c.parent_id FROM {}) c {}
         ) p WHERE p.expires_at <= {} + {} AND (SELECT 1 FROM {} LIMIT 1) = 1 LIMIT 1000",
        of_parent(sql, continuation),
        of_parent(sql, &sql.time("b.expires_at")),
        expiring(sql, within),
        sql.fence(),
        sql.now(),
        sql.micros(within),
        sql.in_order("id", "p.continuation", "0", ""),
    )
}

/// Returns the numbers of children that expire before their parents. Either's id may have been used again.
pub(super) fn outlived(sql: &Sql, within: Duration) -> String {
    format!(
        "SELECT w.no FROM (SELECT c.no, c.id, {} AS parent FROM {} WHERE c.expires_at < {} {}) w
          WHERE w.no = {} AND {} = 1 LIMIT 1000",
        of_parent(sql, "b.no"),
        expiring(sql, within),
        of_parent(sql, "b.expires_at"),
        sql.fence(),
        value_of(sql, "b.no", "''", "w.id"),
        member_value(sql, "1", "w.parent", "w.id"),
    )
}

pub(super) fn expire_with_parent(sql: &Sql, numbers: Param) -> String {
    let expiry = format!("coalesce({}, c.expires_at)", of_parent(sql, "b.expires_at"));
    match sql.dialect {
        // A relay's role may not update barriers.
        Dialect::Postgres => format!(
            "SELECT sendoff_barrier_expire_with_parent(ARRAY(SELECT v.no FROM {}))",
            sql.table([("no", numbers)])
        ),
        Dialect::MySql => format!(
            "UPDATE (SELECT c.no, {expiry} AS expiry FROM sendoff_barrier c FORCE INDEX (PRIMARY) WHERE c.no {} {}) s
             STRAIGHT_JOIN sendoff_barrier r FORCE INDEX (PRIMARY) ON r.no = s.no SET r.expires_at = s.expiry",
            sql.is_in(numbers),
            sql.fence()
        ),
        Dialect::Sqlite => {
            format!("UPDATE sendoff_barrier AS c SET expires_at = {expiry} WHERE c.no {}", sql.is_in(numbers))
        }
    }
}
