WITH found AS (
    SELECT 0 AS part, 0 AS seq, 1 AS is_stop
    UNION ALL SELECT 1, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT o.seq, CASE WHEN (:topic IS NULL OR o.topic = :topic) AND (:key IS NULL OR o.`key` = :key) AND (:state IS NULL OR CASE WHEN o.quarantined_at IS NOT NULL THEN 'quarantined'
                    WHEN o.due_at > TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) THEN 'delayed'
                    ELSE 'waiting' END = :state) AND substr(o.topic, 1, 9) <> '$sendoff.' AND (:subscriber IS NULL OR EXISTS (SELECT 1 FROM sendoff_outbox_subscriber s WHERE s.name = :subscriber AND CASE
                WHEN s.topic = o.topic THEN true
                WHEN replace(replace(s.topic, '*', ''), '>', '') = s.topic THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) < length(s.topic) - length(replace(s.topic, '.', '')) THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) > length(s.topic) - length(replace(s.topic, '.', '')) AND s.topic <> '>' AND right(s.topic, 2) <> '.>' THEN false
                ELSE concat('.', substring_index(o.topic, '.', length(s.topic) - length(replace(s.topic, '.', '')) + 1), '.') LIKE replace(replace(replace(replace(replace(replace(concat('.', s.topic, '.'), '!', '!!'), '_', '!_'), char(37), concat('!', char(37))), '.*.', concat('.', char(37), '.')), '.*.', concat('.', char(37), '.')), '.>.', concat('.', char(37), '.')) ESCAPE '!' END)) AND (SELECT 1 FROM sendoff_outbox_fanned_out m WHERE m.seq = o.seq AND m.created_at = o.created_at) IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox AS o FORCE INDEX (PRIMARY) WHERE (:state IS NULL OR :state IN ('delayed')) AND o.seq < coalesce(CAST(substring_index(substring_index(:after, '-', 1), '-', -1) AS SIGNED), 999999999999999999) ORDER BY o.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 1, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT o.seq, CASE WHEN (:topic IS NULL OR o.topic = :topic) AND (:key IS NULL OR o.`key` = :key) AND (:state IS NULL OR CASE WHEN o.quarantined_at IS NOT NULL THEN 'quarantined'
                    WHEN o.due_at > TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) THEN 'delayed'
                    ELSE 'waiting' END = :state) AND substr(o.topic, 1, 9) <> '$sendoff.' AND (:subscriber IS NULL OR EXISTS (SELECT 1 FROM sendoff_outbox_subscriber s WHERE s.name = :subscriber AND CASE
                WHEN s.topic = o.topic THEN true
                WHEN replace(replace(s.topic, '*', ''), '>', '') = s.topic THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) < length(s.topic) - length(replace(s.topic, '.', '')) THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) > length(s.topic) - length(replace(s.topic, '.', '')) AND s.topic <> '>' AND right(s.topic, 2) <> '.>' THEN false
                ELSE concat('.', substring_index(o.topic, '.', length(s.topic) - length(replace(s.topic, '.', '')) + 1), '.') LIKE replace(replace(replace(replace(replace(replace(concat('.', s.topic, '.'), '!', '!!'), '_', '!_'), char(37), concat('!', char(37))), '.*.', concat('.', char(37), '.')), '.*.', concat('.', char(37), '.')), '.>.', concat('.', char(37), '.')) ESCAPE '!' END)) AND (SELECT 1 FROM sendoff_outbox_fanned_out m WHERE m.seq = o.seq AND m.created_at = o.created_at) IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox AS o FORCE INDEX (PRIMARY) WHERE :state IN ('waiting') AND NOT (SELECT count(*) FROM (SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w FORCE INDEX (queue) WHERE state IN ('ready', 'held', 'parked') LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w FORCE INDEX (queue) WHERE state = 'waiting' AND place <= CASE WHEN :subscriber IS NULL THEN 9223372036854775807 ELSE TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) END LIMIT 10001) w) u) < 10001 AND o.seq < coalesce(CAST(substring_index(substring_index(:after, '-', 1), '-', -1) AS SIGNED), 999999999999999999) ORDER BY o.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 1, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT o.seq, CASE WHEN (:topic IS NULL OR o.topic = :topic) AND (:key IS NULL OR o.`key` = :key) AND (:state IS NULL OR CASE WHEN o.quarantined_at IS NOT NULL THEN 'quarantined'
                    WHEN o.due_at > TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) THEN 'delayed'
                    ELSE 'waiting' END = :state) AND substr(o.topic, 1, 9) <> '$sendoff.' AND (:subscriber IS NULL OR EXISTS (SELECT 1 FROM sendoff_outbox_subscriber s WHERE s.name = :subscriber AND CASE
                WHEN s.topic = o.topic THEN true
                WHEN replace(replace(s.topic, '*', ''), '>', '') = s.topic THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) < length(s.topic) - length(replace(s.topic, '.', '')) THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) > length(s.topic) - length(replace(s.topic, '.', '')) AND s.topic <> '>' AND right(s.topic, 2) <> '.>' THEN false
                ELSE concat('.', substring_index(o.topic, '.', length(s.topic) - length(replace(s.topic, '.', '')) + 1), '.') LIKE replace(replace(replace(replace(replace(replace(concat('.', s.topic, '.'), '!', '!!'), '_', '!_'), char(37), concat('!', char(37))), '.*.', concat('.', char(37), '.')), '.*.', concat('.', char(37), '.')), '.>.', concat('.', char(37), '.')) ESCAPE '!' END)) AND (SELECT 1 FROM sendoff_outbox_fanned_out m WHERE m.seq = o.seq AND m.created_at = o.created_at) IS NULL THEN 1 ELSE 0 END AS is_match
          FROM (SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w FORCE INDEX (queue) WHERE state IN ('ready', 'held', 'parked') LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w FORCE INDEX (queue) WHERE state = 'waiting' AND place <= CASE WHEN :subscriber IS NULL THEN 9223372036854775807 ELSE TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) END LIMIT 10001) w) u STRAIGHT_JOIN sendoff_outbox AS o FORCE INDEX (PRIMARY) ON o.seq = u.seq WHERE :state IN ('waiting') AND (SELECT count(*) FROM (SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w FORCE INDEX (queue) WHERE state IN ('ready', 'held', 'parked') LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w FORCE INDEX (queue) WHERE state = 'waiting' AND place <= CASE WHEN :subscriber IS NULL THEN 9223372036854775807 ELSE TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) END LIMIT 10001) w) u) < 10001 AND u.seq < coalesce(CAST(substring_index(substring_index(:after, '-', 1), '-', -1) AS SIGNED), 999999999999999999) ORDER BY u.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 1, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT o.seq, CASE WHEN (:topic IS NULL OR o.topic = :topic) AND (:key IS NULL OR o.`key` = :key) AND (:state IS NULL OR CASE WHEN o.quarantined_at IS NOT NULL THEN 'quarantined'
                    WHEN o.due_at > TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) THEN 'delayed'
                    ELSE 'waiting' END = :state) AND substr(o.topic, 1, 9) <> '$sendoff.' AND (:subscriber IS NULL OR EXISTS (SELECT 1 FROM sendoff_outbox_subscriber s WHERE s.name = :subscriber AND CASE
                WHEN s.topic = o.topic THEN true
                WHEN replace(replace(s.topic, '*', ''), '>', '') = s.topic THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) < length(s.topic) - length(replace(s.topic, '.', '')) THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) > length(s.topic) - length(replace(s.topic, '.', '')) AND s.topic <> '>' AND right(s.topic, 2) <> '.>' THEN false
                ELSE concat('.', substring_index(o.topic, '.', length(s.topic) - length(replace(s.topic, '.', '')) + 1), '.') LIKE replace(replace(replace(replace(replace(replace(concat('.', s.topic, '.'), '!', '!!'), '_', '!_'), char(37), concat('!', char(37))), '.*.', concat('.', char(37), '.')), '.*.', concat('.', char(37), '.')), '.>.', concat('.', char(37), '.')) ESCAPE '!' END)) AND (SELECT 1 FROM sendoff_outbox_fanned_out m WHERE m.seq = o.seq AND m.created_at = o.created_at) IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox AS o FORCE INDEX (queue) WHERE :state IN ('quarantined') AND o.state = 'quarantined' AND o.place = 0 AND o.seq < coalesce(CAST(substring_index(substring_index(:after, '-', 1), '-', -1) AS SIGNED), 999999999999999999) ORDER BY o.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 2, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND (:state IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = :state) AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d FORCE INDEX (by_key) WHERE (:state IS NULL OR :state IN ('quarantined', 'retrying', 'running', 'waiting')) AND :key IS NOT NULL AND d.`key` = :key AND d.seq < coalesce(CAST(substring_index(substring_index(:after, '-', 2), '-', -1) AS SIGNED), 999999999999999999) ORDER BY d.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 2, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND (:state IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = :state) AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d FORCE INDEX (by_claim) WHERE :state IN ('running') AND :key IS NULL AND d.claim IS NOT NULL AND d.seq + 0 < coalesce(CAST(substring_index(substring_index(:after, '-', 2), '-', -1) AS SIGNED), 999999999999999999) ORDER BY d.seq + 0 DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 2, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND (:state IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = :state) AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d FORCE INDEX (by_subscriber) WHERE (:state IS NULL OR :state IN ('waiting')) AND :key IS NULL AND :subscriber IS NOT NULL AND d.state = 'waiting' AND d.subscriber = :subscriber AND d.seq < coalesce(CAST(substring_index(substring_index(:after, '-', 2), '-', -1) AS SIGNED), 999999999999999999) ORDER BY d.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 2, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND (:state IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = :state) AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d FORCE INDEX (by_state) WHERE (:state IS NULL OR :state IN ('waiting')) AND :key IS NULL AND :subscriber IS NULL AND d.state = 'waiting' AND d.seq < coalesce(CAST(substring_index(substring_index(:after, '-', 2), '-', -1) AS SIGNED), 999999999999999999) ORDER BY d.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 2, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND (:state IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = :state) AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d FORCE INDEX (by_subscriber) WHERE (:state IS NULL OR :state IN ('waiting')) AND :key IS NULL AND :subscriber IS NOT NULL AND d.state = 'parked' AND d.subscriber = :subscriber AND d.seq < coalesce(CAST(substring_index(substring_index(:after, '-', 2), '-', -1) AS SIGNED), 999999999999999999) ORDER BY d.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 2, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND (:state IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = :state) AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d FORCE INDEX (by_state) WHERE (:state IS NULL OR :state IN ('waiting')) AND :key IS NULL AND :subscriber IS NULL AND d.state = 'parked' AND d.seq < coalesce(CAST(substring_index(substring_index(:after, '-', 2), '-', -1) AS SIGNED), 999999999999999999) ORDER BY d.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 2, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND (:state IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = :state) AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d FORCE INDEX (by_subscriber) WHERE (:state IS NULL OR :state IN ('retrying')) AND :key IS NULL AND :subscriber IS NOT NULL AND d.state = 'retrying' AND d.subscriber = :subscriber AND d.seq < coalesce(CAST(substring_index(substring_index(:after, '-', 2), '-', -1) AS SIGNED), 999999999999999999) ORDER BY d.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 2, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND (:state IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = :state) AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d FORCE INDEX (by_state) WHERE (:state IS NULL OR :state IN ('retrying')) AND :key IS NULL AND :subscriber IS NULL AND d.state = 'retrying' AND d.seq < coalesce(CAST(substring_index(substring_index(:after, '-', 2), '-', -1) AS SIGNED), 999999999999999999) ORDER BY d.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 2, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND (:state IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = :state) AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d FORCE INDEX (by_subscriber) WHERE (:state IS NULL OR :state IN ('quarantined')) AND :key IS NULL AND :subscriber IS NOT NULL AND d.state = 'quarantined' AND d.subscriber = :subscriber AND d.seq < coalesce(CAST(substring_index(substring_index(:after, '-', 2), '-', -1) AS SIGNED), 999999999999999999) ORDER BY d.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 2, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND (:state IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = :state) AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d FORCE INDEX (by_state) WHERE (:state IS NULL OR :state IN ('quarantined')) AND :key IS NULL AND :subscriber IS NULL AND d.state = 'quarantined' AND d.seq < coalesce(CAST(substring_index(substring_index(:after, '-', 2), '-', -1) AS SIGNED), 999999999999999999) ORDER BY d.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 3, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT e.seq, CASE WHEN (:topic IS NULL OR e.topic = :topic) AND (:key IS NULL OR e.`key` = :key) AND (:state IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = :state) AND (:subscriber IS NULL OR e.subscriber = :subscriber) THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_outcome AS e FORCE INDEX (by_key) WHERE (:state IS NULL OR :state IN ('discarded', 'skipped', 'superseded', 'handled')) AND :key IS NOT NULL AND e.`key` = :key AND e.seq < coalesce(CAST(substring_index(substring_index(:after, '-', 3), '-', -1) AS SIGNED), 999999999999999999) ORDER BY e.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 3, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT e.seq, CASE WHEN (:topic IS NULL OR e.topic = :topic) AND (:key IS NULL OR e.`key` = :key) AND (:state IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = :state) AND (:subscriber IS NULL OR e.subscriber = :subscriber) THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_outcome AS e FORCE INDEX (by_subscriber) WHERE (:state IS NULL OR :state IN ('handled')) AND :key IS NULL AND :subscriber IS NOT NULL AND e.subscriber = :subscriber AND e.seq < coalesce(CAST(substring_index(substring_index(:after, '-', 3), '-', -1) AS SIGNED), 999999999999999999) ORDER BY e.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 3, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT e.seq, CASE WHEN (:topic IS NULL OR e.topic = :topic) AND (:key IS NULL OR e.`key` = :key) AND (:state IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = :state) AND (:subscriber IS NULL OR e.subscriber = :subscriber) THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_outcome AS e FORCE INDEX (by_topic) WHERE (:state IS NULL OR :state IN ('handled')) AND :key IS NULL AND :subscriber IS NULL AND :topic IS NOT NULL AND e.topic = :topic AND e.seq < coalesce(CAST(substring_index(substring_index(:after, '-', 3), '-', -1) AS SIGNED), 999999999999999999) ORDER BY e.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 3, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT e.seq, CASE WHEN (:topic IS NULL OR e.topic = :topic) AND (:key IS NULL OR e.`key` = :key) AND (:state IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = :state) AND (:subscriber IS NULL OR e.subscriber = :subscriber) THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_outcome AS e FORCE INDEX (PRIMARY) WHERE (:state IS NULL OR :state IN ('handled')) AND :key IS NULL AND :subscriber IS NULL AND :topic IS NULL AND e.seq < coalesce(CAST(substring_index(substring_index(:after, '-', 3), '-', -1) AS SIGNED), 999999999999999999) ORDER BY e.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 3, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT e.seq, CASE WHEN (:topic IS NULL OR e.topic = :topic) AND (:key IS NULL OR e.`key` = :key) AND (:state IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = :state) AND (:subscriber IS NULL OR e.subscriber = :subscriber) THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_outcome AS e FORCE INDEX (by_outcome) WHERE :state IN ('discarded') AND :key IS NULL AND e.outcome IN ('discarded', 'skipped', 'superseded') AND e.outcome = 'discarded' AND e.seq < coalesce(CAST(substring_index(substring_index(:after, '-', 3), '-', -1) AS SIGNED), 999999999999999999) ORDER BY e.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 3, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT e.seq, CASE WHEN (:topic IS NULL OR e.topic = :topic) AND (:key IS NULL OR e.`key` = :key) AND (:state IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = :state) AND (:subscriber IS NULL OR e.subscriber = :subscriber) THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_outcome AS e FORCE INDEX (by_outcome) WHERE :state IN ('skipped') AND :key IS NULL AND e.outcome IN ('discarded', 'skipped', 'superseded') AND e.outcome = 'skipped' AND e.seq < coalesce(CAST(substring_index(substring_index(:after, '-', 3), '-', -1) AS SIGNED), 999999999999999999) ORDER BY e.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
    UNION ALL SELECT 3, s.seq, CASE WHEN s.n = 10001 THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER (ORDER BY s.seq DESC) AS n FROM (
        SELECT e.seq, CASE WHEN (:topic IS NULL OR e.topic = :topic) AND (:key IS NULL OR e.`key` = :key) AND (:state IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = :state) AND (:subscriber IS NULL OR e.subscriber = :subscriber) THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_outcome AS e FORCE INDEX (by_outcome) WHERE :state IN ('superseded') AND :key IS NULL AND e.outcome IN ('discarded', 'skipped', 'superseded') AND e.outcome = 'superseded' AND e.seq < coalesce(CAST(substring_index(substring_index(:after, '-', 3), '-', -1) AS SIGNED), 999999999999999999) ORDER BY e.seq DESC LIMIT 10001
    ) s) s WHERE s.is_match = 1 OR s.n = 10001 ORDER BY s.seq DESC LIMIT 1001) s
), numbered AS (
    SELECT c.*, row_number() OVER w AS n, sum(c.is_stop) OVER (w ROWS UNBOUNDED PRECEDING) AS stops
      FROM found c WINDOW w AS (PARTITION BY c.part ORDER BY c.seq DESC)
), placed AS (
    SELECT c.*, row_number() OVER (ORDER BY CASE WHEN c.stops = 0 THEN 0 ELSE 1 END, c.part, c.seq DESC) AS place
      FROM numbered c WHERE c.n <= CAST(:max_rows AS SIGNED) + 1
), sized AS (
    SELECT c.*, CASE WHEN CAST(:with_bodies AS SIGNED) = 1 AND c.stops = 0 AND c.place <= CAST(:max_rows AS SIGNED) THEN coalesce(CASE c.part WHEN 1 THEN (SELECT o.size FROM sendoff_outbox o WHERE o.seq = c.seq)
        WHEN 2 THEN (SELECT d.size FROM sendoff_outbox_delivery d WHERE d.seq = c.seq) END, 0) ELSE 0 END AS size FROM placed c
), summed AS (
    SELECT c.*, sum(c.size) OVER (ORDER BY c.place ROWS UNBOUNDED PRECEDING) - c.size AS bytes FROM sized c
), continued AS (
    SELECT c.*, concat_ws('-', first_value(CASE WHEN c.part = 1 AND NOT (c.stops = 0 AND c.place <= CAST(:max_rows AS SIGNED) AND c.bytes < 16777216) THEN c.seq + 1 ELSE 0 END) OVER (ORDER BY CASE WHEN c.part = 1 AND NOT (c.stops = 0 AND c.place <= CAST(:max_rows AS SIGNED) AND c.bytes < 16777216) THEN c.seq + 1 ELSE 0 END DESC),
        CASE WHEN first_value(CASE WHEN c.part < 2 AND c.stops = 0 AND NOT (c.stops = 0 AND c.place <= CAST(:max_rows AS SIGNED) AND c.bytes < 16777216) THEN 1 ELSE 0 END) OVER (ORDER BY CASE WHEN c.part < 2 AND c.stops = 0 AND NOT (c.stops = 0 AND c.place <= CAST(:max_rows AS SIGNED) AND c.bytes < 16777216) THEN 1 ELSE 0 END DESC) = 1 THEN coalesce(CAST(substring_index(substring_index(:after, '-', 2), '-', -1) AS SIGNED), 999999999999999999) ELSE first_value(CASE WHEN c.part = 2 AND NOT (c.stops = 0 AND c.place <= CAST(:max_rows AS SIGNED) AND c.bytes < 16777216) THEN c.seq + 1 ELSE 0 END) OVER (ORDER BY CASE WHEN c.part = 2 AND NOT (c.stops = 0 AND c.place <= CAST(:max_rows AS SIGNED) AND c.bytes < 16777216) THEN c.seq + 1 ELSE 0 END DESC) END,
        CASE WHEN first_value(CASE WHEN c.part < 3 AND c.stops = 0 AND NOT (c.stops = 0 AND c.place <= CAST(:max_rows AS SIGNED) AND c.bytes < 16777216) THEN 1 ELSE 0 END) OVER (ORDER BY CASE WHEN c.part < 3 AND c.stops = 0 AND NOT (c.stops = 0 AND c.place <= CAST(:max_rows AS SIGNED) AND c.bytes < 16777216) THEN 1 ELSE 0 END DESC) = 1 THEN coalesce(CAST(substring_index(substring_index(:after, '-', 3), '-', -1) AS SIGNED), 999999999999999999) ELSE first_value(CASE WHEN c.part = 3 AND NOT (c.stops = 0 AND c.place <= CAST(:max_rows AS SIGNED) AND c.bytes < 16777216) THEN c.seq + 1 ELSE 0 END) OVER (ORDER BY CASE WHEN c.part = 3 AND NOT (c.stops = 0 AND c.place <= CAST(:max_rows AS SIGNED) AND c.bytes < 16777216) THEN c.seq + 1 ELSE 0 END DESC) END) AS next FROM summed c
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
           WHEN 1 THEN o.`key`
           WHEN 2 THEN d.`key`
           WHEN 3 THEN e.`key` END AS `key`,
       CASE c.part
           WHEN 2 THEN d.subscriber
           WHEN 3 THEN e.subscriber END AS subscriber,
       CASE c.part
           WHEN 1 THEN CASE WHEN o.quarantined_at IS NOT NULL THEN 'quarantined'
                    WHEN o.due_at > TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) THEN 'delayed'
                    ELSE 'waiting' END
           WHEN 2 THEN CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END
           WHEN 3 THEN CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END END AS state,
       CASE c.part
           WHEN 1 THEN 0
           WHEN 2 THEN d.attempts
           WHEN 3 THEN CASE WHEN e.outcome IN ('handled', 'duplicate') THEN e.attempts + 1 ELSE e.attempts END END AS attempts,
       CASE c.part
           WHEN 1 THEN o.last_error
           WHEN 2 THEN CAST(json_unquote(json_extract(CONVERT(d.failures USING utf8mb4), '$[0].error')) AS BINARY)
           WHEN 3 THEN CASE WHEN e.outcome NOT IN ('handled', 'duplicate') THEN CAST(json_unquote(json_extract(CONVERT(e.failures USING utf8mb4), '$[0].error')) AS BINARY) END END AS error,
       CASE c.part
           WHEN 1 THEN o.created_at
           WHEN 2 THEN coalesce(d.created_at, d.sent_at)
           WHEN 3 THEN coalesce(e.created_at, e.sent_at) END AS sent_at,
       CASE c.part
           WHEN 1 THEN CASE WHEN o.due_at > o.created_at THEN o.due_at END
           WHEN 2 THEN CASE WHEN d.created_at IS NOT NULL THEN d.sent_at ELSE NULL END
           WHEN 3 THEN CASE WHEN e.created_at IS NOT NULL THEN e.sent_at ELSE (SELECT a.due_at FROM sendoff_outbox_abort a WHERE a.id = e.id AND a.source = e.source AND a.sent_at = e.sent_at) END END AS due_at,
       CASE c.part
           WHEN 2 THEN CASE WHEN d.claim IS NULL AND d.state = 'retrying' THEN d.run_at END END AS retry_at,
       CASE c.part
           WHEN 2 THEN CASE WHEN d.claim IS NULL THEN d.started_at ELSE d.claimed_at END
           WHEN 3 THEN e.started_at END AS started_at,
       CASE c.part
           WHEN 1 THEN o.quarantined_at
           WHEN 2 THEN d.quarantined_at
           WHEN 3 THEN e.ended_at END AS ended_at,
       CASE c.part
           WHEN 1 THEN (SELECT a.requested_at FROM sendoff_outbox_abort a WHERE a.id = o.id AND a.source = o.source AND a.sent_at = CASE WHEN o.due_at > o.created_at THEN o.due_at ELSE o.created_at END)
           WHEN 2 THEN (SELECT a.requested_at FROM sendoff_outbox_abort a WHERE a.id = d.id AND a.source = d.source AND a.sent_at = d.sent_at)
           WHEN 3 THEN (SELECT a.requested_at FROM sendoff_outbox_abort a WHERE a.id = e.id AND a.source = e.source AND a.sent_at = e.sent_at) END AS cancelled_at,
       CASE c.part
           WHEN 3 THEN (SELECT r.result FROM sendoff_outbox_result AS r FORCE INDEX (by_id) WHERE e.outcome = 'handled' AND r.id = e.id AND r.source = e.source
                    AND r.subscriber = e.subscriber AND r.sent_at = e.sent_at ORDER BY r.kept_at + 0 DESC LIMIT 1) END AS result,
       CASE c.part
           WHEN 1 THEN CASE WHEN CAST(:with_bodies AS SIGNED) = 1 THEN coalesce(o.headers, '{}') END
           WHEN 2 THEN CASE WHEN CAST(:with_bodies AS SIGNED) = 1 THEN d.headers END END AS headers,
       CASE c.part
           WHEN 1 THEN CASE WHEN CAST(:with_bodies AS SIGNED) = 1 THEN coalesce(o.body, '') END
           WHEN 2 THEN CASE WHEN CAST(:with_bodies AS SIGNED) = 1 THEN d.body END END AS body,
       nullif(c.next, '0-0-0') AS next
FROM continued c
  LEFT JOIN sendoff_outbox AS o FORCE INDEX (PRIMARY) ON c.part = 1 AND o.seq = c.seq
  LEFT JOIN sendoff_outbox_delivery AS d FORCE INDEX (PRIMARY) ON c.part = 2 AND d.seq = c.seq
  LEFT JOIN sendoff_outbox_outcome AS e FORCE INDEX (PRIMARY) ON c.part = 3 AND e.seq = c.seq
WHERE c.part = 0 OR (c.stops = 0 AND c.place <= CAST(:max_rows AS SIGNED) AND c.bytes < 16777216)
ORDER BY c.place
