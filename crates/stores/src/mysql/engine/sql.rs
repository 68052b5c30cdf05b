//! MySQL's SQL for external tables.

use crate::external::layout::Sharing;
use crate::external::names::table_parts;
use crate::external::sql::unpublished;
use crate::external::syntax::{Claim, Syntax, is_operand};
use crate::external::table::Table;
use crate::external::time::offset_minutes;
use crate::sql::dialect::Dialect;

pub(super) const CREATE_BABELQUEUE: &str = include_str!("migrations/babelqueue_0001.up.sql");

pub(super) static SYNTAX: Syntax = Syntax {
    dialect: Dialect::MySql,
    yes: "TRUE",
    no: "FALSE",
    typed: cast,
    cast,
    delete: "DELETE t",
    cut: |text, (table, column)| {
        format!(
            "LEFT({text}, (SELECT LEAST(500, COALESCE(MAX(character_maximum_length), 500)) \
               FROM information_schema.columns WHERE {} AND column_name = {}))",
            is_table(table),
            Dialect::MySql.literal(column)
        )
    },
    age: |_| "TIMESTAMPDIFF(MICROSECOND, t.created_at, NOW(6)) DIV 1000".to_owned(),
    is_utc: "(UNIX_TIMESTAMP('2030-01-01') = 1893456000 AND UNIX_TIMESTAMP('2030-07-01') = 1909094400)",
    // A DELETE with a long IN list may scan the table, and so wait for uncommitted inserts.
    any_seq: None,
    elements: |list| {
        format!(
            "SELECT CAST(e.v AS BINARY) FROM JSON_TABLE({list}, '$[*]' \
               COLUMNS (v VARCHAR(1024) CHARACTER SET utf8mb4 PATH '$')) e"
        )
    },
    claim,
    catalog,
};

/// Prepares a session. Times are local to the layout's zone, the URL's, or the server's.
pub(super) fn session(table: &Table, zone_of_url: Option<&str>) -> String {
    let Some(layout) = &table.layout else { return "SET time_zone = DEFAULT".to_owned() };
    let zone = match (layout.rules.time_zone.as_deref(), zone_of_url) {
        (Some(zone), _) => zone_literal(zone),
        // The application's driver may know names that the server does not.
        (None, Some(zone)) => {
            format!("IF({}, {}, @@global.time_zone)", is_zone_known(zone), zone_literal(zone))
        }
        (None, None) => "DEFAULT".to_owned(),
    };
    format!("SET time_zone = {zone}, sql_mode = 'STRICT_ALL_TABLES,PIPES_AS_CONCAT'")
}

fn zone_literal(zone: &str) -> String {
    match offset_minutes(zone) {
        Some(0) => "'+00:00'".to_owned(),
        _ => Dialect::MySql.literal(zone),
    }
}

pub(super) fn is_zone_known(zone: &str) -> String {
    format!("CONVERT_TZ(NOW(), '+00:00', {}) IS NOT NULL", zone_literal(zone))
}

/// A column as UTF-8 bytes, which no collation folds. Other values need no conversion.
fn cast(value: &str, name: &str) -> String {
    if name != "text" || !is_operand(value) {
        return value.to_owned();
    }
    // Numbers and times have the binary character set too, but HEX gives them another length.
    let is_uuid = format!(
        "LENGTH({value}) = 16 AND LENGTH(HEX({value})) = 32 AND HEX({value}) NOT RLIKE '^([2-7].)*$'"
    );
    let uuid = [9, 14, 19, 24]
        .iter()
        .fold(format!("LOWER(HEX({value}))"), |text, at| format!("INSERT({text}, {at}, 0, '-')"));
    format!(
        "CASE WHEN CHARSET({value}) <> 'binary' THEN CAST(CONVERT({value} USING utf8mb4) AS BINARY) \
              WHEN {is_uuid} THEN CAST({uuid} AS BINARY) ELSE CAST({value} AS BINARY) END"
    )
}

/// The oldest rows, limited in count and bytes.
///
/// A locking read would wait for uncommitted inserts, and SKIP LOCKED alone would reorder rows. So
/// a single relay chooses rows from a snapshot and then locks them; one that another session has
/// locked comes back as NULLs.
fn claim(claim: &Claim<'_>) -> String {
    let Claim { table, key, order, pending, columns, from, weight, sharing } = claim;
    let lock = if *sharing == Sharing::Alone { "" } else { " FOR UPDATE SKIP LOCKED" };
    // Looked up after the sort, or MySQL would copy each JSON body into its sort buffer.
    let weight = format!("(SELECT MAX({weight}) FROM {table} t WHERE {key} = p.sendoff_key)");
    // The prefix keeps the names apart from the columns that a layout's SQL uses.
    let (mut sorted, mut window) = (String::new(), String::new());
    for (at, value) in order.iter().enumerate() {
        sorted += &format!(", {value} AS sendoff_{at}");
        window += &format!("p.sendoff_{at}, ");
    }
    format!(
        "SELECT {columns} FROM ( \
            SELECT p.sendoff_key, SUM({weight}) OVER w AS sendoff_total, \
                   ROW_NUMBER() OVER w AS sendoff_place \
              FROM (SELECT {key} AS sendoff_key{sorted} {from} LIMIT :rows_max{lock}) p \
            WINDOW w AS (ORDER BY {window}p.sendoff_key)) r \
           LEFT JOIN {table} t ON {key} = r.sendoff_key AND {pending} \
          WHERE r.sendoff_total <= :bytes_max OR r.sendoff_place = 1 \
          ORDER BY r.sendoff_place FOR UPDATE SKIP LOCKED"
    )
}

/// The database and name of a table, as expressions.
fn locate(table: &str) -> (String, String) {
    let mut parts = table_parts(table).into_iter().rev().map(|part| Dialect::MySql.literal(&part));
    let name = parts.next().unwrap_or_default();
    (parts.next().unwrap_or_else(|| "DATABASE()".to_owned()), name)
}

fn is_table(table: &str) -> String {
    let (database, name) = locate(table);
    format!("table_schema = {database} AND table_name = {name}")
}

/// Returns 1 if no other relay is claiming from the table. Lock names have at most 64 characters.
pub(super) fn try_lock(table: &str) -> String {
    let (database, name) = locate(table);
    let name = format!("CONCAT(CONVERT({database} USING utf8mb4), '.', {name})");
    format!("SELECT GET_LOCK(CONCAT('sendoff:', SHA2({name}, 224)), 0)")
}

pub(super) const COMMIT: &str = "COMMIT; DO RELEASE_ALL_LOCKS()";
pub(super) const ROLLBACK: &str = "ROLLBACK; DO RELEASE_ALL_LOCKS()";
pub(super) const SAVEPOINT: &str = "SAVEPOINT sendoff_external";
pub(super) const UNDO: &str = "ROLLBACK TO SAVEPOINT sendoff_external";

fn catalog(table: &str) -> [String; 2] {
    let is_table = is_table(table);
    let columns = format!(
        "SELECT column_name AS name, column_type AS type_name, is_nullable = 'YES' AS nullable, \
                column_default AS default_value, extra LIKE '%auto_increment%' AS is_serial, \
                (SELECT IF(engine = 'InnoDB', 'table', COALESCE(engine, 'view')) \
                   FROM information_schema.tables WHERE {is_table} LIMIT 1) AS storage, \
                extra LIKE '%auto_increment%' AND EXISTS (SELECT 1 FROM information_schema.tables \
                  WHERE {is_table} AND engine = 'MEMORY') AS reuses_numbers \
           FROM information_schema.columns WHERE {is_table} ORDER BY ordinal_position"
    );
    let indexes = format!(
        "SELECT index_name AS name, column_name AS part, non_unique = 0 AS is_unique, \
                index_name = 'PRIMARY' AS is_primary \
           FROM information_schema.statistics WHERE {is_table} ORDER BY index_name, seq_in_index"
    );
    [columns, indexes]
}

pub(super) fn lock_and_count(table: &str) -> String {
    format!("LOCK TABLES {table} WRITE, {table} AS t READ; {}", unpublished(table))
}

pub(super) const UNLOCK: &str = "UNLOCK TABLES";

pub(super) fn drop_table(table: &str) -> String {
    format!("DROP TABLE {table}")
}
