//! SQLite's SQL for external tables.

use crate::external::names::{literal, table_parts};
use crate::external::syntax::{Claim, Syntax, is_operand};
use crate::sql::dialect::Dialect;

pub(super) static SYNTAX: Syntax = Syntax {
    dialect: Dialect::Sqlite,
    yes: "1",
    no: "0",
    // SQLite columns have no length limit.
    cut: |text, _| format!("substr({text}, 1, 500)"),
    typed,
    cast: |value, name| format!("CAST({} AS {name})", typed(value, name)),
    delete: "DELETE",
    age: |_| "CAST((julianday('now') - julianday(t.created_at)) * 86400000 AS INTEGER)".to_owned(),
    is_utc: "1",
    any_seq: None,
    elements: |list| format!("SELECT value FROM json_each({list})"),
    claim: |Claim { columns, from, .. }| format!("SELECT {columns} {from} LIMIT :rows_max"),
    catalog,
};

/// Leaves a value as it is, except that sixteen bytes that are not text become a UUID.
fn typed(value: &str, name: &str) -> String {
    if name != "text" || !is_operand(value) {
        return value.to_owned();
    }
    let parts = [(1, 4), (5, 2), (7, 2), (9, 2), (11, 6)]
        .map(|(at, length)| format!("hex(substr({value}, {at}, {length}))"));
    format!(
        "CASE WHEN typeof({value}) = 'blob' AND length({value}) = 16 AND hex({value}) NOT GLOB '{}' \
              THEN lower({}) ELSE {value} END",
        "[2-7]?".repeat(16),
        parts.join(" || '-' || ")
    )
}

fn catalog(table: &str) -> [String; 2] {
    // A schema prefix would name an attached database, and these connections have none.
    let table = literal(&table_parts(table).pop().unwrap_or_default());
    // A primary key without an index is the rowid.
    let is_rowid = format!(
        "pk = 1 AND NOT EXISTS (SELECT 1 FROM pragma_index_list({table}) WHERE origin = 'pk')"
    );
    let columns = format!(
        "SELECT name, type AS type_name, NOT \"notnull\" AND pk = 0 AS nullable, \
                dflt_value AS default_value, {is_rowid} AS is_serial, \
                (SELECT CASE l.type WHEN 'virtual' THEN 'foreign' ELSE l.type END \
                   FROM pragma_table_list({table}) l) AS storage, \
                (SELECT s.sql FROM sqlite_master s \
                  WHERE s.type = 'table' AND s.name = {table} COLLATE NOCASE) AS definition \
           FROM pragma_table_xinfo({table}) ORDER BY cid"
    );
    let indexes = format!(
        "SELECT l.name AS name, i.name AS part, l.\"unique\" AS is_unique, \
                l.origin = 'pk' AS is_primary, l.partial AS is_partial, i.seqno AS place \
           FROM pragma_index_list({table}) l, pragma_index_info(l.name) i \
          UNION ALL SELECT '', name, 1, 1, 0, 0 FROM pragma_table_info({table}) WHERE {is_rowid} \
          ORDER BY 1, 6"
    );
    [columns, indexes]
}

/// The columns of a table.
pub(super) const COLUMNS: &str = "SELECT name FROM pragma_table_info(?1)";

/// Statements on `babelqueue_outbox`, as the BabelQueue SDKs use it.
pub(super) mod envelopes {
    pub(in crate::sqlite) const SAVE: &str = "INSERT INTO babelqueue_outbox \
         (queue, body, status, attempts, created_at) \
         VALUES (?1, ?2, 'pending', 0, CURRENT_TIMESTAMP) \
         RETURNING id, '' AS body, queue, attempts";
    pub(in crate::sqlite) const FETCH: &str = "SELECT id, body, queue, attempts \
         FROM babelqueue_outbox WHERE status = 'pending' ORDER BY id LIMIT ?1";
    pub(in crate::sqlite) const PUBLISHED: &str = "UPDATE babelqueue_outbox \
         SET status = 'published', published_at = CURRENT_TIMESTAMP \
          WHERE id IN (SELECT value FROM json_each(?1))";
    pub(in crate::sqlite) const FAILED: &str = "UPDATE babelqueue_outbox \
         SET attempts = attempts + 1, last_error = substr(?2, 1, 500), \
             failed_at = CURRENT_TIMESTAMP WHERE id = ?1";
}

/// Returns a statement that adds a nullable text column.
pub(super) fn add_text(table: &str, column: &str) -> String {
    format!("ALTER TABLE {table} ADD COLUMN {column} TEXT NULL")
}
