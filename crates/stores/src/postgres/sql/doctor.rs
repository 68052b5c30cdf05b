//! SQL for the `doctor` checks.

/// The columns that `Hosting::of` reads.
macro_rules! hosting_columns {
    () => {
        "ARRAY(SELECT rolname::text FROM pg_catalog.pg_roles \
                WHERE rolname ~ '^(neon|rds|alloydb|cloudsql|azure|supabase)') AS provider_roles, \
         current_setting('is_superuser') = 'on' AS is_superuser"
    };
}
pub(super) use hosting_columns;

/// Version, encoding, durability settings, autovacuum, the server's clock in microseconds, and the
/// reason if the server is read-only.
pub(in crate::postgres) const EXAMINE_SERVER: &str = concat!(
    "SELECT current_setting('server_version'), \
        current_setting('server_encoding'), current_setting('synchronous_commit'), \
        current_setting('fsync'), current_setting('full_page_writes'), \
        current_setting('autovacuum'), \
        (extract(epoch FROM clock_timestamp()) * 1000000)::bigint, \
        CASE WHEN pg_is_in_recovery() THEN 'it is a standby' \
             WHEN current_setting('default_transaction_read_only') = 'on' \
                 THEN 'default_transaction_read_only is on' END, ",
    hosting_columns!()
);

/// The privileges that the current role lacks for sending and for relaying, matching the roles'
/// grants, whether it can read all tables, and whether it has an operator's grants but not a
/// relay's. Neither role needs tenants' items. $1 Sendoff's relations, $2 its functions.
pub(in crate::postgres) const EXAMINE_RIGHTS: &str = concat!(
    "WITH ours AS MATERIALIZED ( \
        SELECT n.oid FROM pg_catalog.pg_namespace n WHERE n.oid = to_regnamespace('sendoff') \
     ), relation AS MATERIALIZED ( \
        SELECT c.* FROM pg_catalog.pg_class c \
         WHERE ",
    is_our_relation!("$1"),
    " AND NOT c.relispartition AND c.relname <> 'item' \
     ), needed (relays, relname, p, columns) AS (VALUES \
        (false, 'outbox', 'INSERT', '{id,source,topic,key,headers,body,due_at}'::name[]), \
        (true, 'outbox', 'UPDATE', \
         '{held,holds,parked,attempts,retry_at,quarantined_at,quarantine_reason,last_error}'), \
        (true, 'outbox', 'DELETE', NULL), \
        (true, 'message_key', 'UPDATE', '{kept_at}'), (true, 'message_key', 'DELETE', NULL), \
        (true, 'lane', 'UPDATE', NULL), (true, 'total', 'UPDATE', NULL), \
        (true, 'relay', 'INSERT', NULL), (true, 'relay', 'UPDATE', NULL), (true, 'relay', 'DELETE', NULL), \
        (true, 'failure', 'INSERT', NULL), (true, 'failure', 'UPDATE', NULL), (true, 'failure', 'DELETE', NULL), \
        (true, 'tally', 'INSERT', NULL), (true, 'tally', 'DELETE', NULL), \
        (true, 'kept', 'INSERT', NULL), (true, 'resent', 'DELETE', NULL) \
     ), lacking AS MATERIALIZED ( \
        SELECT w.relays, w.p || ' on sendoff.' || w.relname AS told \
          FROM needed w JOIN relation c USING (relname) \
         WHERE CASE WHEN w.columns IS NULL THEN NOT has_table_privilege(c.oid, w.p) \
                    ELSE EXISTS (SELECT 1 FROM pg_catalog.pg_attribute a \
                                  WHERE a.attrelid = c.oid AND a.attname = ANY (w.columns) \
                                    AND NOT has_column_privilege(c.oid, a.attnum, w.p)) END \
     ) \
     SELECT ARRAY( \
            SELECT 'USAGE on the schema sendoff' FROM ours \
             WHERE NOT has_schema_privilege(ours.oid, 'USAGE') \
            UNION ALL SELECT told FROM lacking WHERE NOT relays), \
        ARRAY( \
            SELECT told FROM lacking WHERE relays \
            UNION ALL SELECT 'SELECT on sendoff.' || c.relname FROM relation c \
             WHERE (c.relkind IN ('r', 'p') AND NOT has_table_privilege(c.oid, 'SELECT')) \
                OR (c.relname = 'outbox_seq_seq' AND c.relkind = 'S' \
                    AND NOT has_sequence_privilege(c.oid, 'SELECT')) \
            UNION ALL SELECT 'EXECUTE on sendoff.' || p.proname FROM pg_catalog.pg_proc p WHERE ",
    is_our_function!("$2"),
    " AND p.proname NOT IN (",
    owner_functions!(),
    ") AND p.proname <> ALL ('{send,cancel,emit,emit_bytes,resend,barrier_create,barrier_insert,barrier_grow, \
                                       barrier_seal,barrier_cancel,barrier_reopen,barrier_abort,barrier_answered_by, \
                                       barrier_create_with_headers,delivery_keep_result,outbox_abort, \
                                       outbox_check_listing,outbox_count_messages,outbox_list_messages,outbox_message_details, \
                                       outbox_forget_subscriber,outbox_message_status}'::name[]) \
               AND NOT has_function_privilege(p.oid, 'EXECUTE')), \
        coalesce((SELECT has_schema_privilege(oid, 'USAGE') FROM ours), true) \
          AND NOT EXISTS (SELECT 1 FROM relation c WHERE c.relkind IN ('r', 'p') \
                             AND NOT has_table_privilege(c.oid, 'SELECT')), \
        (SELECT count(*) = 3 FROM relation c WHERE CASE c.relname \
            WHEN 'pause' THEN has_table_privilege(c.oid, 'INSERT') \
            WHEN 'outbox' THEN has_table_privilege(c.oid, 'DELETE') \
            WHEN 'relay' THEN NOT has_table_privilege(c.oid, 'INSERT') END)"
);

/// The oldest transactions that block vacuum: sessions and prepared transactions older than $1
/// microseconds, and slots by xid age. The age of other users' sessions is visible only to roles
/// that can read all statistics. An idle session holds a snapshot while it writes notifications.
pub(in crate::postgres) const EXAMINE_TRANSACTIONS: &str = "SELECT 'pid ' || a.pid::text || ' (' \
            || coalesce(a.usename, '') || ', ' || coalesce(a.state, '') || ')', \
            extract(epoch FROM now() - coalesce(a.xact_start, a.state_change))::bigint \
          FROM pg_catalog.pg_stat_activity a \
         WHERE coalesce(a.xact_start, a.state_change) < now() - $1::bigint * interval '1 microsecond' \
           AND (a.state <> 'idle' OR a.wait_event = 'ClientWrite' AND a.backend_xmin IS NOT NULL) \
           AND a.backend_type = 'client backend' AND a.pid <> pg_backend_pid() \
        UNION ALL SELECT 'the prepared transaction ' || p.gid, extract(epoch FROM now() - p.prepared)::bigint \
          FROM pg_catalog.pg_prepared_xacts p \
         WHERE p.prepared < now() - $1 * interval '1 microsecond' \
        UNION ALL SELECT 'the replication slot ' || s.slot_name || ', ' || age(s.xmin) || ' transactions behind', NULL \
          FROM pg_catalog.pg_replication_slots s WHERE age(s.xmin) > 1000000 \
         ORDER BY 2 DESC LIMIT 5";

/// The standbys whose feedback holds a snapshot that is older than $1 microseconds.
///
/// A standby reports no time, so its snapshot is compared with the newest message of that age.
/// A snapshot that only waits for a transaction on the primary is that transaction's fault.
pub(in crate::postgres) const EXAMINE_STANDBYS: &str = "SELECT h.name FROM ( \
            SELECT format('%s (pid %s)', r.application_name, r.pid), r.backend_xmin \
              FROM pg_catalog.pg_stat_replication r \
            UNION ALL SELECT format('with the slot %s', s.slot_name), s.xmin \
              FROM pg_catalog.pg_replication_slots s WHERE s.slot_type = 'physical') AS h (name, oldest) \
         WHERE h.oldest IS NOT NULL \
           AND (SELECT age(k.xmin) FROM sendoff.message_key k \
                 WHERE coalesce(k.kept_at, k.sent_at) < now() - $1::bigint * interval '1 microsecond' \
                 ORDER BY coalesce(k.kept_at, k.sent_at) DESC LIMIT 1) BETWEEN 1 AND age(h.oldest) \
           AND NOT EXISTS (SELECT FROM pg_catalog.pg_stat_activity a WHERE a.backend_xid = h.oldest) \
           AND NOT EXISTS (SELECT FROM pg_catalog.pg_prepared_xacts p WHERE p.transaction = h.oldest) \
         ORDER BY 1 LIMIT 5";

/// Tables with autovacuum off, tables with mostly dead rows, and the size and estimated row count
/// of `message_key`. $1 Sendoff's relations.
pub(in crate::postgres) const EXAMINE_TABLES: &str = concat!(
    "SELECT ARRAY( \
            SELECT c.relname::text FROM pg_catalog.pg_class c \
             WHERE ",
    is_our_relation!("$1"),
    " AND c.relkind = 'r' \
               AND 'autovacuum_enabled=false' = ANY (c.reloptions) ORDER BY 1), \
        ARRAY( \
            SELECT s.relname || ' (' || s.n_dead_tup || ' dead)' FROM pg_catalog.pg_stat_user_tables s \
              JOIN pg_catalog.pg_class c ON c.oid = s.relid \
             WHERE ",
    is_our_relation!("$1"),
    " AND s.n_dead_tup > 100000 \
               AND s.n_dead_tup > 2 * s.n_live_tup ORDER BY s.n_dead_tup DESC), \
        pg_total_relation_size(to_regclass('sendoff.message_key')), \
        (SELECT greatest(c.reltuples, 0)::bigint FROM pg_catalog.pg_class c \
          WHERE c.oid = to_regclass('sendoff.message_key'))"
);

/// Ids to investigate first, oldest first: quarantined messages, and blockers of held rows among
/// the oldest 500 quarantined and 500 retrying rows.
pub(in crate::postgres) const EXAMINE_PROBLEM_IDS: &str = concat!(
    "SELECT ARRAY( \
        SELECT q.id FROM sendoff.outbox q WHERE q.quarantined_at IS NOT NULL ORDER BY q.seq LIMIT 5), \
     ARRAY( \
        SELECT b.id FROM ( \
            (SELECT b.id, b.seq, b.lane, b.key, b.holds FROM sendoff.outbox b \
              WHERE b.quarantined_at IS NOT NULL ORDER BY b.seq LIMIT 500) \
            UNION ALL \
            (SELECT b.id, b.seq, b.lane, b.key, b.holds FROM sendoff.outbox b WHERE ",
    is_stop!("b"),
    "         ORDER BY b.seq LIMIT 500)) AS b \
         WHERE b.holds AND (SELECT true FROM sendoff.outbox h \
                             WHERE h.held AND h.lane = b.lane AND h.key = b.key LIMIT 1) \
         ORDER BY b.seq LIMIT 5)"
);

/// The versions of the live relays, and the retained rows in the default partition, up to $1.
pub(in crate::postgres) const EXAMINE_RELAYS: &str = "SELECT ARRAY( \
            SELECT DISTINCT r.version FROM sendoff.relay r WHERE r.lease_until > now()), \
        (SELECT count(*) FROM (SELECT 1 FROM sendoff.kept_rest LIMIT $1::bigint) AS k)";

/// Who may emit logical messages: whether PUBLIC may; then how many
/// other logins may without INSERT on the table $1, and the first ten.
pub(in crate::postgres) const EXAMINE_PUBLISHERS: &str = "WITH emit AS ( \
        SELECT p.oid FROM pg_catalog.pg_proc p \
         WHERE p.proname = 'pg_logical_emit_message' AND p.pronamespace = 'pg_catalog'::regnamespace \
     ), other AS ( \
        SELECT r.rolname::text AS name FROM pg_catalog.pg_roles r \
         WHERE r.rolcanlogin AND r.rolname <> current_user \
           AND has_database_privilege(r.oid, current_database(), 'CONNECT') \
           AND EXISTS (SELECT FROM emit e WHERE has_function_privilege(r.oid, e.oid, 'EXECUTE')) \
           AND NOT has_any_column_privilege(r.oid, $1::bigint::oid, 'INSERT') \
     ) \
     SELECT bool_or(has_function_privilege('public', e.oid, 'EXECUTE')), \
            (SELECT count(*) FROM other), ARRAY(SELECT name FROM other ORDER BY name LIMIT 10) \
       FROM emit e HAVING count(*) > 0";

/// One row if partitions of `kept` are registered, but neither they nor any of their rows exist.
pub(in crate::postgres) const EXAMINE_LOST_PARTITIONS: &str = "SELECT 1 FROM sendoff.kept_partition p \
     WHERE to_regclass('sendoff.' || p.name) IS NULL \
    HAVING NOT bool_or(EXISTS (SELECT FROM sendoff.kept_rest k \
                                WHERE k.published_at >= p.from_at AND k.published_at < p.to_at))";

/// With retention on, the publications that will publish new partitions of `kept` under their own
/// names, and their owners.
pub(in crate::postgres) const EXAMINE_PUBLICATIONS: &str = "SELECT \
        quote_ident(p.pubname), p.pubowner::regrole::text \
      FROM pg_catalog.pg_publication p \
     WHERE p.pubinsert AND NOT p.pubviaroot AND (SELECT r.keeps FROM sendoff.retention r) \
       AND (p.puballtables \
            OR p.oid IN (SELECT n.pnpubid FROM pg_catalog.pg_publication_namespace n \
                          WHERE n.pnnspid = to_regnamespace('sendoff')) \
            OR p.oid IN (SELECT r.prpubid FROM pg_catalog.pg_publication_rel r \
                          WHERE r.prrelid = to_regclass('sendoff.kept'))) \
     ORDER BY 1";

/// If `wake_on_send` is on, returns the settings that keep a new session of this role from notifying, or null.
pub(in crate::postgres) const EXAMINE_WAKE_ON_SEND: &str = "SELECT ( \
            SELECT string_agg(s.name, ' and ' ORDER BY s.name) FROM pg_catalog.pg_settings s \
             WHERE s.name IN ('lock_timeout', 'max_prepared_transactions') AND s.reset_val <> '0') \
       FROM pg_catalog.pg_trigger t \
      WHERE t.tgrelid = to_regclass('sendoff.outbox') AND t.tgname = 'outbox_wake' AND t.tgenabled IN ('O', 'A')";
