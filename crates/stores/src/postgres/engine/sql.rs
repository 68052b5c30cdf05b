//! PostgreSQL's SQL for external tables.

use std::time::Duration;

use crate::external::layout::Sharing;
use crate::external::names::{literal, quoted};
use crate::external::syntax::{Claim, Syntax};
use crate::postgres::schema_name::SchemaName;
use crate::sql::dialect::Dialect;

/// Selects the oldest rows within the row and byte limits. Rows beyond the byte limit are not
/// returned, but stay locked until the claim ends.
fn claim(claim: &Claim<'_>) -> String {
    let Claim { columns, from, weight, sharing, .. } = claim;
    // A single relay waits for a locked row, since skipping it would change the order.
    let skip = if *sharing == Sharing::Alone { "" } else { " SKIP LOCKED" };
    // The running total follows the subquery's order, so rows stream out without another sort.
    format!(
        "SELECT r.* FROM ( \
            SELECT p.*, sum(p.weight) OVER (ROWS UNBOUNDED PRECEDING) AS total FROM ( \
                SELECT {columns}, {weight} AS weight {from} \
                 LIMIT :rows_max::bigint FOR UPDATE OF t{skip}) AS p) AS r \
          WHERE r.total <= :bytes_max::bigint OR r.total = r.weight"
    )
}

pub(in crate::postgres) static SYNTAX: Syntax = Syntax {
    dialect: Dialect::Postgres,
    yes: "true",
    no: "false",
    cut: |text, (table, column)| {
        // The type modifier of varchar(n) and char(n) is n + 4.
        format!(
            "left({text}::text, (SELECT least(500, coalesce(max(nullif(a.atttypmod, -1)) - 4, 500)) \
               FROM pg_catalog.pg_attribute a \
              WHERE a.attrelid = to_regclass({}) AND a.attname = {} AND a.atttypid IN (1042, 1043)))",
            literal(&quoted(table)),
            literal(column)
        )
    },
    typed: |value, name| format!("{value}::{name}"),
    cast: |value, name| format!("CAST({value} AS {name})"),
    delete: "DELETE",
    age: |has_zone| {
        // A column without a time zone is read in the session's time zone.
        let now = if has_zone { "statement_timestamp()" } else { "localtimestamp" };
        format!("(extract(epoch FROM {now} - t.created_at) * 1000)::bigint")
    },
    is_utc: "(extract(timezone FROM timestamptz '2030-01-01') = 0 \
              AND extract(timezone FROM timestamptz '2030-07-01') = 0)::integer",
    any_seq: Some("ANY (:seq)"),
    elements: |list| format!("SELECT json_array_elements_text({list}::json)"),
    claim,
    catalog,
};

/// Returns the SQL that follows a claim's `BEGIN`. It sets the idle timeout and, if only one relay
/// may claim at a time, tries to take the table's advisory lock.
pub(super) fn begun(lasts: Duration, exclusive_table: Option<&str>) -> String {
    let millis = lasts.as_millis().clamp(1, 2_000_000_000);
    let timeout = format!("SET LOCAL idle_in_transaction_session_timeout = {millis}");
    let Some(table) = exclusive_table else { return timeout };
    // Keyed by OID, since another schema may have a table of the same name.
    let table = literal(&quoted(table));
    let number = format!("coalesce(to_regclass({table})::oid::bigint, 0)");
    let schema = SchemaName::default();
    let lock = format!("pg_try_advisory_xact_lock({} # {number})", schema.lock(TABLE_LOCK));
    format!("{timeout}; SELECT {lock}")
}

/// The base of the advisory lock key, combined with the table's OID.
const TABLE_LOCK: i64 = 0x0073_656e_646c_6179;

/// Serializes layout migrations.
pub(super) fn migration_lock() -> String {
    let schema = SchemaName::default();
    format!("SELECT pg_advisory_xact_lock({})", schema.lock(!TABLE_LOCK))
}

/// A column with the transaction that may have locked the row.
pub(super) const LOCKER: &str = ", nullif(t.xmax::text, '0') AS locker";

/// Returns a row if [`LOCKER`] can be read from the table $1. Views have no `xmax`.
pub(super) const HAS_XMAX: &str = "SELECT 1 FROM pg_catalog.pg_class c \
     WHERE c.oid = to_regclass($1::text) AND c.relkind IN ('r', 'p') \
       AND has_table_privilege(c.oid, 'SELECT')";

/// The tables that this transaction has opened for locking or changing rows.
pub(super) const CLAIMED_TABLES: &str = "SELECT relation::regclass::text FROM pg_catalog.pg_locks \
     WHERE pid = pg_backend_pid() AND locktype = 'relation' \
       AND mode IN ('RowShareLock', 'RowExclusiveLock')";

/// Whether there is a table of this name.
pub(super) const TABLE_EXISTS: &str = "SELECT to_regclass($1::text) IS NOT NULL";

/// Blocks writes to a table that is about to be dropped.
pub(super) fn lock(table: &str) -> String {
    format!("LOCK TABLE {table} IN ACCESS EXCLUSIVE MODE")
}

fn catalog(table: &str) -> [String; 2] {
    let table = format!("to_regclass({})", literal(&quoted(table)));
    let columns = format!(
        "SELECT a.attname::text AS name, \
                CASE y.typtype WHEN 'd' THEN format_type(y.typbasetype, y.typtypmod) \
                               ELSE format_type(y.oid, a.atttypmod) END AS type_name, \
                (NOT a.attnotnull)::integer AS nullable, e.default_value, \
                (a.attidentity <> '' OR e.default_value LIKE 'nextval(%')::integer AS is_serial, \
                (SELECT json_agg(l.enumlabel ORDER BY l.enumsortorder)::text \
                   FROM pg_catalog.pg_enum l WHERE l.enumtypid IN (y.oid, y.typbasetype)) AS labels, \
                CASE WHEN c.relkind = 'v' THEN 'view' WHEN c.relkind = 'f' THEN 'foreign' \
                     WHEN EXISTS (SELECT FROM pg_catalog.pg_class p WHERE p.relpersistence = 'u' \
                            AND (p.oid = c.oid OR p.oid IN (SELECT i.inhrelid \
                                  FROM pg_catalog.pg_inherits i WHERE i.inhparent = c.oid))) \
                     THEN 'unlogged' ELSE 'table' END AS storage, \
                EXISTS (SELECT FROM pg_catalog.pg_sequence s \
                          JOIN pg_catalog.pg_class q ON q.oid = s.seqrelid \
                         WHERE (s.seqcycle OR q.relpersistence = 'u') AND q.oid IN ( \
                               SELECT n.objid FROM pg_catalog.pg_depend n \
                                WHERE n.refclassid = c.tableoid AND n.refobjid = c.oid \
                                  AND n.refobjsubid = a.attnum AND n.deptype = 'i' \
                                UNION ALL SELECT n.refobjid FROM pg_catalog.pg_depend n \
                                WHERE n.classid = e.catalog_id AND n.objid = e.default_id) \
                       )::integer AS reuses_numbers \
           FROM pg_catalog.pg_class c JOIN pg_catalog.pg_attribute a ON a.attrelid = c.oid \
           JOIN pg_catalog.pg_type y ON y.oid = a.atttypid \
           LEFT JOIN LATERAL (SELECT pg_get_expr(d.adbin, d.adrelid) AS default_value, \
                       d.tableoid AS catalog_id, d.oid AS default_id \
                  FROM pg_catalog.pg_attrdef d \
                 WHERE d.adrelid = c.oid AND d.adnum = a.attnum) e ON true \
          WHERE c.oid = {table} AND c.relkind IN ('r', 'p', 'v', 'f') \
            AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attnum"
    );
    let indexes = format!(
        "SELECT i.indexrelid::text AS name, a.attname::text AS part, \
                i.indisunique::integer AS is_unique, i.indisprimary::integer AS is_primary, \
                (i.indpred IS NOT NULL)::integer AS is_partial \
           FROM pg_catalog.pg_index i \
          CROSS JOIN unnest(i.indkey::smallint[]) WITH ORDINALITY AS k (number, place) \
           LEFT JOIN pg_catalog.pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = k.number \
          WHERE i.indrelid = {table} AND i.indisvalid AND k.place <= i.indnkeyatts \
          ORDER BY i.indexrelid, k.place"
    );
    [columns, indexes]
}

/// The table's columns whose sequences do not number rows in the order of their inserts.
pub(super) fn unordered_sequences(table: &str) -> String {
    format!(
        "SELECT a.attname::text AS name, s.seqrelid::regclass::text AS sequence \
           FROM pg_catalog.pg_depend d JOIN pg_catalog.pg_sequence s ON s.seqrelid = d.objid \
           JOIN pg_catalog.pg_attribute a ON a.attrelid = d.refobjid AND a.attnum = d.refobjsubid \
          WHERE d.classid = 'pg_catalog.pg_class'::regclass AND d.refobjid = to_regclass({}) \
            AND (s.seqcache <> 1 OR s.seqincrement < 0 OR s.seqcycle)",
        literal(&quoted(table))
    )
}

/// Follows the `BEGIN` of a change that will be rolled back.
pub(super) const REHEARSAL: &str = "SET LOCAL lock_timeout = 300; SET CONSTRAINTS ALL IMMEDIATE";

/// The BabelQueue SDKs' statements for `babelqueue_outbox`.
pub(super) mod envelopes {
    pub(in crate::postgres) const SAVE: &str = "INSERT INTO babelqueue_outbox \
         (queue, body, status, attempts, created_at) \
         VALUES ($1::text, $2::text, 'pending', 0, CURRENT_TIMESTAMP) \
         RETURNING id::bigint, ''::text AS body, queue::text, attempts::bigint";
    pub(in crate::postgres) const FETCH: &str = "SELECT id::bigint, body::text, queue::text, \
         attempts::bigint FROM babelqueue_outbox WHERE status = 'pending' ORDER BY id \
         LIMIT $1::bigint FOR UPDATE SKIP LOCKED";
    pub(in crate::postgres) const PUBLISHED: &str = "UPDATE babelqueue_outbox \
         SET status = 'published', published_at = CURRENT_TIMESTAMP \
          WHERE id = ANY ($1::text::bigint[])";
    pub(in crate::postgres) const FAILED: &str = "UPDATE babelqueue_outbox \
         SET attempts = attempts + 1, last_error = left($2::text, 500), \
             failed_at = CURRENT_TIMESTAMP WHERE id = $1::bigint";
}
