-- Generated from crates/stores/src/sql/delivery/application, which explains these statements.

CREATE OR REPLACE FUNCTION sendoff.outbox_list_messages(subscriber text DEFAULT NULL, state text DEFAULT NULL, topic text DEFAULT NULL,
        key text DEFAULT NULL, after text DEFAULT NULL, max_rows integer DEFAULT 50, with_bodies boolean DEFAULT false)
    RETURNS TABLE (id text, source text, topic text, key text, subscriber text, state text, attempts bigint, error text, sent_at bigint, due_at bigint, retry_at bigint, started_at bigint, ended_at bigint, cancelled_at bigint, result text, headers text, body bytea, next text)
    LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
AS $$
SELECT sendoff.outbox_check_listing($2, $5, $6, $7);
WITH found AS (
    SELECT 0 AS part, 0 AS seq, 1 AS is_stop
    UNION ALL SELECT 1, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER () AS n FROM (
        SELECT o.seq, CASE WHEN ($3 IS NULL OR o.topic = $3) AND ($4 IS NULL OR o.key = $4) AND ($2 IS NULL OR CASE WHEN o.quarantined_at IS NOT NULL THEN 'quarantined'
                    WHEN CASE WHEN o.due_at IS NOT NULL THEN (extract(epoch FROM least(greatest(o.due_at, 'epoch'), '9999-12-01 00:00+00')) * 1000000)::bigint END > (SELECT (extract(epoch FROM statement_timestamp()) * 1000000)::bigint) THEN 'delayed'
                    ELSE 'waiting' END = $2) AND substr(o.topic, 1, 9) <> '$sendoff.' AND ($1 IS NULL OR EXISTS (SELECT 1 FROM sendoff.outbox_subscriber s WHERE s.name = $1 AND CASE
                WHEN s.topic = o.topic THEN true
                WHEN replace(replace(s.topic, '*', ''), '>', '') = s.topic THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) < length(s.topic) - length(replace(s.topic, '.', '')) THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) > length(s.topic) - length(replace(s.topic, '.', '')) AND s.topic <> '>' AND right(s.topic, 2) <> '.>' THEN false
                ELSE NOT EXISTS (SELECT FROM unnest(string_to_array(s.topic, '.'), string_to_array(o.topic, '.')) AS t (wanted, token)
                                  WHERE t.wanted NOT IN ('*', '>') AND t.wanted <> t.token) END)) AND (SELECT 1 FROM sendoff.outbox_fanned_out m WHERE m.seq = o.seq AND m.created_at = (extract(epoch FROM o.created_at) * 1000000)::bigint) IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox AS o WHERE ($2 IS NULL OR $2 IN ('delayed')) AND o.seq < coalesce(split_part($5, '-', 1)::bigint, 999999999999999999) ORDER BY o.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001  LIMIT 1001) s
    UNION ALL SELECT 1, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER () AS n FROM (
        SELECT o.seq, CASE WHEN ($3 IS NULL OR o.topic = $3) AND ($4 IS NULL OR o.key = $4) AND ($2 IS NULL OR CASE WHEN o.quarantined_at IS NOT NULL THEN 'quarantined'
                    WHEN CASE WHEN o.due_at IS NOT NULL THEN (extract(epoch FROM least(greatest(o.due_at, 'epoch'), '9999-12-01 00:00+00')) * 1000000)::bigint END > (SELECT (extract(epoch FROM statement_timestamp()) * 1000000)::bigint) THEN 'delayed'
                    ELSE 'waiting' END = $2) AND substr(o.topic, 1, 9) <> '$sendoff.' AND ($1 IS NULL OR EXISTS (SELECT 1 FROM sendoff.outbox_subscriber s WHERE s.name = $1 AND CASE
                WHEN s.topic = o.topic THEN true
                WHEN replace(replace(s.topic, '*', ''), '>', '') = s.topic THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) < length(s.topic) - length(replace(s.topic, '.', '')) THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) > length(s.topic) - length(replace(s.topic, '.', '')) AND s.topic <> '>' AND right(s.topic, 2) <> '.>' THEN false
                ELSE NOT EXISTS (SELECT FROM unnest(string_to_array(s.topic, '.'), string_to_array(o.topic, '.')) AS t (wanted, token)
                                  WHERE t.wanted NOT IN ('*', '>') AND t.wanted <> t.token) END)) AND (SELECT 1 FROM sendoff.outbox_fanned_out m WHERE m.seq = o.seq AND m.created_at = (extract(epoch FROM o.created_at) * 1000000)::bigint) IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox AS o WHERE $2 IN ('waiting') AND NOT (SELECT count(*) FROM (SELECT seq FROM (SELECT w.seq FROM sendoff.outbox AS w WHERE due_at IS NULL AND retry_at IS NULL AND quarantined_at IS NULL AND NOT held LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff.outbox AS w WHERE (due_at IS NOT NULL OR retry_at IS NOT NULL) AND quarantined_at IS NULL AND NOT held AND lane = ANY (ARRAY(SELECT l.lane FROM sendoff.lane l)) AND coalesce(retry_at, due_at) <= statement_timestamp() LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff.outbox AS w WHERE held LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff.outbox AS w WHERE retry_at IS NOT NULL OR quarantined_at IS NOT NULL LIMIT 10001) w) u) < 10001 AND o.seq < coalesce(split_part($5, '-', 1)::bigint, 999999999999999999) ORDER BY o.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001  LIMIT 1001) s
    UNION ALL SELECT 1, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER () AS n FROM (
        SELECT o.seq, CASE WHEN ($3 IS NULL OR o.topic = $3) AND ($4 IS NULL OR o.key = $4) AND ($2 IS NULL OR CASE WHEN o.quarantined_at IS NOT NULL THEN 'quarantined'
                    WHEN CASE WHEN o.due_at IS NOT NULL THEN (extract(epoch FROM least(greatest(o.due_at, 'epoch'), '9999-12-01 00:00+00')) * 1000000)::bigint END > (SELECT (extract(epoch FROM statement_timestamp()) * 1000000)::bigint) THEN 'delayed'
                    ELSE 'waiting' END = $2) AND substr(o.topic, 1, 9) <> '$sendoff.' AND ($1 IS NULL OR EXISTS (SELECT 1 FROM sendoff.outbox_subscriber s WHERE s.name = $1 AND CASE
                WHEN s.topic = o.topic THEN true
                WHEN replace(replace(s.topic, '*', ''), '>', '') = s.topic THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) < length(s.topic) - length(replace(s.topic, '.', '')) THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) > length(s.topic) - length(replace(s.topic, '.', '')) AND s.topic <> '>' AND right(s.topic, 2) <> '.>' THEN false
                ELSE NOT EXISTS (SELECT FROM unnest(string_to_array(s.topic, '.'), string_to_array(o.topic, '.')) AS t (wanted, token)
                                  WHERE t.wanted NOT IN ('*', '>') AND t.wanted <> t.token) END)) AND (SELECT 1 FROM sendoff.outbox_fanned_out m WHERE m.seq = o.seq AND m.created_at = (extract(epoch FROM o.created_at) * 1000000)::bigint) IS NULL THEN 1 ELSE 0 END AS is_match
          FROM (SELECT seq FROM (SELECT w.seq FROM sendoff.outbox AS w WHERE due_at IS NULL AND retry_at IS NULL AND quarantined_at IS NULL AND NOT held LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff.outbox AS w WHERE (due_at IS NOT NULL OR retry_at IS NOT NULL) AND quarantined_at IS NULL AND NOT held AND lane = ANY (ARRAY(SELECT l.lane FROM sendoff.lane l)) AND coalesce(retry_at, due_at) <= statement_timestamp() LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff.outbox AS w WHERE held LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff.outbox AS w WHERE retry_at IS NOT NULL OR quarantined_at IS NOT NULL LIMIT 10001) w) u CROSS JOIN LATERAL (SELECT * FROM sendoff.outbox AS o WHERE o.seq = u.seq OFFSET 0) AS o WHERE $2 IN ('waiting') AND (SELECT count(*) FROM (SELECT seq FROM (SELECT w.seq FROM sendoff.outbox AS w WHERE due_at IS NULL AND retry_at IS NULL AND quarantined_at IS NULL AND NOT held LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff.outbox AS w WHERE (due_at IS NOT NULL OR retry_at IS NOT NULL) AND quarantined_at IS NULL AND NOT held AND lane = ANY (ARRAY(SELECT l.lane FROM sendoff.lane l)) AND coalesce(retry_at, due_at) <= statement_timestamp() LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff.outbox AS w WHERE held LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff.outbox AS w WHERE retry_at IS NOT NULL OR quarantined_at IS NOT NULL LIMIT 10001) w) u) < 10001 AND u.seq < coalesce(split_part($5, '-', 1)::bigint, 999999999999999999) ORDER BY u.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001  LIMIT 1001) s
    UNION ALL SELECT 1, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER () AS n FROM (
        SELECT o.seq, CASE WHEN ($3 IS NULL OR o.topic = $3) AND ($4 IS NULL OR o.key = $4) AND ($2 IS NULL OR CASE WHEN o.quarantined_at IS NOT NULL THEN 'quarantined'
                    WHEN CASE WHEN o.due_at IS NOT NULL THEN (extract(epoch FROM least(greatest(o.due_at, 'epoch'), '9999-12-01 00:00+00')) * 1000000)::bigint END > (SELECT (extract(epoch FROM statement_timestamp()) * 1000000)::bigint) THEN 'delayed'
                    ELSE 'waiting' END = $2) AND substr(o.topic, 1, 9) <> '$sendoff.' AND ($1 IS NULL OR EXISTS (SELECT 1 FROM sendoff.outbox_subscriber s WHERE s.name = $1 AND CASE
                WHEN s.topic = o.topic THEN true
                WHEN replace(replace(s.topic, '*', ''), '>', '') = s.topic THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) < length(s.topic) - length(replace(s.topic, '.', '')) THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) > length(s.topic) - length(replace(s.topic, '.', '')) AND s.topic <> '>' AND right(s.topic, 2) <> '.>' THEN false
                ELSE NOT EXISTS (SELECT FROM unnest(string_to_array(s.topic, '.'), string_to_array(o.topic, '.')) AS t (wanted, token)
                                  WHERE t.wanted NOT IN ('*', '>') AND t.wanted <> t.token) END)) AND (SELECT 1 FROM sendoff.outbox_fanned_out m WHERE m.seq = o.seq AND m.created_at = (extract(epoch FROM o.created_at) * 1000000)::bigint) IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox AS o WHERE $2 IN ('quarantined') AND o.quarantined_at IS NOT NULL AND o.seq < coalesce(split_part($5, '-', 1)::bigint, 999999999999999999) ORDER BY o.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001  LIMIT 1001) s
    UNION ALL SELECT 2, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER () AS n FROM (
        SELECT d.seq, CASE WHEN ($3 IS NULL OR d.topic = $3) AND ($4 IS NULL OR d.key = $4) AND ($2 IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = $2) AND ($1 IS NULL OR d.subscriber = $1) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_delivery AS d WHERE ($2 IS NULL OR $2 IN ('quarantined', 'retrying', 'running', 'waiting')) AND $4 IS NOT NULL AND (d.key, d.seq) < ($4, coalesce(split_part($5, '-', 2)::bigint, 999999999999999999)) AND d.key >= $4 ORDER BY d.key DESC, d.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001  LIMIT 1001) s
    UNION ALL SELECT 2, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER () AS n FROM (
        SELECT d.seq, CASE WHEN ($3 IS NULL OR d.topic = $3) AND ($4 IS NULL OR d.key = $4) AND ($2 IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = $2) AND ($1 IS NULL OR d.subscriber = $1) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_delivery AS d WHERE $2 IN ('running') AND $4 IS NULL AND d.claim IS NOT NULL AND d.seq + 0 < coalesce(split_part($5, '-', 2)::bigint, 999999999999999999) ORDER BY d.seq + 0 DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001  LIMIT 1001) s
    UNION ALL SELECT 2, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER () AS n FROM (
        SELECT d.seq, CASE WHEN ($3 IS NULL OR d.topic = $3) AND ($4 IS NULL OR d.key = $4) AND ($2 IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = $2) AND ($1 IS NULL OR d.subscriber = $1) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_delivery AS d WHERE ($2 IS NULL OR $2 IN ('waiting')) AND $4 IS NULL AND $1 IS NOT NULL AND d.state = 'waiting' AND (d.subscriber, d.seq) < ($1, coalesce(split_part($5, '-', 2)::bigint, 999999999999999999)) AND d.subscriber >= $1 ORDER BY d.subscriber DESC, d.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001  LIMIT 1001) s
    UNION ALL SELECT 2, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER () AS n FROM (
        SELECT d.seq, CASE WHEN ($3 IS NULL OR d.topic = $3) AND ($4 IS NULL OR d.key = $4) AND ($2 IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = $2) AND ($1 IS NULL OR d.subscriber = $1) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_delivery AS d WHERE ($2 IS NULL OR $2 IN ('waiting')) AND $4 IS NULL AND $1 IS NULL AND (d.state, d.seq) < ('waiting', coalesce(split_part($5, '-', 2)::bigint, 999999999999999999)) AND d.state >= 'waiting' ORDER BY d.state DESC, d.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001  LIMIT 1001) s
    UNION ALL SELECT 2, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER () AS n FROM (
        SELECT d.seq, CASE WHEN ($3 IS NULL OR d.topic = $3) AND ($4 IS NULL OR d.key = $4) AND ($2 IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = $2) AND ($1 IS NULL OR d.subscriber = $1) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_delivery AS d WHERE ($2 IS NULL OR $2 IN ('waiting')) AND $4 IS NULL AND $1 IS NOT NULL AND d.state = 'parked' AND (d.subscriber, d.seq) < ($1, coalesce(split_part($5, '-', 2)::bigint, 999999999999999999)) AND d.subscriber >= $1 ORDER BY d.subscriber DESC, d.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001  LIMIT 1001) s
    UNION ALL SELECT 2, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER () AS n FROM (
        SELECT d.seq, CASE WHEN ($3 IS NULL OR d.topic = $3) AND ($4 IS NULL OR d.key = $4) AND ($2 IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = $2) AND ($1 IS NULL OR d.subscriber = $1) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_delivery AS d WHERE ($2 IS NULL OR $2 IN ('waiting')) AND $4 IS NULL AND $1 IS NULL AND (d.state, d.seq) < ('parked', coalesce(split_part($5, '-', 2)::bigint, 999999999999999999)) AND d.state >= 'parked' ORDER BY d.state DESC, d.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001  LIMIT 1001) s
    UNION ALL SELECT 2, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER () AS n FROM (
        SELECT d.seq, CASE WHEN ($3 IS NULL OR d.topic = $3) AND ($4 IS NULL OR d.key = $4) AND ($2 IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = $2) AND ($1 IS NULL OR d.subscriber = $1) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_delivery AS d WHERE ($2 IS NULL OR $2 IN ('retrying')) AND $4 IS NULL AND $1 IS NOT NULL AND d.state = 'retrying' AND (d.subscriber, d.seq) < ($1, coalesce(split_part($5, '-', 2)::bigint, 999999999999999999)) AND d.subscriber >= $1 ORDER BY d.subscriber DESC, d.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001  LIMIT 1001) s
    UNION ALL SELECT 2, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER () AS n FROM (
        SELECT d.seq, CASE WHEN ($3 IS NULL OR d.topic = $3) AND ($4 IS NULL OR d.key = $4) AND ($2 IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = $2) AND ($1 IS NULL OR d.subscriber = $1) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_delivery AS d WHERE ($2 IS NULL OR $2 IN ('retrying')) AND $4 IS NULL AND $1 IS NULL AND (d.state, d.seq) < ('retrying', coalesce(split_part($5, '-', 2)::bigint, 999999999999999999)) AND d.state >= 'retrying' ORDER BY d.state DESC, d.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001  LIMIT 1001) s
    UNION ALL SELECT 2, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER () AS n FROM (
        SELECT d.seq, CASE WHEN ($3 IS NULL OR d.topic = $3) AND ($4 IS NULL OR d.key = $4) AND ($2 IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = $2) AND ($1 IS NULL OR d.subscriber = $1) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_delivery AS d WHERE ($2 IS NULL OR $2 IN ('quarantined')) AND $4 IS NULL AND $1 IS NOT NULL AND d.state = 'quarantined' AND (d.subscriber, d.seq) < ($1, coalesce(split_part($5, '-', 2)::bigint, 999999999999999999)) AND d.subscriber >= $1 ORDER BY d.subscriber DESC, d.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001  LIMIT 1001) s
    UNION ALL SELECT 2, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER () AS n FROM (
        SELECT d.seq, CASE WHEN ($3 IS NULL OR d.topic = $3) AND ($4 IS NULL OR d.key = $4) AND ($2 IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = $2) AND ($1 IS NULL OR d.subscriber = $1) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_delivery AS d WHERE ($2 IS NULL OR $2 IN ('quarantined')) AND $4 IS NULL AND $1 IS NULL AND (d.state, d.seq) < ('quarantined', coalesce(split_part($5, '-', 2)::bigint, 999999999999999999)) AND d.state >= 'quarantined' ORDER BY d.state DESC, d.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001  LIMIT 1001) s
    UNION ALL SELECT 3, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER () AS n FROM (
        SELECT e.seq, CASE WHEN ($3 IS NULL OR e.topic = $3) AND ($4 IS NULL OR e.key = $4) AND ($2 IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = $2) AND ($1 IS NULL OR e.subscriber = $1) THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_outcome AS e WHERE ($2 IS NULL OR $2 IN ('discarded', 'skipped', 'superseded', 'handled')) AND $4 IS NOT NULL AND (e.key, e.seq) < ($4, coalesce(split_part($5, '-', 3)::bigint, 999999999999999999) - 10000000000000000) AND e.key >= $4 ORDER BY e.key DESC, e.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001  LIMIT 1001) s
    UNION ALL SELECT 3, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER () AS n FROM (
        SELECT e.seq, CASE WHEN ($3 IS NULL OR e.topic = $3) AND ($4 IS NULL OR e.key = $4) AND ($2 IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = $2) AND ($1 IS NULL OR e.subscriber = $1) THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_outcome AS e WHERE ($2 IS NULL OR $2 IN ('handled')) AND $4 IS NULL AND $1 IS NOT NULL AND (e.subscriber, e.seq) < ($1, coalesce(split_part($5, '-', 3)::bigint, 999999999999999999) - 10000000000000000) AND e.subscriber >= $1 ORDER BY e.subscriber DESC, e.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001  LIMIT 1001) s
    UNION ALL SELECT 3, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER () AS n FROM (
        SELECT e.seq, CASE WHEN ($3 IS NULL OR e.topic = $3) AND ($4 IS NULL OR e.key = $4) AND ($2 IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = $2) AND ($1 IS NULL OR e.subscriber = $1) THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_outcome AS e WHERE ($2 IS NULL OR $2 IN ('handled')) AND $4 IS NULL AND $1 IS NULL AND $3 IS NOT NULL AND (e.topic, e.seq) < ($3, coalesce(split_part($5, '-', 3)::bigint, 999999999999999999) - 10000000000000000) AND e.topic >= $3 ORDER BY e.topic DESC, e.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001  LIMIT 1001) s
    UNION ALL SELECT 3, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER () AS n FROM (
        SELECT e.seq, CASE WHEN ($3 IS NULL OR e.topic = $3) AND ($4 IS NULL OR e.key = $4) AND ($2 IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = $2) AND ($1 IS NULL OR e.subscriber = $1) THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_outcome AS e WHERE ($2 IS NULL OR $2 IN ('handled')) AND $4 IS NULL AND $1 IS NULL AND $3 IS NULL AND e.seq < coalesce(split_part($5, '-', 3)::bigint, 999999999999999999) - 10000000000000000 ORDER BY e.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001  LIMIT 1001) s
    UNION ALL SELECT 3, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER () AS n FROM (
        SELECT e.seq, CASE WHEN ($3 IS NULL OR e.topic = $3) AND ($4 IS NULL OR e.key = $4) AND ($2 IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = $2) AND ($1 IS NULL OR e.subscriber = $1) THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_outcome AS e WHERE $2 IN ('discarded') AND $4 IS NULL AND e.outcome IN ('discarded', 'skipped', 'superseded') AND (e.outcome, e.seq) < ('discarded', coalesce(split_part($5, '-', 3)::bigint, 999999999999999999) - 10000000000000000) AND e.outcome >= 'discarded' ORDER BY e.outcome DESC, e.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001  LIMIT 1001) s
    UNION ALL SELECT 3, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER () AS n FROM (
        SELECT e.seq, CASE WHEN ($3 IS NULL OR e.topic = $3) AND ($4 IS NULL OR e.key = $4) AND ($2 IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = $2) AND ($1 IS NULL OR e.subscriber = $1) THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_outcome AS e WHERE $2 IN ('skipped') AND $4 IS NULL AND e.outcome IN ('discarded', 'skipped', 'superseded') AND (e.outcome, e.seq) < ('skipped', coalesce(split_part($5, '-', 3)::bigint, 999999999999999999) - 10000000000000000) AND e.outcome >= 'skipped' ORDER BY e.outcome DESC, e.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001  LIMIT 1001) s
    UNION ALL SELECT 3, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER () AS n FROM (
        SELECT e.seq, CASE WHEN ($3 IS NULL OR e.topic = $3) AND ($4 IS NULL OR e.key = $4) AND ($2 IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = $2) AND ($1 IS NULL OR e.subscriber = $1) THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_outcome AS e WHERE $2 IN ('superseded') AND $4 IS NULL AND e.outcome IN ('discarded', 'skipped', 'superseded') AND (e.outcome, e.seq) < ('superseded', coalesce(split_part($5, '-', 3)::bigint, 999999999999999999) - 10000000000000000) AND e.outcome >= 'superseded' ORDER BY e.outcome DESC, e.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001  LIMIT 1001) s
), numbered AS (
    SELECT c.*, row_number() OVER w AS n, sum(c.is_stop) OVER (w ROWS UNBOUNDED PRECEDING) AS stops
      FROM found c WINDOW w AS (PARTITION BY c.part ORDER BY c.seq DESC)
), placed AS (
    SELECT c.*, row_number() OVER (ORDER BY CASE WHEN c.stops = 0 THEN 0 ELSE 1 END, c.part, c.seq DESC) AS place
      FROM numbered c WHERE c.n <= $6 + 1
), sized AS (
    SELECT c.*, CASE WHEN $7 AND c.stops = 0 AND c.place <= $6 THEN coalesce(CASE c.part WHEN 1 THEN (SELECT octet_length(o.headers::text) + octet_length(o.body) FROM sendoff.outbox o WHERE o.seq = c.seq)
        WHEN 2 THEN (SELECT d.size FROM sendoff.outbox_delivery d WHERE d.seq = c.seq) END, 0) ELSE 0 END AS size FROM placed c
), summed AS (
    SELECT c.*, sum(c.size) OVER (ORDER BY c.place ROWS UNBOUNDED PRECEDING) - c.size AS bytes FROM sized c
), continued AS (
    SELECT c.*, concat_ws('-', first_value(CASE WHEN c.part = 1 AND NOT (c.stops = 0 AND c.place <= $6 AND c.bytes < 16777216) THEN c.seq + 1 ELSE 0 END) OVER (ORDER BY CASE WHEN c.part = 1 AND NOT (c.stops = 0 AND c.place <= $6 AND c.bytes < 16777216) THEN c.seq + 1 ELSE 0 END DESC),
        CASE WHEN first_value(CASE WHEN c.part < 2 AND c.stops = 0 AND NOT (c.stops = 0 AND c.place <= $6 AND c.bytes < 16777216) THEN 1 ELSE 0 END) OVER (ORDER BY CASE WHEN c.part < 2 AND c.stops = 0 AND NOT (c.stops = 0 AND c.place <= $6 AND c.bytes < 16777216) THEN 1 ELSE 0 END DESC) = 1 THEN coalesce(split_part($5, '-', 2)::bigint, 999999999999999999) ELSE first_value(CASE WHEN c.part = 2 AND NOT (c.stops = 0 AND c.place <= $6 AND c.bytes < 16777216) THEN c.seq + 1 ELSE 0 END) OVER (ORDER BY CASE WHEN c.part = 2 AND NOT (c.stops = 0 AND c.place <= $6 AND c.bytes < 16777216) THEN c.seq + 1 ELSE 0 END DESC) END,
        CASE WHEN first_value(CASE WHEN c.part < 3 AND c.stops = 0 AND NOT (c.stops = 0 AND c.place <= $6 AND c.bytes < 16777216) THEN 1 ELSE 0 END) OVER (ORDER BY CASE WHEN c.part < 3 AND c.stops = 0 AND NOT (c.stops = 0 AND c.place <= $6 AND c.bytes < 16777216) THEN 1 ELSE 0 END DESC) = 1 THEN coalesce(split_part($5, '-', 3)::bigint, 999999999999999999) ELSE first_value(CASE WHEN c.part = 3 AND NOT (c.stops = 0 AND c.place <= $6 AND c.bytes < 16777216) THEN c.seq + 1 + 10000000000000000 ELSE 0 END) OVER (ORDER BY CASE WHEN c.part = 3 AND NOT (c.stops = 0 AND c.place <= $6 AND c.bytes < 16777216) THEN c.seq + 1 + 10000000000000000 ELSE 0 END DESC) END) AS next FROM summed c
)
SELECT CASE c.part
           WHEN 1 THEN o.id
           WHEN 2 THEN d.id
           WHEN 3 THEN e.id END AS id,
       CASE c.part
           WHEN 1 THEN o.source
           WHEN 2 THEN d.source
           WHEN 3 THEN e.source END AS source,
       CASE c.part
           WHEN 1 THEN o.topic
           WHEN 2 THEN d.topic
           WHEN 3 THEN e.topic END AS topic,
       CASE c.part
           WHEN 1 THEN o.key
           WHEN 2 THEN d.key
           WHEN 3 THEN e.key END AS key,
       CASE c.part
           WHEN 2 THEN d.subscriber
           WHEN 3 THEN e.subscriber END AS subscriber,
       CASE c.part
           WHEN 1 THEN CASE WHEN o.quarantined_at IS NOT NULL THEN 'quarantined'
                    WHEN CASE WHEN o.due_at IS NOT NULL THEN (extract(epoch FROM least(greatest(o.due_at, 'epoch'), '9999-12-01 00:00+00')) * 1000000)::bigint END > (SELECT (extract(epoch FROM statement_timestamp()) * 1000000)::bigint) THEN 'delayed'
                    ELSE 'waiting' END
           WHEN 2 THEN CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END
           WHEN 3 THEN CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END END AS state,
       CASE c.part
           WHEN 1 THEN 0
           WHEN 2 THEN d.attempts
           WHEN 3 THEN CASE WHEN e.outcome IN ('handled', 'duplicate') THEN e.attempts + 1 ELSE e.attempts END END AS attempts,
       CASE c.part
           WHEN 1 THEN o.last_error
           WHEN 2 THEN d.failures::json -> 0 ->> 'error'
           WHEN 3 THEN CASE WHEN e.outcome NOT IN ('handled', 'duplicate') THEN e.failures::json -> 0 ->> 'error' END END AS error,
       CASE c.part
           WHEN 1 THEN (extract(epoch FROM o.created_at) * 1000000)::bigint
           WHEN 2 THEN coalesce(d.created_at, d.sent_at)
           WHEN 3 THEN coalesce(e.created_at, e.sent_at) END AS sent_at,
       CASE c.part
           WHEN 1 THEN CASE WHEN o.due_at > o.created_at THEN CASE WHEN o.due_at IS NOT NULL THEN (extract(epoch FROM least(greatest(o.due_at, 'epoch'), '9999-12-01 00:00+00')) * 1000000)::bigint END END
           WHEN 2 THEN CASE WHEN d.created_at IS NOT NULL THEN d.sent_at ELSE NULL END
           WHEN 3 THEN CASE WHEN e.created_at IS NOT NULL THEN e.sent_at ELSE (SELECT a.due_at FROM sendoff.outbox_abort a WHERE a.id = e.id AND a.source = e.source AND a.sent_at = e.sent_at) END END AS due_at,
       CASE c.part
           WHEN 2 THEN CASE WHEN d.claim IS NULL AND d.state = 'retrying' THEN d.run_at END END AS retry_at,
       CASE c.part
           WHEN 2 THEN CASE WHEN d.claim IS NULL THEN d.started_at ELSE d.claimed_at END
           WHEN 3 THEN e.started_at END AS started_at,
       CASE c.part
           WHEN 1 THEN (extract(epoch FROM o.quarantined_at) * 1000000)::bigint
           WHEN 2 THEN d.quarantined_at
           WHEN 3 THEN e.ended_at END AS ended_at,
       CASE c.part
           WHEN 1 THEN (SELECT a.requested_at FROM sendoff.outbox_abort a WHERE a.id = o.id AND a.source = o.source AND a.sent_at = CASE WHEN o.due_at > o.created_at THEN CASE WHEN o.due_at IS NOT NULL THEN (extract(epoch FROM least(greatest(o.due_at, 'epoch'), '9999-12-01 00:00+00')) * 1000000)::bigint END ELSE (extract(epoch FROM o.created_at) * 1000000)::bigint END)
           WHEN 2 THEN (SELECT a.requested_at FROM sendoff.outbox_abort a WHERE a.id = d.id AND a.source = d.source AND a.sent_at = d.sent_at)
           WHEN 3 THEN (SELECT a.requested_at FROM sendoff.outbox_abort a WHERE a.id = e.id AND a.source = e.source AND a.sent_at = e.sent_at) END AS cancelled_at,
       CASE c.part
           WHEN 3 THEN (SELECT r.result FROM sendoff.outbox_result AS r WHERE e.outcome = 'handled' AND r.id = e.id AND r.source = e.source
                    AND r.subscriber = e.subscriber AND r.sent_at = e.sent_at ORDER BY r.kept_at + 0 DESC LIMIT 1) END AS result,
       CASE c.part
           WHEN 1 THEN CASE WHEN $7 THEN o.headers::text END
           WHEN 2 THEN CASE WHEN $7 THEN d.headers END END AS headers,
       CASE c.part
           WHEN 1 THEN CASE WHEN $7 THEN o.body END
           WHEN 2 THEN CASE WHEN $7 THEN d.body END END AS body,
       nullif(c.next, '0-0-0') AS next
FROM continued c
  LEFT JOIN LATERAL (SELECT * FROM sendoff.outbox AS o WHERE c.part = 1 AND o.seq = c.seq OFFSET 0) AS o ON true
  LEFT JOIN LATERAL (SELECT * FROM sendoff.outbox_delivery AS d WHERE c.part = 2 AND d.seq = c.seq OFFSET 0) AS d ON true
  LEFT JOIN LATERAL (SELECT * FROM sendoff.outbox_outcome AS e WHERE c.part = 3 AND e.seq = c.seq OFFSET 0) AS e ON true
WHERE c.part = 0 OR (c.stops = 0 AND c.place <= $6 AND c.bytes < 16777216)
ORDER BY c.place
$$;

CREATE OR REPLACE FUNCTION sendoff.outbox_count_messages(subscriber text DEFAULT NULL, topic text DEFAULT NULL, key text DEFAULT NULL)
    RETURNS TABLE (state text, messages bigint, is_capped integer)
    LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
AS $$
SELECT c.state, CAST(sum(c.messages) AS bigint) AS messages, CASE WHEN max(c.searched) = 10001 THEN 1 ELSE 0 END AS is_capped FROM (
    SELECT 'quarantined' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT o.seq, CASE WHEN ($2 IS NULL OR o.topic = $2) AND ($3 IS NULL OR o.key = $3) AND ('quarantined' IS NULL OR CASE WHEN o.quarantined_at IS NOT NULL THEN 'quarantined'
                    WHEN CASE WHEN o.due_at IS NOT NULL THEN (extract(epoch FROM least(greatest(o.due_at, 'epoch'), '9999-12-01 00:00+00')) * 1000000)::bigint END > (SELECT (extract(epoch FROM statement_timestamp()) * 1000000)::bigint) THEN 'delayed'
                    ELSE 'waiting' END = 'quarantined') AND substr(o.topic, 1, 9) <> '$sendoff.' AND ($1 IS NULL OR EXISTS (SELECT 1 FROM sendoff.outbox_subscriber s WHERE s.name = $1 AND CASE
                WHEN s.topic = o.topic THEN true
                WHEN replace(replace(s.topic, '*', ''), '>', '') = s.topic THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) < length(s.topic) - length(replace(s.topic, '.', '')) THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) > length(s.topic) - length(replace(s.topic, '.', '')) AND s.topic <> '>' AND right(s.topic, 2) <> '.>' THEN false
                ELSE NOT EXISTS (SELECT FROM unnest(string_to_array(s.topic, '.'), string_to_array(o.topic, '.')) AS t (wanted, token)
                                  WHERE t.wanted NOT IN ('*', '>') AND t.wanted <> t.token) END)) AND (SELECT 1 FROM sendoff.outbox_fanned_out m WHERE m.seq = o.seq AND m.created_at = (extract(epoch FROM o.created_at) * 1000000)::bigint) IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox AS o WHERE true AND o.quarantined_at IS NOT NULL AND o.seq < 9223372036854775807 ORDER BY o.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'quarantined' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN ($2 IS NULL OR d.topic = $2) AND ($3 IS NULL OR d.key = $3) AND ('quarantined' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'quarantined') AND ($1 IS NULL OR d.subscriber = $1) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_delivery AS d WHERE $3 IS NOT NULL AND (d.key, d.seq) < ($3, 9223372036854775807) AND d.key >= $3 ORDER BY d.key DESC, d.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'quarantined' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN ($2 IS NULL OR d.topic = $2) AND ($3 IS NULL OR d.key = $3) AND ('quarantined' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'quarantined') AND ($1 IS NULL OR d.subscriber = $1) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_delivery AS d WHERE $3 IS NULL AND $1 IS NOT NULL AND d.state = 'quarantined' AND (d.subscriber, d.seq) < ($1, 9223372036854775807) AND d.subscriber >= $1 ORDER BY d.subscriber DESC, d.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'quarantined' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN ($2 IS NULL OR d.topic = $2) AND ($3 IS NULL OR d.key = $3) AND ('quarantined' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'quarantined') AND ($1 IS NULL OR d.subscriber = $1) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_delivery AS d WHERE $3 IS NULL AND $1 IS NULL AND (d.state, d.seq) < ('quarantined', 9223372036854775807) AND d.state >= 'quarantined' ORDER BY d.state DESC, d.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'retrying' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN ($2 IS NULL OR d.topic = $2) AND ($3 IS NULL OR d.key = $3) AND ('retrying' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'retrying') AND ($1 IS NULL OR d.subscriber = $1) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_delivery AS d WHERE $3 IS NOT NULL AND (d.key, d.seq) < ($3, 9223372036854775807) AND d.key >= $3 ORDER BY d.key DESC, d.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'retrying' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN ($2 IS NULL OR d.topic = $2) AND ($3 IS NULL OR d.key = $3) AND ('retrying' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'retrying') AND ($1 IS NULL OR d.subscriber = $1) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_delivery AS d WHERE $3 IS NULL AND $1 IS NOT NULL AND d.state = 'retrying' AND (d.subscriber, d.seq) < ($1, 9223372036854775807) AND d.subscriber >= $1 ORDER BY d.subscriber DESC, d.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'retrying' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN ($2 IS NULL OR d.topic = $2) AND ($3 IS NULL OR d.key = $3) AND ('retrying' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'retrying') AND ($1 IS NULL OR d.subscriber = $1) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_delivery AS d WHERE $3 IS NULL AND $1 IS NULL AND (d.state, d.seq) < ('retrying', 9223372036854775807) AND d.state >= 'retrying' ORDER BY d.state DESC, d.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'running' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN ($2 IS NULL OR d.topic = $2) AND ($3 IS NULL OR d.key = $3) AND ('running' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'running') AND ($1 IS NULL OR d.subscriber = $1) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_delivery AS d WHERE $3 IS NOT NULL AND (d.key, d.seq) < ($3, 9223372036854775807) AND d.key >= $3 ORDER BY d.key DESC, d.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'running' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN ($2 IS NULL OR d.topic = $2) AND ($3 IS NULL OR d.key = $3) AND ('running' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'running') AND ($1 IS NULL OR d.subscriber = $1) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_delivery AS d WHERE $3 IS NULL AND d.claim IS NOT NULL AND d.seq + 0 < 9223372036854775807 ORDER BY d.seq + 0 DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'waiting' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT o.seq, CASE WHEN ($2 IS NULL OR o.topic = $2) AND ($3 IS NULL OR o.key = $3) AND ('waiting' IS NULL OR CASE WHEN o.quarantined_at IS NOT NULL THEN 'quarantined'
                    WHEN CASE WHEN o.due_at IS NOT NULL THEN (extract(epoch FROM least(greatest(o.due_at, 'epoch'), '9999-12-01 00:00+00')) * 1000000)::bigint END > (SELECT (extract(epoch FROM statement_timestamp()) * 1000000)::bigint) THEN 'delayed'
                    ELSE 'waiting' END = 'waiting') AND substr(o.topic, 1, 9) <> '$sendoff.' AND ($1 IS NULL OR EXISTS (SELECT 1 FROM sendoff.outbox_subscriber s WHERE s.name = $1 AND CASE
                WHEN s.topic = o.topic THEN true
                WHEN replace(replace(s.topic, '*', ''), '>', '') = s.topic THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) < length(s.topic) - length(replace(s.topic, '.', '')) THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) > length(s.topic) - length(replace(s.topic, '.', '')) AND s.topic <> '>' AND right(s.topic, 2) <> '.>' THEN false
                ELSE NOT EXISTS (SELECT FROM unnest(string_to_array(s.topic, '.'), string_to_array(o.topic, '.')) AS t (wanted, token)
                                  WHERE t.wanted NOT IN ('*', '>') AND t.wanted <> t.token) END)) AND (SELECT 1 FROM sendoff.outbox_fanned_out m WHERE m.seq = o.seq AND m.created_at = (extract(epoch FROM o.created_at) * 1000000)::bigint) IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox AS o WHERE NOT (SELECT count(*) FROM (SELECT seq FROM (SELECT w.seq FROM sendoff.outbox AS w WHERE due_at IS NULL AND retry_at IS NULL AND quarantined_at IS NULL AND NOT held LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff.outbox AS w WHERE (due_at IS NOT NULL OR retry_at IS NOT NULL) AND quarantined_at IS NULL AND NOT held AND lane = ANY (ARRAY(SELECT l.lane FROM sendoff.lane l)) AND coalesce(retry_at, due_at) <= statement_timestamp() LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff.outbox AS w WHERE held LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff.outbox AS w WHERE retry_at IS NOT NULL OR quarantined_at IS NOT NULL LIMIT 10001) w) u) < 10001 AND o.seq < 9223372036854775807 ORDER BY o.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'waiting' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT o.seq, CASE WHEN ($2 IS NULL OR o.topic = $2) AND ($3 IS NULL OR o.key = $3) AND ('waiting' IS NULL OR CASE WHEN o.quarantined_at IS NOT NULL THEN 'quarantined'
                    WHEN CASE WHEN o.due_at IS NOT NULL THEN (extract(epoch FROM least(greatest(o.due_at, 'epoch'), '9999-12-01 00:00+00')) * 1000000)::bigint END > (SELECT (extract(epoch FROM statement_timestamp()) * 1000000)::bigint) THEN 'delayed'
                    ELSE 'waiting' END = 'waiting') AND substr(o.topic, 1, 9) <> '$sendoff.' AND ($1 IS NULL OR EXISTS (SELECT 1 FROM sendoff.outbox_subscriber s WHERE s.name = $1 AND CASE
                WHEN s.topic = o.topic THEN true
                WHEN replace(replace(s.topic, '*', ''), '>', '') = s.topic THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) < length(s.topic) - length(replace(s.topic, '.', '')) THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) > length(s.topic) - length(replace(s.topic, '.', '')) AND s.topic <> '>' AND right(s.topic, 2) <> '.>' THEN false
                ELSE NOT EXISTS (SELECT FROM unnest(string_to_array(s.topic, '.'), string_to_array(o.topic, '.')) AS t (wanted, token)
                                  WHERE t.wanted NOT IN ('*', '>') AND t.wanted <> t.token) END)) AND (SELECT 1 FROM sendoff.outbox_fanned_out m WHERE m.seq = o.seq AND m.created_at = (extract(epoch FROM o.created_at) * 1000000)::bigint) IS NULL THEN 1 ELSE 0 END AS is_match
          FROM (SELECT seq FROM (SELECT w.seq FROM sendoff.outbox AS w WHERE due_at IS NULL AND retry_at IS NULL AND quarantined_at IS NULL AND NOT held LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff.outbox AS w WHERE (due_at IS NOT NULL OR retry_at IS NOT NULL) AND quarantined_at IS NULL AND NOT held AND lane = ANY (ARRAY(SELECT l.lane FROM sendoff.lane l)) AND coalesce(retry_at, due_at) <= statement_timestamp() LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff.outbox AS w WHERE held LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff.outbox AS w WHERE retry_at IS NOT NULL OR quarantined_at IS NOT NULL LIMIT 10001) w) u CROSS JOIN LATERAL (SELECT * FROM sendoff.outbox AS o WHERE o.seq = u.seq OFFSET 0) AS o WHERE (SELECT count(*) FROM (SELECT seq FROM (SELECT w.seq FROM sendoff.outbox AS w WHERE due_at IS NULL AND retry_at IS NULL AND quarantined_at IS NULL AND NOT held LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff.outbox AS w WHERE (due_at IS NOT NULL OR retry_at IS NOT NULL) AND quarantined_at IS NULL AND NOT held AND lane = ANY (ARRAY(SELECT l.lane FROM sendoff.lane l)) AND coalesce(retry_at, due_at) <= statement_timestamp() LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff.outbox AS w WHERE held LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff.outbox AS w WHERE retry_at IS NOT NULL OR quarantined_at IS NOT NULL LIMIT 10001) w) u) < 10001 AND u.seq < 9223372036854775807 ORDER BY u.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'waiting' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN ($2 IS NULL OR d.topic = $2) AND ($3 IS NULL OR d.key = $3) AND ('waiting' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'waiting') AND ($1 IS NULL OR d.subscriber = $1) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_delivery AS d WHERE $3 IS NOT NULL AND (d.key, d.seq) < ($3, 9223372036854775807) AND d.key >= $3 ORDER BY d.key DESC, d.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'waiting' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN ($2 IS NULL OR d.topic = $2) AND ($3 IS NULL OR d.key = $3) AND ('waiting' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'waiting') AND ($1 IS NULL OR d.subscriber = $1) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_delivery AS d WHERE $3 IS NULL AND $1 IS NOT NULL AND d.state = 'waiting' AND (d.subscriber, d.seq) < ($1, 9223372036854775807) AND d.subscriber >= $1 ORDER BY d.subscriber DESC, d.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'waiting' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN ($2 IS NULL OR d.topic = $2) AND ($3 IS NULL OR d.key = $3) AND ('waiting' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'waiting') AND ($1 IS NULL OR d.subscriber = $1) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_delivery AS d WHERE $3 IS NULL AND $1 IS NULL AND (d.state, d.seq) < ('waiting', 9223372036854775807) AND d.state >= 'waiting' ORDER BY d.state DESC, d.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'waiting' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN ($2 IS NULL OR d.topic = $2) AND ($3 IS NULL OR d.key = $3) AND ('waiting' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'waiting') AND ($1 IS NULL OR d.subscriber = $1) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_delivery AS d WHERE $3 IS NULL AND $1 IS NOT NULL AND d.state = 'parked' AND (d.subscriber, d.seq) < ($1, 9223372036854775807) AND d.subscriber >= $1 ORDER BY d.subscriber DESC, d.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'waiting' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN ($2 IS NULL OR d.topic = $2) AND ($3 IS NULL OR d.key = $3) AND ('waiting' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'waiting') AND ($1 IS NULL OR d.subscriber = $1) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_delivery AS d WHERE $3 IS NULL AND $1 IS NULL AND (d.state, d.seq) < ('parked', 9223372036854775807) AND d.state >= 'parked' ORDER BY d.state DESC, d.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'delayed' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT o.seq, CASE WHEN ($2 IS NULL OR o.topic = $2) AND ($3 IS NULL OR o.key = $3) AND ('delayed' IS NULL OR CASE WHEN o.quarantined_at IS NOT NULL THEN 'quarantined'
                    WHEN CASE WHEN o.due_at IS NOT NULL THEN (extract(epoch FROM least(greatest(o.due_at, 'epoch'), '9999-12-01 00:00+00')) * 1000000)::bigint END > (SELECT (extract(epoch FROM statement_timestamp()) * 1000000)::bigint) THEN 'delayed'
                    ELSE 'waiting' END = 'delayed') AND substr(o.topic, 1, 9) <> '$sendoff.' AND ($1 IS NULL OR EXISTS (SELECT 1 FROM sendoff.outbox_subscriber s WHERE s.name = $1 AND CASE
                WHEN s.topic = o.topic THEN true
                WHEN replace(replace(s.topic, '*', ''), '>', '') = s.topic THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) < length(s.topic) - length(replace(s.topic, '.', '')) THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) > length(s.topic) - length(replace(s.topic, '.', '')) AND s.topic <> '>' AND right(s.topic, 2) <> '.>' THEN false
                ELSE NOT EXISTS (SELECT FROM unnest(string_to_array(s.topic, '.'), string_to_array(o.topic, '.')) AS t (wanted, token)
                                  WHERE t.wanted NOT IN ('*', '>') AND t.wanted <> t.token) END)) AND (SELECT 1 FROM sendoff.outbox_fanned_out m WHERE m.seq = o.seq AND m.created_at = (extract(epoch FROM o.created_at) * 1000000)::bigint) IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox AS o WHERE true AND o.seq < 9223372036854775807 ORDER BY o.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'discarded' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT e.seq, CASE WHEN ($2 IS NULL OR e.topic = $2) AND ($3 IS NULL OR e.key = $3) AND ('discarded' IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = 'discarded') AND ($1 IS NULL OR e.subscriber = $1) THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_outcome AS e WHERE $3 IS NOT NULL AND (e.key, e.seq) < ($3, 9223372036854775807) AND e.key >= $3 ORDER BY e.key DESC, e.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'discarded' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT e.seq, CASE WHEN ($2 IS NULL OR e.topic = $2) AND ($3 IS NULL OR e.key = $3) AND ('discarded' IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = 'discarded') AND ($1 IS NULL OR e.subscriber = $1) THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_outcome AS e WHERE $3 IS NULL AND e.outcome IN ('discarded', 'skipped', 'superseded') AND (e.outcome, e.seq) < ('discarded', 9223372036854775807) AND e.outcome >= 'discarded' ORDER BY e.outcome DESC, e.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'skipped' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT e.seq, CASE WHEN ($2 IS NULL OR e.topic = $2) AND ($3 IS NULL OR e.key = $3) AND ('skipped' IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = 'skipped') AND ($1 IS NULL OR e.subscriber = $1) THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_outcome AS e WHERE $3 IS NOT NULL AND (e.key, e.seq) < ($3, 9223372036854775807) AND e.key >= $3 ORDER BY e.key DESC, e.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'skipped' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT e.seq, CASE WHEN ($2 IS NULL OR e.topic = $2) AND ($3 IS NULL OR e.key = $3) AND ('skipped' IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = 'skipped') AND ($1 IS NULL OR e.subscriber = $1) THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_outcome AS e WHERE $3 IS NULL AND e.outcome IN ('discarded', 'skipped', 'superseded') AND (e.outcome, e.seq) < ('skipped', 9223372036854775807) AND e.outcome >= 'skipped' ORDER BY e.outcome DESC, e.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'superseded' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT e.seq, CASE WHEN ($2 IS NULL OR e.topic = $2) AND ($3 IS NULL OR e.key = $3) AND ('superseded' IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = 'superseded') AND ($1 IS NULL OR e.subscriber = $1) THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_outcome AS e WHERE $3 IS NOT NULL AND (e.key, e.seq) < ($3, 9223372036854775807) AND e.key >= $3 ORDER BY e.key DESC, e.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'superseded' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT e.seq, CASE WHEN ($2 IS NULL OR e.topic = $2) AND ($3 IS NULL OR e.key = $3) AND ('superseded' IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = 'superseded') AND ($1 IS NULL OR e.subscriber = $1) THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_outcome AS e WHERE $3 IS NULL AND e.outcome IN ('discarded', 'skipped', 'superseded') AND (e.outcome, e.seq) < ('superseded', 9223372036854775807) AND e.outcome >= 'superseded' ORDER BY e.outcome DESC, e.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'handled' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT e.seq, CASE WHEN ($2 IS NULL OR e.topic = $2) AND ($3 IS NULL OR e.key = $3) AND ('handled' IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = 'handled') AND ($1 IS NULL OR e.subscriber = $1) THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_outcome AS e WHERE $3 IS NOT NULL AND (e.key, e.seq) < ($3, 9223372036854775807) AND e.key >= $3 ORDER BY e.key DESC, e.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'handled' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT e.seq, CASE WHEN ($2 IS NULL OR e.topic = $2) AND ($3 IS NULL OR e.key = $3) AND ('handled' IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = 'handled') AND ($1 IS NULL OR e.subscriber = $1) THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_outcome AS e WHERE $3 IS NULL AND $1 IS NOT NULL AND (e.subscriber, e.seq) < ($1, 9223372036854775807) AND e.subscriber >= $1 ORDER BY e.subscriber DESC, e.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'handled' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT e.seq, CASE WHEN ($2 IS NULL OR e.topic = $2) AND ($3 IS NULL OR e.key = $3) AND ('handled' IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = 'handled') AND ($1 IS NULL OR e.subscriber = $1) THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_outcome AS e WHERE $3 IS NULL AND $1 IS NULL AND $2 IS NOT NULL AND (e.topic, e.seq) < ($2, 9223372036854775807) AND e.topic >= $2 ORDER BY e.topic DESC, e.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'handled' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT e.seq, CASE WHEN ($2 IS NULL OR e.topic = $2) AND ($3 IS NULL OR e.key = $3) AND ('handled' IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = 'handled') AND ($1 IS NULL OR e.subscriber = $1) THEN 1 ELSE 0 END AS is_match
          FROM sendoff.outbox_outcome AS e WHERE $3 IS NULL AND $1 IS NULL AND $2 IS NULL AND e.seq < 9223372036854775807 ORDER BY e.seq DESC LIMIT 10001
    ) s
) c GROUP BY c.state ORDER BY CASE c.state WHEN 'quarantined' THEN 0 WHEN 'retrying' THEN 1 WHEN 'running' THEN 2 WHEN 'waiting' THEN 3 WHEN 'delayed' THEN 4 WHEN 'discarded' THEN 5 WHEN 'skipped' THEN 6 WHEN 'superseded' THEN 7 WHEN 'handled' THEN 8 WHEN 'unknown' THEN 9 END
$$;

CREATE OR REPLACE FUNCTION sendoff.outbox_message_details(id text, source text DEFAULT 'sql', with_bodies boolean DEFAULT false)
    RETURNS TABLE (id text, source text, topic text, key text, subscriber text, state text, attempts bigint, error text, sent_at bigint, due_at bigint, retry_at bigint, started_at bigint, ended_at bigint, cancelled_at bigint, result text, headers text, body bytea)
    LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
AS $$
SELECT sendoff.outbox_check_listing(NULL, NULL, 1, $3);
SELECT CASE c.part
           WHEN 1 THEN o.id
           WHEN 2 THEN d.id
           WHEN 3 THEN e.id
           WHEN 4 THEN t.id END AS id,
       CASE c.part
           WHEN 1 THEN o.source
           WHEN 2 THEN d.source
           WHEN 3 THEN e.source
           WHEN 4 THEN t.source END AS source,
       CASE c.part
           WHEN 1 THEN o.topic
           WHEN 2 THEN d.topic
           WHEN 3 THEN e.topic
           WHEN 4 THEN t.topic END AS topic,
       CASE c.part
           WHEN 1 THEN o.key
           WHEN 2 THEN d.key
           WHEN 3 THEN e.key
           WHEN 4 THEN t.key END AS key,
       CASE c.part
           WHEN 2 THEN d.subscriber
           WHEN 3 THEN e.subscriber END AS subscriber,
       CASE c.part
           WHEN 1 THEN CASE WHEN o.quarantined_at IS NOT NULL THEN 'quarantined'
                    WHEN CASE WHEN o.due_at IS NOT NULL THEN (extract(epoch FROM least(greatest(o.due_at, 'epoch'), '9999-12-01 00:00+00')) * 1000000)::bigint END > (SELECT (extract(epoch FROM statement_timestamp()) * 1000000)::bigint) THEN 'delayed'
                    ELSE 'waiting' END
           WHEN 2 THEN CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END
           WHEN 3 THEN CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END
           WHEN 4 THEN 'skipped' END AS state,
       CASE c.part
           WHEN 1 THEN 0
           WHEN 2 THEN d.attempts
           WHEN 3 THEN CASE WHEN e.outcome IN ('handled', 'duplicate') THEN e.attempts + 1 ELSE e.attempts END
           WHEN 4 THEN 0 END AS attempts,
       CASE c.part
           WHEN 1 THEN o.last_error
           WHEN 2 THEN d.failures::json -> 0 ->> 'error'
           WHEN 3 THEN CASE WHEN e.outcome NOT IN ('handled', 'duplicate') THEN e.failures::json -> 0 ->> 'error' END END AS error,
       CASE c.part
           WHEN 1 THEN (extract(epoch FROM o.created_at) * 1000000)::bigint
           WHEN 2 THEN coalesce(d.created_at, d.sent_at)
           WHEN 3 THEN coalesce(e.created_at, e.sent_at)
           WHEN 4 THEN t.sent_at END AS sent_at,
       CASE c.part
           WHEN 1 THEN CASE WHEN o.due_at > o.created_at THEN CASE WHEN o.due_at IS NOT NULL THEN (extract(epoch FROM least(greatest(o.due_at, 'epoch'), '9999-12-01 00:00+00')) * 1000000)::bigint END END
           WHEN 2 THEN CASE WHEN d.created_at IS NOT NULL THEN d.sent_at ELSE NULL END
           WHEN 3 THEN CASE WHEN e.created_at IS NOT NULL THEN e.sent_at ELSE (SELECT a.due_at FROM sendoff.outbox_abort a WHERE a.id = e.id AND a.source = e.source AND a.sent_at = e.sent_at) END
           WHEN 4 THEN t.due_at END AS due_at,
       CASE c.part
           WHEN 2 THEN CASE WHEN d.claim IS NULL AND d.state = 'retrying' THEN d.run_at END END AS retry_at,
       CASE c.part
           WHEN 2 THEN CASE WHEN d.claim IS NULL THEN d.started_at ELSE d.claimed_at END
           WHEN 3 THEN e.started_at END AS started_at,
       CASE c.part
           WHEN 1 THEN (extract(epoch FROM o.quarantined_at) * 1000000)::bigint
           WHEN 2 THEN d.quarantined_at
           WHEN 3 THEN e.ended_at
           WHEN 4 THEN t.requested_at END AS ended_at,
       CASE c.part
           WHEN 1 THEN (SELECT a.requested_at FROM sendoff.outbox_abort a WHERE a.id = o.id AND a.source = o.source AND a.sent_at = CASE WHEN o.due_at > o.created_at THEN CASE WHEN o.due_at IS NOT NULL THEN (extract(epoch FROM least(greatest(o.due_at, 'epoch'), '9999-12-01 00:00+00')) * 1000000)::bigint END ELSE (extract(epoch FROM o.created_at) * 1000000)::bigint END)
           WHEN 2 THEN (SELECT a.requested_at FROM sendoff.outbox_abort a WHERE a.id = d.id AND a.source = d.source AND a.sent_at = d.sent_at)
           WHEN 3 THEN (SELECT a.requested_at FROM sendoff.outbox_abort a WHERE a.id = e.id AND a.source = e.source AND a.sent_at = e.sent_at)
           WHEN 4 THEN t.requested_at END AS cancelled_at,
       CASE c.part
           WHEN 3 THEN (SELECT r.result FROM sendoff.outbox_result AS r WHERE e.outcome = 'handled' AND r.id = e.id AND r.source = e.source
                    AND r.subscriber = e.subscriber AND r.sent_at = e.sent_at ORDER BY r.kept_at + 0 DESC LIMIT 1) END AS result,
       CASE c.part
           WHEN 1 THEN CASE WHEN $3 THEN o.headers::text END
           WHEN 2 THEN CASE WHEN $3 THEN d.headers END END AS headers,
       CASE c.part
           WHEN 1 THEN CASE WHEN $3 THEN o.body END
           WHEN 2 THEN CASE WHEN $3 THEN d.body END END AS body
FROM (SELECT c.*, row_number() OVER (PARTITION BY c.subscriber ORDER BY c.part, c.seq DESC) AS recency FROM (
    SELECT 1 AS part, o.seq, '' AS subscriber, CASE WHEN o.quarantined_at IS NOT NULL THEN 'quarantined'
                    WHEN CASE WHEN o.due_at IS NOT NULL THEN (extract(epoch FROM least(greatest(o.due_at, 'epoch'), '9999-12-01 00:00+00')) * 1000000)::bigint END > (SELECT (extract(epoch FROM statement_timestamp()) * 1000000)::bigint) THEN 'delayed'
                    ELSE 'waiting' END AS state FROM sendoff.outbox AS o WHERE o.seq = (SELECT seq FROM sendoff.message_key WHERE id = $1 AND source = $2) AND o.id = $1 AND o.source = $2 AND (SELECT 1 FROM sendoff.outbox_fanned_out m WHERE m.seq = o.seq AND m.created_at = (extract(epoch FROM o.created_at) * 1000000)::bigint) IS NULL
    UNION ALL SELECT 2, d.seq, d.subscriber, CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END FROM sendoff.outbox_delivery AS d WHERE d.id = $1 AND d.source = $2 AND d.give_up IS NULL
    UNION ALL SELECT 3, e.seq, e.subscriber, CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END FROM sendoff.outbox_outcome AS e WHERE e.id = $1 AND e.source = $2
    UNION ALL SELECT 4, t.sent_at, '', 'skipped' FROM sendoff.outbox_abort t WHERE t.id = $1 AND t.source = $2 AND t.is_deleted = 1 AND (SELECT 1 FROM sendoff.outbox_outcome AS e WHERE e.id = t.id AND e.source = t.source AND e.sent_at > t.sent_at LIMIT 1) IS NULL AND t.settled_at + 0 = 0
) c) c
  LEFT JOIN LATERAL (SELECT * FROM sendoff.outbox AS o WHERE c.part = 1 AND o.seq = c.seq OFFSET 0) AS o ON true
  LEFT JOIN LATERAL (SELECT * FROM sendoff.outbox_delivery AS d WHERE c.part = 2 AND d.seq = c.seq OFFSET 0) AS d ON true
  LEFT JOIN LATERAL (SELECT * FROM sendoff.outbox_outcome AS e WHERE c.part = 3 AND e.seq = c.seq OFFSET 0) AS e ON true
  LEFT JOIN LATERAL (SELECT * FROM sendoff.outbox_abort AS t WHERE c.part = 4 AND t.id = $1 AND t.source = $2 AND t.sent_at = c.seq OFFSET 0) AS t ON true
WHERE c.recency = 1
ORDER BY CASE c.state WHEN 'quarantined' THEN 0 WHEN 'retrying' THEN 1 WHEN 'running' THEN 2 WHEN 'waiting' THEN 3 WHEN 'delayed' THEN 4 WHEN 'discarded' THEN 5 WHEN 'skipped' THEN 6 WHEN 'superseded' THEN 7 WHEN 'handled' THEN 8 WHEN 'unknown' THEN 9 END, c.subscriber
$$;

CREATE OR REPLACE FUNCTION sendoff.outbox_abort(id text, source text DEFAULT 'sql') RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
AS $$
#variable_conflict use_column
DECLARE
    message record;
    was_delayed boolean;
BEGIN
    -- The search comes first, because it must see a delayed message before that is deleted.
    FOR message IN
SELECT m.sent_at, max(m.created_at) AS created_at, max(m.message_seq) AS message_seq, max(m.topic) AS topic, max(m.key) AS key FROM (
    SELECT CASE WHEN o.due_at > o.created_at THEN CASE WHEN o.due_at IS NOT NULL THEN (extract(epoch FROM least(greatest(o.due_at, 'epoch'), '9999-12-01 00:00+00')) * 1000000)::bigint END ELSE (extract(epoch FROM o.created_at) * 1000000)::bigint END AS sent_at, (extract(epoch FROM o.created_at) * 1000000)::bigint AS created_at, o.seq AS message_seq, o.topic, coalesce(o.key, '') AS key
      FROM sendoff.outbox AS o WHERE o.seq = (SELECT seq FROM sendoff.message_key WHERE id = $1 AND source = $2) AND o.id = $1 AND o.source = $2 AND (SELECT 1 FROM sendoff.outbox_fanned_out m WHERE m.seq = o.seq AND m.created_at = (extract(epoch FROM o.created_at) * 1000000)::bigint) IS NULL AND substr(o.topic, 1, 9) <> '$sendoff.'
       AND (EXISTS (SELECT 1 FROM sendoff.outbox_subscriber s WHERE replace(s.name, '.', '') = s.name AND CASE
                WHEN s.topic = o.topic THEN true
                WHEN replace(replace(s.topic, '*', ''), '>', '') = s.topic THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) < length(s.topic) - length(replace(s.topic, '.', '')) THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) > length(s.topic) - length(replace(s.topic, '.', '')) AND s.topic <> '>' AND right(s.topic, 2) <> '.>' THEN false
                ELSE NOT EXISTS (SELECT FROM unnest(string_to_array(s.topic, '.'), string_to_array(o.topic, '.')) AS t (wanted, token)
                                  WHERE t.wanted NOT IN ('*', '>') AND t.wanted <> t.token) END)
            OR NOT EXISTS (SELECT 1 FROM sendoff.outbox_subscriber) AND NOT EXISTS (SELECT 1 FROM sendoff.relay) AND NOT EXISTS (SELECT 1 FROM sendoff.total WHERE published > 0) AND NOT EXISTS (SELECT 1 FROM sendoff.tally WHERE published > 0))
    UNION ALL SELECT d.sent_at, 0, 0, '', '' FROM sendoff.outbox_delivery AS d WHERE d.id = $1 AND d.source = $2 AND d.give_up IS NULL
) m GROUP BY m.sent_at
    LOOP
        was_delayed := coalesce(was_delayed, sendoff.cancel($1, $2));
INSERT INTO sendoff.outbox_abort (id, source, sent_at, due_at, is_deleted, requested_at, message_seq, topic, key)
SELECT $1, $2, CASE WHEN m.message_seq > 0 AND was_delayed::integer = 1 THEN m.created_at ELSE m.sent_at END,
       CASE WHEN m.message_seq > 0 AND was_delayed::integer = 1 THEN m.sent_at END, CASE WHEN m.message_seq > 0 AND was_delayed::integer = 1 THEN 1 ELSE 0 END,
       (SELECT (extract(epoch FROM statement_timestamp()) * 1000000)::bigint), m.message_seq, m.topic, nullif(m.key, '')
  FROM (SELECT message.sent_at, message.created_at, message.message_seq, message.topic, message.key) m WHERE true
ON CONFLICT DO NOTHING;
    END LOOP;
    RETURN CASE WHEN FOUND THEN true ELSE sendoff.cancel($1, $2) END;
END $$;

CREATE OR REPLACE FUNCTION sendoff.delivery_keep_result(seq bigint, claim bigint, result text) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
AS $$
#variable_conflict use_column
BEGIN
INSERT INTO sendoff.outbox_result (seq, id, source, subscriber, sent_at, kept_at, result)
SELECT d.seq, d.id, d.source, d.subscriber, d.sent_at, (SELECT (extract(epoch FROM statement_timestamp()) * 1000000)::bigint), $3
  FROM sendoff.outbox_delivery AS d WHERE d.seq = $1 AND abs(d.claim) = $2 AND d.give_up IS NULL
ON CONFLICT (seq) DO UPDATE SET id = excluded.id, source = excluded.source, subscriber = excluded.subscriber, sent_at = excluded.sent_at, kept_at = excluded.kept_at, result = excluded.result;
END $$;
