//! The planner's statistics on Sendoff's tables.

pub(in crate::sqlite) const TABLES: [&str; 2] = ["sqlite_stat1", "sqlite_stat4"];

pub(in crate::sqlite) const TABLE_EXISTS: &str = "SELECT 1 FROM sqlite_schema WHERE name = ?1";

/// Makes the connection load the schema and the statistics again.
pub(in crate::sqlite) const RELOAD: &str =
    "PRAGMA writable_schema = RESET; SELECT 1 FROM sqlite_schema WHERE false";

const OURS: &str = "tbl GLOB 'sendoff_*'";

pub(in crate::sqlite) fn find_ours(table: &str) -> String {
    format!("SELECT 1 FROM {table} WHERE {OURS}")
}

pub(in crate::sqlite) fn delete_ours(table: &str) -> String {
    format!("DELETE FROM {table} WHERE {OURS};")
}
