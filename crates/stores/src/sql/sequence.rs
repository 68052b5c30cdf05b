//! Finds sequences that would issue numbers again, as after logical replication or a `TRUNCATE`.

use sendoff_core::store::Finding;

pub(crate) const CHECK: &str = "sequences";

/// A sequence or auto-increment counter.
pub(crate) struct Sequence {
    pub(crate) name: &'static str,
    /// Each table and column that stores its numbers, and an indexed expression that grows with them.
    pub(crate) stored_in: &'static [(&'static str, &'static str, &'static str)],
}

impl Sequence {
    /// An expression for the highest number at both ends of each table's index. It is quick even
    /// where the number itself has no index. `prefix` goes before the tables' names.
    pub(crate) fn sampled(&self, prefix: &str) -> String {
        highest(self.stored_in.iter().flat_map(|(table, column, order)| {
            ["ASC", "DESC"].map(|direction| {
                format!(
                    "SELECT max(v) AS v FROM (SELECT {column} AS v FROM {prefix}{table} \
                      ORDER BY {order} {direction} LIMIT 1000) AS sample"
                )
            })
        }))
    }

    /// An expression for the highest number in all rows.
    pub(crate) fn exact(&self, prefix: &str) -> String {
        let tables = self.stored_in.iter();
        highest(
            tables.map(|(table, column, _)| {
                format!("SELECT max({column}) AS v FROM {prefix}{table}")
            }),
        )
    }
}

fn highest(queries: impl Iterator<Item = String>) -> String {
    let queries = Vec::from_iter(queries).join(" UNION ALL ");
    format!("(SELECT coalesce(max(v), 0) FROM ({queries}) AS used)")
}

/// `behind` has the name of each sequence that is behind, and the SQL that advances it.
pub(crate) fn finding(behind: Vec<(&str, String)>) -> Finding {
    if behind.is_empty() {
        return Finding::ok(CHECK, "no sequence is behind its tables");
    }
    let (names, repairs): (Vec<_>, Vec<_>) = behind.into_iter().unzip();
    Finding::failure(
        CHECK,
        format!("numbers that are in use would be issued again by {}", names.join(", ")),
        format!("as the tables' owner, stop the senders and run {}", repairs.join("; ")),
    )
}
