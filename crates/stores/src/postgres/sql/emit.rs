//! The emit functions, and the slot that receives their messages.

use super::insert::INSERT_SQL;

/// Turns one of the senders' INSERT statements into one that emits the same rows, in order.
pub(in crate::postgres) fn instead_of(insert: &str) -> String {
    const COLUMNS: &str = "(id, source, topic, key, headers, body, due_at)";
    match insert.split_once(COLUMNS) {
        Some((_, rows)) if insert != INSERT_SQL => format!(
            "SELECT sendoff.emit_bytes(topic, key, body, headers, source, id, due_at) \
               FROM ({rows}) AS m {COLUMNS}"
        ),
        // Without a subquery, the server can infer the parameters' types.
        _ => "SELECT sendoff.emit_bytes($3, $4, $6, $5, $2, $1, $7)".to_owned(),
    }
}

/// The slot that receives emitted messages, and their prefix.
pub(in crate::postgres) const SLOT: &str = "SELECT name, prefix FROM sendoff.emit_slot";

/// Makes slot $1 the one. Fails if there is another.
pub(in crate::postgres) const REGISTER: &str =
    "INSERT INTO sendoff.emit_slot (name) VALUES ($1::text) ON CONFLICT (name) DO NOTHING";

/// Waits for the transactions that have emitted, and blocks new ones, but no readers.
pub(in crate::postgres) const LOCK: &str =
    "SET LOCAL lock_timeout = '2s'; LOCK TABLE sendoff.emit_slot IN EXCLUSIVE MODE";

/// Up to ten logins that can read the prefix and write a logical message, but may neither emit nor
/// change the outbox; and the functions through which they can.
pub(in crate::postgres) const FORGERS: &str = "WITH raw AS ( \
        SELECT p.oid FROM pg_catalog.pg_proc p \
         WHERE p.proname = 'pg_logical_emit_message' AND p.pronamespace = 'pg_catalog'::regnamespace \
     ) \
     SELECT ARRAY( \
        SELECT r.rolname::text FROM pg_catalog.pg_roles r, pg_catalog.pg_proc f \
         WHERE f.pronamespace = to_regnamespace('sendoff') AND f.proname = 'emit_bytes' \
           AND r.rolcanlogin AND has_database_privilege(r.oid, current_database(), 'CONNECT') \
           AND has_table_privilege(r.oid, to_regclass('sendoff.emit_slot'), 'SELECT') \
           AND EXISTS (SELECT FROM raw WHERE has_function_privilege(r.oid, raw.oid, 'EXECUTE')) \
           AND NOT has_function_privilege(r.oid, f.oid, 'EXECUTE') \
           AND NOT has_table_privilege(r.oid, to_regclass('sendoff.outbox'), 'INSERT, DELETE') \
         ORDER BY 1 LIMIT 10), \
        (SELECT string_agg(oid::regprocedure::text, ', ' ORDER BY oid) FROM raw)";
