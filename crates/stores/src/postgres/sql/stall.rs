//! Stall detection. The statements that find causes all return: the cause, whether it is a fault
//! rather than a hint, the detail, and the advice unless the default applies.

use std::time::Duration;

use crate::postgres::schema_name::SchemaName;

pub(in crate::postgres) fn lock_timeout(wait: Duration) -> String {
    // 0 would disable the timeout.
    format!("SET LOCAL lock_timeout = {}", wait.as_millis().clamp(1, 2_000_000_000))
}

/// A check's plans must not depend on statistics.
pub(in crate::postgres) const STALL_SETTINGS: &str = "SELECT set_config('statement_timeout', '15s', true), \
     set_config('jit', 'off', true), set_config('enable_seqscan', 'off', true), \
     set_config('enable_bitmapscan', 'off', true)";

/// From the first due rows of each lane: the oldest age in microseconds, the transactions that may
/// have locked them, and an error. Then the published count, whether any relay or pause exists, the
/// microseconds since the last publish, and the lowest seq.
pub(in crate::postgres) const STALL_PROGRESS: &str = concat!(
    "WITH head AS MATERIALIZED ( \
        SELECT o.* FROM sendoff.lane l CROSS JOIN LATERAL ( \
            (SELECT r.created_at, r.due_at, r.locker, r.id, r.last_error, r.attempts, r.seq FROM ( \
             SELECT o.*, o.xmax::text AS locker, generate_series(l.lane::int, l.lane::int) \
               FROM sendoff.outbox o \
              WHERE (o.lane, o.seq) > (l.lane, l.floor) AND o.lane <= l.lane AND ",
    is_ready!("o"),
    "         ORDER BY o.lane, o.seq LIMIT 1) AS r) \
            UNION ALL \
            (SELECT o.created_at, o.due_at, o.xmax::text, o.id, o.last_error, o.attempts, o.seq FROM sendoff.outbox o \
              WHERE o.lane = l.lane AND coalesce(o.retry_at, o.due_at) < 'infinity' AND ",
    is_waiting!("o"),
    "         ORDER BY coalesce(o.retry_at, o.due_at), o.seq LIMIT 4)) AS o \
         WHERE o.due_at IS NULL OR o.due_at <= now() \
        UNION ALL \
        (SELECT o.created_at, o.due_at, o.xmax::text, o.id, NULL, 0, o.seq FROM sendoff.outbox o \
          WHERE o.parked IS NOT NULL AND o.parked >= 'target:' ORDER BY o.parked LIMIT 1) \
     ) \
     SELECT (extract(epoch FROM now() - min(greatest(due_at, created_at))) * 1000000)::bigint, \
            coalesce(array_agg(locker) FILTER (WHERE locker <> '0'), '{}'), \
            min(CASE WHEN attempts > 0 THEN 'message ' || id || ' keeps failing: ' \
                ELSE 'the target has not taken message ' || id || ': ' END || nullif(last_error, '')), \
            (coalesce((SELECT published FROM sendoff.total), 0) \
              + coalesce((SELECT sum(published) FROM sendoff.tally), 0))::bigint, \
            EXISTS (SELECT 1 FROM sendoff.lane l WHERE l.owner IS NOT NULL AND ",
    is_leased!(),
    "), \
            EXISTS (SELECT 1 FROM sendoff.pause), \
            (extract(epoch FROM clock_timestamp() - greatest( \
                (SELECT published_at FROM sendoff.total), \
                (SELECT max(published_at) FROM sendoff.tally))) * 1000000)::bigint, \
            min(seq)::text \
       FROM head",
);

/// Roles with a session under this application name, which includes the relays'.
macro_rules! our_roles {
    () => {
        "(SELECT r.oid, r.rolname, r.rolsuper, r.rolbypassrls FROM pg_catalog.pg_roles r \
           WHERE r.rolname = current_user OR r.oid IN ( \
            SELECT a.usesysid FROM pg_catalog.pg_stat_activity a \
             WHERE a.datname = current_database() \
               AND a.application_name = current_setting('application_name')))"
    };
}

/// What keeps any of the tables $1 from being read or changed in full. $2 lists the commands, as in
/// `pg_policy.polcmd`. Row-level security passes if a policy allows all rows and none restricts.
pub(in crate::postgres) const STALL_ACCESS: &str = concat!(
    "WITH t AS MATERIALIZED ( \
        SELECT c.oid, c.oid::regclass AS name, c.relowner, c.relrowsecurity, c.relforcerowsecurity \
          FROM unnest($1::text[]) AS n JOIN pg_catalog.pg_class c ON c.oid = to_regclass(n) \
     ) \
     SELECT 'row_security', r.rolname = current_user, \
            format('row-level security on %s can hide rows from role %I', t.name, r.rolname), \
            format('disable it, or run CREATE POLICY relay ON %s TO %I USING (true) and exempt the \
                    role from restrictive policies', t.name, r.rolname) \
       FROM t, unnest($2::text[]) AS command, ",
    our_roles!(),
    " AS r \
      WHERE t.relrowsecurity AND NOT r.rolsuper AND NOT r.rolbypassrls \
        AND (t.relforcerowsecurity OR NOT pg_has_role(r.oid, t.relowner, 'USAGE')) \
        AND CASE command WHEN 'r' THEN has_any_column_privilege(r.oid, t.oid, 'SELECT') \
                         WHEN 'w' THEN has_any_column_privilege(r.oid, t.oid, 'UPDATE') \
                         ELSE has_table_privilege(r.oid, t.oid, 'DELETE') END \
        AND (SELECT bool_or(p.polpermissive AND q = 'true') AND bool_and(p.polpermissive OR q = 'true') \
               FROM pg_catalog.pg_policy p, pg_get_expr(p.polqual, p.polrelid) AS q \
              WHERE p.polrelid = t.oid AND p.polcmd::text IN ('*', command) \
                AND EXISTS (SELECT 1 FROM unnest(p.polroles) AS g \
                             WHERE CASE WHEN g = 0 THEN true ELSE pg_has_role(r.oid, g, 'USAGE') END) \
            ) IS NOT TRUE \
     UNION ALL \
     SELECT 'read_only', false, 'the database is read-only', NULL \
      WHERE current_setting('transaction_read_only') = 'on'",
);

/// Changes to Sendoff's schema that break key order, hide rows or prevent settling. The sequence is
/// read after the snapshot, so it is never behind a visible row unless it was reset. $1 is the
/// statement that advances it.
pub(in crate::postgres) const STALL_SCHEMA: &str = concat!(
    "WITH s AS MATERIALIZED ( \
        SELECT s.*, s.seqrelid::regclass AS name, to_regclass('sendoff.outbox') AS outbox, \
               (SELECT last_value - (NOT is_called)::integer FROM sendoff.outbox_seq_seq) AS last \
          FROM pg_catalog.pg_sequence s WHERE s.seqrelid = to_regclass('sendoff.outbox_seq_seq') \
     ) \
     SELECT 'sequence', true, \
            format('the sequence %s is behind the pending messages, so new ones would overtake them', name), \
            format('stop the senders and run %s; messages sent since the reset remain ahead', $1::text) \
       FROM s WHERE (SELECT true FROM sendoff.outbox o WHERE o.seq > s.last ORDER BY o.seq LIMIT 1) \
     UNION ALL \
     SELECT 'sequence', true, \
            format('the sequence %s caches, cycles or counts down, which breaks key order', name), \
            format('have its owner run ALTER SEQUENCE %s CACHE 1 INCREMENT 1 NO CYCLE', name) \
       FROM s WHERE seqcache <> 1 OR seqincrement < 0 OR seqcycle \
     UNION ALL \
     SELECT 'schema', true, format('the trigger %s is disabled or missing, so %s', n.name, n.effect), NULL \
       FROM s, (VALUES ('zz_outbox_check', 'messages are unchecked and slow to fetch'), \
                       ('outbox_record_keys', 'duplicate ids are accepted')) AS n (name, effect) \
      WHERE NOT EXISTS ( \
            SELECT 1 FROM pg_catalog.pg_trigger t \
             WHERE t.tgrelid = outbox AND t.tgname = n.name AND t.tgenabled IN ('O', 'A')) \
     UNION ALL \
     SELECT 'schema', true, format('only %s of 64 lanes exist, so some messages are never fetched', count(*)), \
            'run INSERT INTO sendoff.lane (lane) SELECT generate_series(0, 63) ON CONFLICT DO NOTHING' \
       FROM sendoff.lane HAVING count(*) < 64 \
     UNION ALL \
     SELECT 'denied', false, format('role %I has no %s privilege on %s', r.rolname, n.privilege, n.name), NULL \
       FROM (VALUES (to_regclass('sendoff.outbox'), 'SELECT'), (to_regclass('sendoff.outbox'), 'DELETE'), \
                    (to_regclass('sendoff.tally'), 'INSERT'), (to_regclass('sendoff.relay'), 'INSERT') \
            ) AS n (name, privilege), ",
    our_roles!(),
    " AS r \
      WHERE has_table_privilege(r.oid, to_regclass('sendoff.lane'), 'UPDATE') \
        AND NOT has_table_privilege(r.oid, n.name, n.privilege) \
     UNION ALL \
     SELECT 'store', false, format('the publication %I may prevent deletes from %s', p.pubname, outbox), \
            'restore REPLICA IDENTITY DEFAULT, and remove row filters and column lists for this table' \
       FROM s JOIN pg_catalog.pg_class c ON c.oid = outbox CROSS JOIN pg_catalog.pg_publication p \
       LEFT JOIN pg_catalog.pg_publication_rel r ON r.prpubid = p.oid AND r.prrelid = c.oid \
      WHERE (p.pubdelete OR p.pubupdate) AND (p.puballtables OR r.oid IS NOT NULL) \
        AND (c.relreplident = 'n' OR r.prqual IS NOT NULL OR r.prattrs IS NOT NULL) \
     UNION ALL \
     SELECT 'store', false, format('%s may prevent deletes from %s', x.what, outbox), 'fix or drop it' \
       FROM s CROSS JOIN LATERAL ( \
            SELECT format('the trigger %I', t.tgname) FROM pg_catalog.pg_trigger t \
             WHERE t.tgrelid = outbox AND t.tgtype & 10 = 10 AND t.tgenabled IN ('O', 'A') \
            UNION ALL SELECT format('the rule %I', w.rulename) FROM pg_catalog.pg_rewrite w \
             WHERE w.ev_class = outbox) AS x (what)",
);

/// The detail, advice, pid and transaction of the lock `f`. `p` is its prepared transaction, if any.
macro_rules! holder {
    () => {
        "CASE WHEN f.pid IS NULL THEN format('the prepared transaction %L', p.gid) \
                 ELSE format('pid %s (%s)', f.pid, concat_ws(', ', f.usename, \
                        nullif(f.application_name, ''), f.state, \
                        'open for ' || extract(epoch FROM now() - f.xact_start)::bigint || ' s')) \
            END || ' ' || f.what, \
            CASE WHEN f.pid IS NULL THEN 'have its owner end it with COMMIT PREPARED or ROLLBACK PREPARED' \
                 WHEN current_setting('is_superuser') = 'on' OR EXISTS ( \
                      SELECT FROM pg_catalog.pg_roles r WHERE r.oid = f.usesysid AND NOT r.rolsuper \
                         AND (pg_has_role(r.oid, 'USAGE') OR pg_has_role('pg_signal_backend', 'USAGE'))) \
                 THEN format('wait for it, or run SELECT pg_terminate_backend(%s)', f.pid) \
                 ELSE 'wait for it, or have its user or an administrator end it' END, \
            f.pid, f.virtualtransaction"
    };
}

/// The key of the advisory lock `l`, if it was taken with one `bigint` in this database.
macro_rules! advisory_key {
    () => {
        "CASE WHEN l.locktype = 'advisory' AND l.objsubid = 1 AND l.database = ( \
                   SELECT d.oid FROM pg_catalog.pg_database d WHERE d.datname = current_database()) \
              THEN (l.classid::bigint << 32) | l.objid::bigint END"
    };
}

/// The keys of the lock that all delivery writes share, and of the lease lock.
pub(in crate::postgres) fn advisory_locks(schema: &SchemaName) -> [i64; 2] {
    [super::delivery::LOCK, super::lease::LEASE_LOCK].map(|key| schema.lock(key))
}

/// The session most likely to block the tables $1, rows whose `xmax` is in $2, or the lease lock $3.
/// Also returns its pid, its transaction and whether it blocks reads.
/// It reads only views, so it never waits.
///
/// Row locks are not listed in `pg_locks`. A shared lock or a savepoint hides the transaction id,
/// but still leaves a `RowShareLock` on the table. Sessions under our application name are
/// row-lock relays. Query texts are left out because they may contain payloads.
pub(in crate::postgres) const STALL_LOCKS: &str = concat!(
    "WITH l AS MATERIALIZED ( \
        SELECT l.*, a.usesysid, a.usename, a.application_name, a.state, a.xact_start, \
               (a.application_name = current_setting('application_name') \
                AND a.datname = current_database()) IS TRUE AS ours, \
               CASE WHEN l.database = (SELECT d.oid FROM pg_catalog.pg_database d \
                                        WHERE d.datname = current_database()) \
                    THEN array_position(ARRAY(SELECT to_regclass(n)::oid FROM unnest($1::text[]) AS n), \
                                        coalesce(i.indrelid, l.relation)) END AS place \
          FROM pg_catalog.pg_locks l LEFT JOIN pg_catalog.pg_stat_activity a USING (pid) \
          LEFT JOIN pg_catalog.pg_index i ON i.indexrelid = l.relation \
         WHERE l.pid IS DISTINCT FROM pg_backend_pid() \
     ), found AS ( \
        SELECT CASE WHEN mode = 'AccessExclusiveLock' THEN 0 ELSE 1 END AS rank, l.*, \
               CASE WHEN granted THEN format('holds %s on %s', mode, relation::regclass) \
                    ELSE format('is queued for %s on %s behind pid %s', mode, relation::regclass, \
                                array_to_string(array_remove(pg_blocking_pids(pid), pg_backend_pid()), ', ')) \
               END AS what \
          FROM l WHERE locktype = 'relation' AND place IS NOT NULL \
           AND mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock') \
        UNION ALL \
        SELECT 2, l.*, 'has locked a due row of ' || $1[1] FROM l \
         WHERE granted AND NOT ours AND transactionid::text = ANY ($2::text[]) \
        UNION ALL \
        SELECT CASE WHEN cardinality($2) > 0 THEN 3 ELSE 5 END, l.*, 'has locked rows of ' || $1[1] \
          FROM l WHERE granted AND NOT ours AND mode = 'RowShareLock' AND place = 1 \
        UNION ALL \
        SELECT 4, l.*, 'holds the lock on the leases' FROM l WHERE granted AND $3::bigint = ",
    advisory_key!(),
    "   UNION ALL \
        SELECT CASE WHEN ours THEN 6 ELSE 4 END, l.*, 'holds a lock that Sendoff is waiting for' FROM l \
         WHERE pid IN (SELECT unnest(pg_blocking_pids(w.pid)) FROM l w \
                        WHERE w.ours AND w.waitstart < clock_timestamp() - interval '200 ms') \
     ) \
     SELECT 'locked', f.rank <= 3, ",
    holder!(),
    ", f.rank = 0 \
       FROM found f LEFT JOIN LATERAL ( \
            SELECT p.gid FROM l JOIN pg_catalog.pg_prepared_xacts p ON p.transaction = l.transactionid \
             WHERE f.pid IS NULL AND l.virtualtransaction = f.virtualtransaction) AS p ON true \
      ORDER BY f.rank, f.granted DESC, f.xact_start, f.pid, f.place LIMIT 1",
);

/// The sessions that hold one of the [`advisory_locks`] $2 and $3, a lock that stops writes to one of
/// the tables $1, or row locks in the first of these tables. The oldest transaction comes first.
/// A session of Sendoff's that is waiting for another lock is left out, because it is not the cause.
///
/// The columns are those of [`STALL_LOCKS`], and then the session's transaction ids. Row locks are
/// hints, and their detail ends in "has locked".
pub(in crate::postgres) const DELIVERY_HOLDERS: &str = concat!(
    "WITH l AS MATERIALIZED (SELECT * FROM pg_catalog.pg_locks WHERE granted), \
     f AS ( \
        SELECT l.pid, l.virtualtransaction, a.usesysid, a.usename, a.application_name, a.state, a.xact_start, \
               l.mode NOT LIKE 'Row%' AS blocks_all, \
               CASE WHEN k.key = $2::bigint THEN 'holds the lock that all delivery writes share' \
                    WHEN k.key = $3::bigint THEN 'holds the lock on the leases' \
                    WHEN l.mode LIKE 'Row%' THEN 'has locked' \
                    ELSE format('holds %s on %s', l.mode, l.relation::regclass) END AS what \
          FROM l LEFT JOIN pg_catalog.pg_stat_activity a USING (pid), LATERAL (SELECT ",
    advisory_key!(),
    ") AS k (key) \
         WHERE k.key IN ($2, $3) OR l.locktype = 'relation' \
           AND l.database = (SELECT d.oid FROM pg_catalog.pg_database d WHERE d.datname = current_database()) \
           AND (l.mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock') \
                AND l.relation IN (SELECT to_regclass(n)::oid FROM unnest($1::text[]) AS n) \
                OR l.mode LIKE 'Row%' AND l.relation = to_regclass($1[1])) \
     ) \
     SELECT 'locked', f.blocks_all, ",
    holder!(),
    ", false, \
            ARRAY(SELECT l.transactionid::text FROM l \
                   WHERE l.virtualtransaction = f.virtualtransaction AND l.locktype = 'transactionid') \
       FROM f LEFT JOIN LATERAL ( \
            SELECT p.gid FROM l JOIN pg_catalog.pg_prepared_xacts p ON p.transaction = l.transactionid \
             WHERE f.pid IS NULL AND l.virtualtransaction = f.virtualtransaction) AS p ON true \
      WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_locks w WHERE w.pid = f.pid AND NOT w.granted \
                           AND f.application_name = current_setting('application_name')) \
      ORDER BY f.xact_start, f.pid",
);

/// The seq and `xmax` of those of the deliveries $1 that are locked, or once were.
pub(in crate::postgres) const DELIVERY_LOCKERS: &str = "SELECT d.seq, d.xmax FROM unnest($1::bigint[]) AS s, \
     LATERAL (SELECT d.seq, d.xmax::text FROM sendoff.outbox_delivery d WHERE d.seq >= s ORDER BY d.seq LIMIT 1) AS d \
     WHERE d.seq = s AND d.xmax <> '0'";

/// Those of the deliveries $1 that are locked now. It briefly locks the others.
pub(in crate::postgres) const LOCKED_DELIVERIES: &str = "SELECT d.seq FROM sendoff.outbox_delivery d \
     WHERE d.seq = ANY ($1::bigint[]) AND d.seq <> ALL (ARRAY( \
        SELECT f.seq FROM sendoff.outbox_delivery f WHERE f.seq = ANY ($1) ORDER BY f.seq FOR UPDATE SKIP LOCKED)) \
     ORDER BY d.seq";
