//! What a replication slot's reader is waiting for.

/// The first transaction id that no snapshot sees yet, and the earlier ones still running, all as
/// 32 bits. Returns no row unless the server started at $1.
/// The last column tells of subscribers.
pub(in crate::postgres) const SNAPSHOT: &str = concat!(
    "SELECT pg_snapshot_xmax(s)::xid::text::oid, \
           ARRAY(SELECT pg_snapshot_xip(s)::xid::text::oid), ",
    is_subscribed!(),
    " FROM pg_current_snapshot() AS s WHERE extract(epoch FROM pg_postmaster_start_time())::text = $1::text"
);

/// Returns a row if WAL sender $1, on the server that started at $2, is waiting for neither WAL nor
/// its client.
pub(in crate::postgres) const SENDER_IS_BUSY: &str = "SELECT FROM pg_stat_get_activity($1::integer) a \
     WHERE extract(epoch FROM pg_postmaster_start_time())::text = $2::text \
       AND coalesce(a.wait_event_type, '') NOT IN ('Client', 'Activity')";

/// The sessions that block session $1. A prepared transaction counts as 0.
pub(in crate::postgres) const BLOCKERS: &str = "SELECT unnest(pg_blocking_pids($1::integer))";

/// Returns a row if the database has a slot, and the role may run [`WAITS`].
pub(in crate::postgres) const HAS_SLOTS: &str = "SELECT FROM pg_replication_slots \
     WHERE database = current_database() AND NOT pg_is_in_recovery() \
       AND has_table_privilege(to_regclass('sendoff.wal_slot'), 'SELECT') LIMIT 1";

/// What each slot with a reader and a lag of $1 milliseconds is waiting for at this moment, most
/// telling first. `progress` changes if the wait ends and another begins.
///
/// A WAL sender holds a virtual transaction id only while it replays a transaction.
pub(in crate::postgres) const WAITS: &str = "SELECT w.name AS slot, c.cause, c.subject, c.progress \
      FROM sendoff.wal_slot w \
      JOIN pg_replication_slots s ON s.slot_name = w.name AND s.database = current_database() \
      LEFT JOIN pg_stat_activity sender ON sender.pid = s.active_pid \
     CROSS JOIN LATERAL ( \
        SELECT 1 AS rank, 'reader' AS cause, s.active_pid::text AS subject, '' AS progress \
         WHERE w.lease_until > now() AND s.active AND s.active_pid IS DISTINCT FROM w.sender_pid \
        UNION ALL \
        SELECT 2, 'commit', a.pid::text, a.query_start::text FROM pg_stat_activity a \
         WHERE a.datname = s.database AND a.wait_event = 'SyncRep' \
        UNION ALL \
        SELECT 3, CASE WHEN p.active THEN 'slow_standby' ELSE 'absent_standby' END, listed.name, \
               coalesce(p.restart_lsn::text, '') \
          FROM (SELECT lower(btrim(name, ' \"')) AS name \
                  FROM string_to_table(current_setting('synchronized_standby_slots', true), ',') AS name) AS listed \
          LEFT JOIN pg_replication_slots p ON p.slot_name = listed.name AND p.slot_type = 'physical' \
         WHERE (to_jsonb(s) ->> 'failover')::boolean \
           AND (p.restart_lsn >= pg_current_wal_flush_lsn()) IS NOT TRUE \
        UNION ALL \
        SELECT 4, 'lock', unnest(pg_blocking_pids(sender.pid))::text, '' WHERE sender.wait_event_type = 'Lock' \
        UNION ALL \
        SELECT 5, 'replay', l.pid::text, l.virtualxid || w.positions::text FROM pg_locks l \
         WHERE l.pid = sender.pid AND l.locktype = 'virtualxid' AND sender.backend_type IS NOT NULL \
           AND sender.wait_event_type IS DISTINCT FROM 'Client') AS c \
     WHERE (s.active OR w.owner IS NOT NULL) AND w.complete_at <= now() - $1::bigint * interval '1 millisecond' \
     ORDER BY w.name, c.rank, c.subject";

/// Detaches slot $1 from its checkpoint, as if it had just been adopted, so that it can advance
/// past this statement's own commit.
pub(in crate::postgres) const PARK: &str = "UPDATE sendoff.wal_slot \
       SET confirmed_lsn = NULL, revision = revision + 1 WHERE name = $1::text \
    RETURNING CASE WHEN current_setting('synchronous_commit') = 'off' \
                   THEN set_config('synchronous_commit', 'on', true) END";

pub(in crate::postgres) const FLUSHED: &str = "SELECT (pg_current_wal_flush_lsn() - '0/0')::bigint";
