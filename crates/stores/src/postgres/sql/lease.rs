//! SQL for leases and sweeps.

use crate::postgres::schema_name::SchemaName;

/// The advisory lock key for leases in the schema `sendoff`.
pub(in crate::postgres) const LEASE_LOCK: i64 = 7_236_834_120_711_234_150;

/// Serializes lease calls, so that each sees the others' results and they cannot deadlock on lanes.
pub(in crate::postgres) fn lease_lock(schema: &SchemaName) -> String {
    format!("SELECT pg_advisory_xact_lock({})", schema.lock(LEASE_LOCK))
}

/// Ends the frozen sessions, and returns their pids. Each has our role, has waited for its client in the middle
/// of a request for two seconds, and blocks another session.
///
/// Each also holds a lock that only relays and workers take, so an application's session is never ended.
/// A restore takes those locks too, with `COPY`.
pub(in crate::postgres) fn end_frozen(schema: &SchemaName) -> String {
    let (leases, deliveries) = (schema.lock(LEASE_LOCK), schema.lock(super::delivery::LOCK));
    schema.sql_of(format!(
        "WITH stuck AS MATERIALIZED (
            SELECT a.pid FROM pg_catalog.pg_stat_activity a
             WHERE a.datname = current_database() AND a.usename = session_user AND a.backend_type = 'client backend'
               AND a.state = 'active' AND a.wait_event IN ('ClientRead', 'ClientWrite')
               AND a.state_change < now() - interval '2 s' AND a.query !~* '(^|[[:space:];])COPY[[:space:]]'
         ), frozen AS MATERIALIZED (
            SELECT s.pid FROM stuck s
             WHERE EXISTS (SELECT FROM pg_catalog.pg_locks w WHERE NOT w.granted AND s.pid = ANY (pg_blocking_pids(w.pid)))
               AND EXISTS (
                SELECT FROM pg_catalog.pg_locks l LEFT JOIN pg_catalog.pg_class c ON c.oid = l.relation
                 WHERE l.pid = s.pid AND l.granted
                   AND (l.locktype = 'advisory' AND (l.classid::bigint << 32 | l.objid::bigint) IN ({leases}, {deliveries})
                        OR l.mode IN ('RowShareLock', 'RowExclusiveLock') AND c.relnamespace = to_regnamespace('sendoff')
                           AND c.relname IN ('lane', 'relay', 'tally', 'item', 'outbox_worker', 'outbox_activity')))
         )
         SELECT pid FROM frozen WHERE pg_terminate_backend(pid)"
    ))
}

/// After the clock was set back, cuts each heartbeat to its own duration, which also ends the relay's
/// lanes. Lanes that a relay kept when it left are cut to $1 microseconds.
pub(in crate::postgres) const SHORTEN_LEASES: &str = "WITH heartbeats AS ( \
        UPDATE sendoff.relay SET lease_until = clock_timestamp() + lease_us * interval '1 microsecond' \
         WHERE lease_until > clock_timestamp() + lease_us * interval '1 microsecond' \
     ) \
     UPDATE sendoff.lane SET lease_until = clock_timestamp() + $1::bigint * interval '1 microsecond' \
      WHERE lane = ANY (ARRAY( \
        SELECT l.lane FROM sendoff.lane l \
         WHERE l.owner <> ALL (ARRAY(SELECT r.id FROM sendoff.relay r)) \
           AND l.lease_until > clock_timestamp() + $1 * interval '1 microsecond' \
           FOR NO KEY UPDATE SKIP LOCKED))";

/// Records a heartbeat, then renews, releases and acquires lanes. $1 relay, $2 lease duration in
/// microseconds, $3 to $5 lanes, epochs and low watermarks to renew, $6 to $8 those to release, $9
/// whether to acquire, $10 whether to leave, $11 host, $12 boot id, $13 pid, $14 version, $15
/// target, $16 whether to acquire all lanes or none, $17 how far ahead to write, in microseconds,
/// $18 how far a low watermark may move before it is written.
/// The first row has the numbers of lanes and live relays. The others are the lanes that the relay
/// now holds.
///
/// A lane that was written ahead is left alone until that time runs out or its low watermark has
/// moved far.
///
/// Lanes acquired by a call whose response was lost are also renewed and returned. Lanes are locked
/// in lane order, as in settlements, so a takeover waits for a settlement in progress.
pub(in crate::postgres) const LEASE: &str = concat!(
    "WITH barred AS MATERIALIZED ( \
        SELECT $16::boolean AND EXISTS ( \
            SELECT 1 FROM sendoff.lane l WHERE l.owner <> $1::text AND ",
    is_leased!(),
    ") AS yes \
     ), beat AS ( \
        INSERT INTO sendoff.relay (id, lease_until, lease_us, host, boot_id, pid, version, target) \
        SELECT $1::text, now() + $2::bigint * interval '1 microsecond', $2, $11::text, $12::text, \
               $13::integer, $14::text, $15::text \
         WHERE NOT $10::boolean AND NOT (SELECT yes FROM barred) \
        ON CONFLICT (id) DO UPDATE SET lease_until = excluded.lease_until, \
                                       lease_us = excluded.lease_us, target = excluded.target \
     ), leave AS ( \
        DELETE FROM sendoff.relay WHERE id = $1 AND ($10 OR (SELECT yes FROM barred)) \
     ), live AS MATERIALIZED ( \
        SELECT count(*) + CASE WHEN $10 OR (SELECT yes FROM barred) THEN 0 ELSE 1 END AS relays \
          FROM sendoff.relay WHERE lease_until > now() AND id <> $1 \
     ), term AS MATERIALIZED ( \
        SELECT now() + $2 * interval '1 microsecond' AS until, \
               CASE WHEN $10 OR (SELECT yes FROM barred) THEN 0 ELSE $17::bigint END \
                 * interval '1 microsecond' AS ahead \
     ), mine AS MATERIALIZED ( \
        SELECT l.lane, l.epoch, l.floor, l.lease_until FROM sendoff.lane l WHERE l.owner = $1 \
         ORDER BY l.lane FOR NO KEY UPDATE \
     ), back AS MATERIALIZED ( \
        SELECT m.lane, r.floor FROM mine m \
          JOIN unnest($6::smallint[], $7::bigint[], $8::bigint[]) AS r (lane, epoch, floor) \
         USING (lane, epoch) \
     ), given AS ( \
        UPDATE sendoff.lane l SET owner = NULL, lease_until = NULL, floor = b.floor \
          FROM back b WHERE l.lane = b.lane \
     ), stay AS MATERIALIZED ( \
        SELECT m.lane, m.epoch, coalesce(k.floor, m.floor) AS floor, \
               k.floor IS NOT NULL OR NOT $10 AS renews, \
               t.ahead > interval '0' AND m.lease_until BETWEEN t.until AND t.until + t.ahead \
                 AND coalesce(k.floor, m.floor) - m.floor BETWEEN 0 AND $18::bigint AS suffices \
          FROM term t, mine m \
          LEFT JOIN unnest($3::smallint[], $4::bigint[], $5::bigint[]) AS k (lane, epoch, floor) \
         USING (lane, epoch) \
         WHERE m.lane NOT IN (SELECT lane FROM back) \
     ), written AS ( \
        UPDATE sendoff.lane l SET floor = s.floor, \
               lease_until = CASE WHEN s.renews THEN (SELECT until + ahead FROM term) \
                                  ELSE least(l.lease_until, (SELECT until FROM term)) END \
          FROM stay s WHERE l.lane = s.lane AND s.suffices IS NOT TRUE \
     ), kept AS ( \
        SELECT lane, epoch, floor FROM stay WHERE renews \
     ), wanted AS MATERIALIZED ( \
        SELECT l.lane FROM sendoff.lane l \
         WHERE (l.owner IS NULL OR NOT ",
    is_leased!(),
    ") AND l.owner IS DISTINCT FROM $1 \
           AND $9::boolean AND NOT (SELECT yes FROM barred) \
         ORDER BY random() \
         LIMIT greatest(0, (SELECT ceil((SELECT count(*) FROM sendoff.lane)::numeric \
                                        / CASE WHEN $16 THEN 1 ELSE greatest(relays, 1) END) \
                              FROM live) \
                           - (SELECT count(*) FROM kept)) \
     ), free AS MATERIALIZED ( \
        SELECT l.lane FROM sendoff.lane l \
         WHERE l.lane IN (SELECT lane FROM wanted) \
           AND (l.owner IS NULL OR NOT ",
    is_leased!(),
    ") \
         ORDER BY l.lane FOR NO KEY UPDATE \
     ), taken AS ( \
        UPDATE sendoff.lane l SET owner = $1, epoch = l.epoch + 1, \
                                  lease_until = now() + $2 * interval '1 microsecond' \
          FROM free f WHERE l.lane = f.lane RETURNING l.lane, l.epoch, l.floor \
     ) \
     SELECT NULL::smallint, (SELECT count(*) FROM sendoff.lane), (SELECT relays FROM live) \
     UNION ALL SELECT lane, epoch, floor FROM kept \
     UNION ALL SELECT lane, epoch, floor FROM taken"
);

/// Renews only the heartbeat, if [`LEASE`] would change nothing else. $1 to $5 are as there. $6 is the
/// lease lock, $7 the target, $8 whether the relay wants all lanes, and $9 how far a low watermark
/// may have moved. Returns the numbers of lanes and live relays, or no row if [`LEASE`] must run.
///
/// The snapshot is older than the lock. But nobody takes a lane without that lock, or before its owner's
/// heartbeat has ended. So the lanes are unchanged if the heartbeat still runs once the lock is held.
pub(in crate::postgres) const RENEW_HEARTBEAT: &str = concat!(
    "WITH others AS MATERIALIZED ( \
        SELECT count(*) AS relays, \
               bool_or(lease_until > clock_timestamp() + lease_us * interval '1 microsecond') AS need_lease \
          FROM sendoff.relay WHERE lease_until > now() AND id <> $1::text \
     ), lanes AS MATERIALIZED ( \
        SELECT count(*) AS total, \
               count(*) FILTER (WHERE l.owner = $1) AS owned, \
               count(*) FILTER (WHERE l.owner = $1 \
                   AND l.lease_until >= now() + $2::bigint * interval '1 microsecond' \
                   AND l.epoch = ($4::bigint[])[array_position($3::smallint[], l.lane)] \
                   AND ($5::bigint[])[array_position($3, l.lane)] - l.floor BETWEEN 0 AND $9::bigint) AS current, \
               count(*) FILTER (WHERE l.owner <> ALL (ARRAY(SELECT r.id FROM sendoff.relay r)) OR l.owner IS NULL OR NOT ",
    is_leased!(),
    ") AS unattended \
          FROM sendoff.lane l \
     ) \
     UPDATE sendoff.relay r SET lease_until = now() + $2 * interval '1 microsecond' \
       FROM others o, lanes l \
      WHERE r.id = $1 AND r.lease_us = $2 AND r.target IS NOT DISTINCT FROM $7::text \
        AND o.need_lease IS NOT TRUE AND l.unattended = 0 \
        AND l.owned = cardinality($3) AND l.current = l.owned AND (l.owned = l.total OR NOT $8::boolean) \
        AND r.lease_until > (SELECT CASE WHEN pg_try_advisory_xact_lock($6::bigint) THEN clock_timestamp() END) \
     RETURNING l.total, o.relays + 1",
);

/// The id, target and expiry of each live relay.
pub(in crate::postgres) const HEARTBEATS: &str = "SELECT id, target, lease_until FROM sendoff.relay WHERE lease_until > now() ORDER BY id LIMIT 1000";

/// For each key in relay $1's lanes that has held rows but no blocker, makes the lowest held row
/// due now. Checks up to $4 keys after lane $2 and key $3. Returns the number of keys checked and
/// the last one.
pub(in crate::postgres) const RELEASE_ORPHANED_HOLDS: &str = concat!(
    "WITH RECURSIVE walk AS ( \
        (SELECT o.lane, o.key FROM sendoff.outbox o \
          WHERE o.held AND o.key IS NOT NULL AND (o.lane, o.key) > ($2::smallint, $3::text) \
          ORDER BY o.lane, o.key LIMIT 1) \
        UNION ALL \
        SELECT n.lane, n.key FROM walk w CROSS JOIN LATERAL ( \
            SELECT o.lane, o.key FROM sendoff.outbox o \
             WHERE o.held AND o.key IS NOT NULL AND (o.lane, o.key) > (w.lane, w.key) \
             ORDER BY o.lane, o.key LIMIT 1) AS n \
     ), seen AS MATERIALIZED ( \
        SELECT lane, key FROM walk LIMIT $4::bigint \
     ), k AS MATERIALIZED ( \
        SELECT s.lane, s.key FROM seen s JOIN sendoff.lane l ON l.lane = s.lane AND l.owner = $1::text \
     ), lowest AS MATERIALIZED (",
    stuck_rows!("", "1"),
    "), mended AS ( \
        UPDATE sendoff.outbox o SET held = false, retry_at = now(), holds = true \
         WHERE o.seq = ANY (",
    unlocked!("lowest"),
    ") AND o.held IS NOT FALSE \
     ) \
     SELECT (SELECT count(*) FROM seen), s.lane, s.key \
       FROM (SELECT 1) AS one \
       LEFT JOIN (SELECT lane, key FROM seen ORDER BY lane DESC, key DESC LIMIT 1) AS s ON true",
);

/// Deletes the `(source, id)` pairs that [have expired](crate::key_expiry). $1 how many to check, $2 the
/// horizon in microseconds, $3 whether pairs stay for other inboxes. Returns the numbers deleted and checked.
///
/// A pair that stays is checked again one horizon after its new `kept_at`. While a subscriber has its
/// message, the wait grows with its age, up to a day. The new times are looked up in a JSON object,
/// because a join's plan would depend on the statistics.
pub(in crate::postgres) const SWEEP_KEYS: &str = concat!(
    "WITH old AS MATERIALIZED ( \
        SELECT m.ctid AS place, m.id, m.source, m.seq, m.sent_at FROM sendoff.message_key m \
         WHERE coalesce(m.kept_at, m.sent_at) < now() - $2::bigint * interval '1 microsecond' \
         ORDER BY coalesce(m.kept_at, m.sent_at) LIMIT $1::bigint \
           FOR UPDATE OF m SKIP LOCKED \
     ), settings AS MATERIALIZED ( \
        SELECT $2::bigint * interval '1 microsecond' AS horizon, \
               (SELECT r.keep_for FROM sendoff.inbox_retention r) AS keep_for, \
               ARRAY(SELECT DISTINCT b.name FROM sendoff.outbox_subscriber b) AS subscribers \
     ), judged AS MATERIALIZED ( \
        SELECT m.place, CASE \
            WHEN $3::boolean AND m.sent_at + s.keep_for > now() - s.horizon AND (m.id NOT LIKE ",
    crate::key_expiry::generated_id!(),
    " OR cardinality(s.subscribers) > 0) THEN m.sent_at + s.keep_for \
            WHEN (SELECT o.id = m.id AND o.source = m.source FROM sendoff.outbox o WHERE o.seq = m.seq) THEN now() \
            WHEN (SELECT true FROM sendoff.outbox_delivery d WHERE d.id = m.id AND d.source = m.source LIMIT 1) \
              OR (SELECT true FROM sendoff.inbox i \
                   WHERE i.consumer = ANY (s.subscribers) AND i.source = m.source AND i.id = m.id LIMIT 1) \
            THEN greatest(now(), now() + least(now() - m.sent_at, interval '1 day') - s.horizon) \
            END AS kept_at \
          FROM old m, settings s \
     ), marked AS ( \
        UPDATE sendoff.message_key \
           SET kept_at = ((SELECT jsonb_object_agg(j.place::text, j.kept_at) FROM judged j) ->> ctid::text)::timestamptz \
         WHERE ctid = ANY (ARRAY(SELECT j.place FROM judged j WHERE j.kept_at IS NOT NULL)) \
     ), gone AS ( \
        DELETE FROM sendoff.message_key \
         WHERE ctid = ANY (ARRAY(SELECT j.place FROM judged j WHERE j.kept_at IS NULL)) RETURNING 1 \
     ) \
     SELECT (SELECT count(*) FROM gone), (SELECT count(*) FROM old)",
);

/// Folds the counter rows into the total.
pub(in crate::postgres) const SWEEP_COUNTERS: &str = "WITH folded AS ( \
        DELETE FROM sendoff.tally WHERE ctid = ANY (ARRAY( \
            SELECT ctid FROM sendoff.tally LIMIT 10000 FOR UPDATE SKIP LOCKED)) \
        RETURNING published, published_at \
     ) \
     UPDATE sendoff.total SET published = published + (SELECT sum(published) FROM folded), \
            published_at = (SELECT max(published_at) FROM folded) \
      WHERE EXISTS (SELECT 1 FROM folded)";

/// Deletes relay heartbeats that expired over an hour ago.
pub(in crate::postgres) const SWEEP_RELAYS: &str = "DELETE FROM sendoff.relay WHERE id = ANY (ARRAY( \
     SELECT id FROM sendoff.relay WHERE lease_until < now() - interval '1 hour' FOR UPDATE SKIP LOCKED))";
