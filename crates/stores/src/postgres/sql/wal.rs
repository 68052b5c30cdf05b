//! Replication slots: setup, lease, checkpoints, and storing their messages in the outbox.

use std::time::Duration;

use crate::external::names::literal;
use crate::postgres::schema_name::SchemaName;

macro_rules! is_invalidated {
    () => {
        "(s.wal_status = 'lost' OR to_jsonb(s) ->> 'invalidation_reason' IS NOT NULL) IS TRUE"
    };
}

/// Every registered slot. A standby need not have the slots, so it reports none.
pub(in crate::postgres) const SLOTS: &str = concat!(
    "SELECT w.name, w.publication, w.publication_id, w.owns_publication, w.table_id, w.confirmed_lsn, \
            w.complete_at, w.definition, w.definition IS NOT NULL AS complete, s.active IS TRUE AS active, \
            (s.confirmed_flush_lsn - '0/0')::bigint AS slot_lsn, \
            to_jsonb(s) ->> 'invalidation_reason' AS invalidation_reason, \
            greatest(pg_current_wal_lsn() - s.confirmed_flush_lsn, 0)::bigint AS lag_bytes, \
            greatest(pg_current_wal_lsn() - s.restart_lsn, 0)::bigint AS retained_bytes, \
            greatest(extract(epoch FROM now() - w.complete_at) * 1000, 0)::bigint AS lag_ms, ",
    is_invalidated!(),
    " AS invalidated, w.definition IS DISTINCT FROM ",
    definition!(),
    " AS altered \
       FROM sendoff.wal_slot w \
       LEFT JOIN pg_replication_slots s ON s.slot_name = w.name AND s.database = current_database() \
      WHERE NOT pg_is_in_recovery() ORDER BY w.name"
);

/// What setup needs to know of the server, the table $1, the publication $2 and the slot $3. It
/// runs with the user's search path and without our schema.
pub(in crate::postgres) const FACTS: &str = concat!(
    "SELECT current_setting('wal_level') AS wal_level, \
            current_setting('server_version_num')::integer >= 170000 AS has_failover, \
            current_setting('max_replication_slots')::bigint AS slots_max, \
            (SELECT count(*) FROM pg_replication_slots) AS slots, \
            pg_size_bytes(current_setting('max_slot_wal_keep_size')) AS keep_bytes, \
            current_setting('max_wal_senders')::integer > 0 AS has_senders, \
            current_setting('synchronous_standby_names') LIKE '%*%' AS any_standby, \
            (current_setting('synchronized_standby_slots', true) = '' AND EXISTS ( \
                SELECT FROM pg_replication_slots WHERE slot_type = 'physical')) IS TRUE AS outruns, \
            nullif(current_setting('idle_replication_slot_timeout', true), '0') AS idle_timeout, \
            quote_ident(current_user) AS role, quote_ident(current_database()) AS database, \
            EXISTS (SELECT FROM pg_roles r \
                     WHERE (r.rolname = current_user AND (r.rolsuper OR r.rolreplication)) \
                        OR (r.rolname = 'rds_replication' AND pg_has_role(r.oid, 'MEMBER'))) AS replicates, \
            has_database_privilege(current_database(), 'CREATE') AS creates, \
            c.oid::bigint AS table_id, c.relnamespace::regnamespace || '.' || quote_ident(c.relname) AS name, \
            pg_has_role(c.relowner, 'USAGE') IS TRUE AS owns, (c.relpersistence = 'p') IS TRUE AS logged, \
            (c.relkind = 'r') IS TRUE AS is_plain, \
            ARRAY(WITH RECURSIVE tree AS ( \
                      SELECT c.oid UNION SELECT i.inhrelid FROM pg_inherits i JOIN tree ON i.inhparent = tree.oid) \
                  SELECT oid FROM tree WHERE oid IS NOT NULL) AS relations, \
            p.oid::bigint AS publication_id, p.pubinsert IS TRUE AS inserts, \
            concat_ws(', ', 'insert', CASE WHEN p.pubupdate THEN 'update' END, \
                      CASE WHEN p.pubdelete THEN 'delete' END, \
                      CASE WHEN p.pubtruncate THEN 'truncate' END) AS operations, \
            (c.relkind = 'p' AND NOT p.pubviaroot) IS TRUE AS by_partition, \
            CASE WHEN ",
    is_published!(),
    " THEN ARRAY(SELECT a.attname::text FROM pg_attribute a \
                  WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped \
                    AND (t.prattrs IS NULL OR a.attnum = ANY (t.prattrs))) END AS published, \
            t.prqual IS NOT NULL AS filtered, \
            s.slot_name IS NOT NULL AS has_slot, s.active IS TRUE AS active, \
            nullif(s.database, current_database())::text AS other_database, \
            coalesce(s.confirmed_flush_lsn - '0/0', 0)::bigint AS slot_lsn, \
            (s.plugin = 'pgoutput' AND s.database = current_database() AND NOT s.two_phase \
                AND NOT s.temporary) IS TRUE AS readable, \
            (to_jsonb(s) ->> 'failover')::boolean IS TRUE AS failover, ",
    super::doctor::hosting_columns!(),
    ", ",
    is_invalidated!(),
    " AS invalidated \
       FROM (SELECT) AS one \
       LEFT JOIN pg_class c ON c.oid = to_regclass($1::text) AND c.relkind IN ('r', 'p') \
       LEFT JOIN pg_publication p ON p.pubname = $2::text \
       LEFT JOIN pg_replication_slots s ON s.slot_name = $3::text \
       LEFT JOIN pg_publication_rel t ON t.prpubid = p.oid AND t.prrelid = c.oid AND NOT ",
    is_implied!("c")
);

/// The replicated columns of table $1, with domains resolved to their base types.
pub(in crate::postgres) const COLUMNS: &str = "SELECT a.attname::text, \
        CASE WHEN b.typtype = 'e' THEN ltrim(b.typname, '_') ELSE b.typname::text END, r.modifier, \
        NOT (a.attnotnull OR t.typnotnull), CASE WHEN t.typtype <> 'd' THEN pg_get_expr(d.adbin, d.adrelid) END, \
        ARRAY(SELECT e.enumlabel::text FROM pg_enum e WHERE e.enumtypid IN (b.oid, b.typelem) ORDER BY e.enumsortorder), \
        t.oid, b.typoutput::text, a.attnum \
      FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid \
     CROSS JOIN LATERAL (WITH RECURSIVE base AS ( \
              SELECT t.oid, t.typbasetype, greatest(a.atttypmod, t.typtypmod) AS modifier \
              UNION ALL \
              SELECT n.oid, n.typbasetype, greatest(base.modifier, n.typtypmod) \
                FROM pg_type n JOIN base ON n.oid = base.typbasetype) \
          SELECT oid, modifier FROM base WHERE typbasetype = 0) r \
      JOIN pg_type b ON b.oid = r.oid \
      LEFT JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum \
     WHERE a.attrelid = $1::bigint::oid AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = '' \
     ORDER BY a.attnum";

/// Whether the role has what a WAL relay needs beyond the relay role.
pub(in crate::postgres) const MAY_STORE: &str = "SELECT \
    has_table_privilege(to_regclass('sendoff.outbox'), 'INSERT') \
    AND has_table_privilege(to_regclass('sendoff.wal_slot'), 'UPDATE')";

/// Begins the setup of slot $1: publication $2, whether setup created it $3, table $4, and whether
/// the slot is new $5. The positions may be from another server's WAL, so they are cleared.
pub(in crate::postgres) const REGISTER: &str = "INSERT INTO sendoff.wal_slot AS w \
           (name, publication, publication_id, owns_publication, table_id) \
    SELECT $1::text, $2::text, p.oid::bigint, $3::boolean, $4::bigint FROM pg_publication p WHERE p.pubname = $2 \
        ON CONFLICT (name) DO UPDATE SET publication_id = excluded.publication_id, table_id = $4, \
           owns_publication = $3 OR (w.owns_publication AND w.publication_id = excluded.publication_id), \
           definition = NULL, revision = w.revision + 1, positions = '{}', \
           complete_at = CASE WHEN $5::boolean THEN now() ELSE w.complete_at END";

/// Completes the setup of slot $1. $2 says that it is new; an adopted slot may still be advancing.
/// $3 is an LSN to start from instead of the slot's position, or null. $4 lists what else to watch.
pub(in crate::postgres) const COMPLETE: &str = concat!(
    "UPDATE sendoff.wal_slot w SET confirmed_lsn = coalesce($3::bigint, ( \
        SELECT (confirmed_flush_lsn - '0/0')::bigint FROM pg_replication_slots \
         WHERE slot_name = w.name AND $2::boolean)), definition = ",
    definition!("$4::text"),
    " WHERE w.name = $1::text"
);

/// Makes the definition of slot $1 cover what $2 lists, unless that would hide a gap.
pub(in crate::postgres) const WATCH: &str = concat!(
    "UPDATE sendoff.wal_slot w SET definition = ",
    definition!("$2::text"),
    " WHERE w.name = $1::text AND w.definition = ",
    definition!()
);

pub(in crate::postgres) const UNREGISTER: &str =
    "DELETE FROM sendoff.wal_slot WHERE name = $1::text";
pub(in crate::postgres) const DROP_SLOT: &str = "SELECT pg_drop_replication_slot($1::text::name)";

/// The end of the WAL, including asynchronous commits. The transaction id forces a commit record
/// after it, so that a reader gets there on an idle server too.
pub(in crate::postgres) const WAL_END: &str =
    "SELECT (pg_current_wal_insert_lsn() - '0/0')::bigint, pg_current_xact_id()::text";

/// Renews relay $2's lease on slot $1 for $3 microseconds, or acquires it if $4. Returns whether
/// published messages are retained.
///
/// In case the clock was set back, a lease also ends with its owner's heartbeat or, if the owner has
/// left, when it is far longer than the new one.
pub(in crate::postgres) const LEASE: &str = "UPDATE sendoff.wal_slot w \
       SET owner = $2::text, lease_until = now() + $3::bigint * interval '1 microsecond' \
     WHERE name = $1::text AND (owner = $2 OR ($4::boolean AND (owner IS NULL OR lease_until <= now() \
           OR coalesce((SELECT r.lease_until <= now() FROM sendoff.relay r WHERE r.id = w.owner), \
                       lease_until > now() + 2 * $3 * interval '1 microsecond')))) \
    RETURNING (SELECT r.keeps FROM sendoff.retention r) IS TRUE";

pub(in crate::postgres) const RELEASE: &str = "UPDATE sendoff.wal_slot \
    SET owner = NULL, lease_until = NULL WHERE name = $1::text AND owner = $2::text";

/// If relay $2 owns slot $1, ends the previous session's WAL sender, and never another program's.
pub(in crate::postgres) const END_SENDER: &str = "SELECT pg_terminate_backend(s.active_pid, 1000) \
      FROM sendoff.wal_slot w JOIN pg_replication_slots s ON s.slot_name = w.name \
     WHERE w.name = $1::text AND w.owner = $2::text AND s.active_pid = w.sender_pid";

/// Starts relay $2's session on slot $1 with WAL sender $3, fencing earlier sessions.
pub(in crate::postgres) const BEGIN_SESSION: &str = "UPDATE sendoff.wal_slot \
       SET revision = revision + 1, sender_pid = $3::integer WHERE name = $1::text AND owner = $2::text \
    RETURNING revision, coalesce(confirmed_lsn, 0), positions";

pub(in crate::postgres) const POSITIONS: &str =
    "SELECT positions FROM sendoff.wal_slot WHERE name = $1::text";

/// Writes the checkpoint of slot $1 at revision $2. $3 is the start time of the server that sent
/// the changes, because LSNs mean something else after a failover. $4 confirmed LSN, $5 positions,
/// $6 the time up to which all is done, $7 published messages, $8 the table's qualified name.
/// Returns the end of the WAL, or no row.
///
/// The slot advances next, so the commit must be durable.
pub(in crate::postgres) const CHECKPOINT: &str = concat!(
    "WITH saved AS ( \
        UPDATE sendoff.wal_slot w SET revision = revision + 1, confirmed_lsn = $4::bigint, \
               positions = $5::bigint[], complete_at = least(now(), coalesce($6::timestamptz, complete_at)) \
         WHERE w.name = $1::text AND w.revision = $2::bigint \
           AND coalesce(to_regclass($8::text)::oid, 0) = w.table_id::oid \
           AND extract(epoch FROM pg_postmaster_start_time())::text = $3::text AND w.definition = ",
    definition!(),
    " RETURNING 1 \
     ), counted AS ( \
        INSERT INTO sendoff.tally (published) SELECT $7::bigint FROM saved WHERE $7 > 0 \
     ) \
     SELECT (pg_current_wal_flush_lsn() - '0/0')::bigint, \
            CASE WHEN current_setting('synchronous_commit') = 'off' \
                 THEN set_config('synchronous_commit', 'on', true) END FROM saved"
);

/// Frees ids $1 of sources $2. An external table may reuse an id, and its row is committed already.
pub(in crate::postgres) const FREE_IDS: &str = "DELETE FROM sendoff.message_key WHERE ctid = ANY (ARRAY( \
    SELECT m.ctid FROM unnest($1::text[], $2::text[]) AS u (id, source) CROSS JOIN LATERAL ( \
        SELECT ctid FROM sendoff.message_key WHERE id = u.id AND source = u.source OFFSET 0) AS m))";

/// Inserts messages with their publish results, in the order of the arrays.
pub(in crate::postgres) const STORE: &str = "INSERT INTO sendoff.outbox \
           (id, source, topic, key, headers, body, due_at, attempts, last_error, quarantine_reason, \
            parked, holds, created_at, retry_at, quarantined_at) \
    SELECT id, source, topic, key, headers, body, due_at, attempts, error, reason, parked, holds, \
           least(committed, now()), \
           CASE WHEN parked IS NULL THEN now() + wait * interval '1 microsecond' ELSE 'infinity' END, \
           CASE WHEN reason IS NOT NULL THEN now() END \
      FROM unnest($1::text[], $2::text[], $3::text[], $4::text[], $5::jsonb[], $6::bytea[], \
                  $7::timestamptz[], $8::integer[], $9::text[], $10::text[], $11::text[], \
                  $12::boolean[], $13::timestamptz[], $14::bigint[]) \
        AS u (id, source, topic, key, headers, body, due_at, attempts, error, reason, parked, holds, \
              committed, wait) \
    RETURNING seq";

/// The rows among seqs $1 that hold a row of layout $2 as JSON, which header $3 marks.
pub(in crate::postgres) const UNDECODED: &str = "SELECT seq, id, body FROM sendoff.outbox \
    WHERE seq = ANY ($1::bigint[]) AND source = $2::text AND headers ? $3::text AND body IS NOT NULL";

/// The keys of ready rows, blockers and held rows, in $1 rows at most. Held rows cost one index
/// seek per key.
pub(in crate::postgres) const STORED_KEYS: &str = concat!(
    "WITH RECURSIVE held AS ( \
        (SELECT o.lane, o.key FROM sendoff.outbox o WHERE o.held AND o.key IS NOT NULL \
          ORDER BY o.lane, o.key LIMIT 1) \
        UNION ALL \
        SELECT n.lane, n.key FROM held h CROSS JOIN LATERAL ( \
            SELECT o.lane, o.key FROM sendoff.outbox o \
             WHERE o.held AND o.key IS NOT NULL AND (o.lane, o.key) > (h.lane, h.key) \
             ORDER BY o.lane, o.key LIMIT 1) AS n \
     ) \
     SELECT o.key FROM sendoff.outbox o WHERE ",
    is_ready!("o"),
    " UNION ALL SELECT o.key FROM sendoff.outbox o WHERE o.key IS NOT NULL AND ",
    blocks!("o"),
    " UNION ALL SELECT key FROM held LIMIT $1::bigint"
);

/// Sets up a replication connection, so that no default times it out or changes value formats.
pub(in crate::postgres) fn session(timeout: Duration) -> String {
    format!(
        "SET statement_timeout = 0; SET lock_timeout = 0; SET idle_in_transaction_session_timeout = 0; \
         SET idle_session_timeout = 0; SET default_transaction_isolation = 'read committed'; \
         SET TimeZone = 'UTC'; SET DateStyle = 'ISO'; SET IntervalStyle = 'postgres'; \
         SET bytea_output = 'hex'; SET extra_float_digits = 3; SET row_security = off; \
         SET wal_sender_timeout = {}; {}, pg_backend_pid(), \
         CASE WHEN current_setting('transaction_timeout', true) <> '0' \
              THEN set_config('transaction_timeout', '0', false) END",
        timeout.as_millis(),
        super::SERVER
    )
}

pub(in crate::postgres) fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

pub(in crate::postgres) fn start(slot: &str, publication: &str, lsn: &str) -> String {
    format!(
        "START_REPLICATION SLOT \"{slot}\" LOGICAL {lsn} \
         (proto_version '1', publication_names {}, messages 'true')",
        literal(&identifier(publication))
    )
}

/// Creates a slot, and leaves a transaction open that sees exactly what precedes its changes.
pub(in crate::postgres) fn create_slot(slot: &str, failover: bool) -> [String; 2] {
    let failover = if failover { ", FAILOVER" } else { "" };
    [
        "BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ".to_owned(),
        format!("CREATE_REPLICATION_SLOT \"{slot}\" LOGICAL pgoutput (SNAPSHOT 'use'{failover})"),
    ]
}

/// Copies a slot, even one that is in use, until the session ends.
pub(in crate::postgres) fn copy_slot(slot: &str, copy: &str) -> String {
    format!("SELECT pg_copy_logical_replication_slot({}, {}, true)", literal(slot), literal(copy))
}

pub(in crate::postgres) fn enable_failover(slot: &str) -> String {
    format!("ALTER_REPLICATION_SLOT \"{slot}\" (FAILOVER)")
}

/// Selects existing rows. Without an order column, transaction age approximates commit order.
pub(in crate::postgres) fn existing_rows(columns: &[String], from: &str, ordered: bool) -> String {
    let order =
        if ordered { "" } else { " ORDER BY age(t.xmin) DESC, t.cmin::text::bigint, t.ctid" };
    format!("SELECT {} {from}{order}", columns.join(", "))
}

/// A change to the server's setup, as a statement for an administrator.
pub(in crate::postgres) enum Change<'a> {
    Setting(&'a str, &'a str),
    Replication { role: &'a str },
    Membership { role: &'a str, group: &'a str },
    Create { role: &'a str, database: &'a str },
    Store { role: &'a str, schema: &'a SchemaName },
    Logged { table: &'a str },
    FullIdentity { table: &'a str },
    Publish { publication: &'a str, table: Option<&'a str> },
    AddTable { publication: &'a str, table: &'a str },
    Parameter { publication: &'a str, name: &'a str, value: &'a str },
    Unpublish { publication: &'a str },
}

impl Change<'_> {
    pub(in crate::postgres) fn sql(&self) -> String {
        match self {
            Self::Setting(name, value) => format!("ALTER SYSTEM SET {name} = {value};"),
            Self::Replication { role } => format!("ALTER ROLE {role} REPLICATION;"),
            Self::Membership { role, group } => format!("GRANT {group} TO {role};"),
            Self::Create { role, database } => {
                format!("GRANT CREATE ON DATABASE {database} TO {role};")
            }
            Self::Store { role, schema } => format!(
                "GRANT {} TO {role}; GRANT {} TO {role};",
                schema.sql("INSERT ON sendoff.outbox"),
                schema.sql("INSERT, UPDATE, DELETE ON sendoff.wal_slot, sendoff.emit_slot")
            ),
            Self::Logged { table } => format!("ALTER TABLE {table} SET LOGGED;"),
            Self::FullIdentity { table } => format!("ALTER TABLE {table} REPLICA IDENTITY FULL;"),
            Self::Publish { publication, table } => format!(
                "CREATE PUBLICATION {}{} \
                 WITH (publish = 'insert', publish_via_partition_root = true);",
                identifier(publication),
                table.map(|table| format!(" FOR TABLE {table}")).unwrap_or_default()
            ),
            Self::AddTable { publication, table } => {
                format!("ALTER PUBLICATION {} ADD TABLE {table};", identifier(publication))
            }
            Self::Parameter { publication, name, value } => {
                format!("ALTER PUBLICATION {} SET ({name} = '{value}');", identifier(publication))
            }
            Self::Unpublish { publication } => {
                format!("DROP PUBLICATION {};", identifier(publication))
            }
        }
    }
}

/// When the outbox got its id.
pub(in crate::postgres) const ID_MADE_AT: &str = "SELECT i.made_at FROM sendoff.outbox_identity i";
