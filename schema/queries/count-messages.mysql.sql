SELECT c.state, CAST(sum(c.messages) AS SIGNED) AS messages, CASE WHEN max(c.searched) = 10001 THEN 1 ELSE 0 END AS is_capped FROM (
    SELECT 'quarantined' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT o.seq, CASE WHEN (:topic IS NULL OR o.topic = :topic) AND (:key IS NULL OR o.`key` = :key) AND ('quarantined' IS NULL OR CASE WHEN o.quarantined_at IS NOT NULL THEN 'quarantined'
                    WHEN o.due_at > TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) THEN 'delayed'
                    ELSE 'waiting' END = 'quarantined') AND substr(o.topic, 1, 9) <> '$sendoff.' AND (:subscriber IS NULL OR EXISTS (SELECT 1 FROM sendoff_outbox_subscriber s WHERE s.name = :subscriber AND CASE
                WHEN s.topic = o.topic THEN true
                WHEN replace(replace(s.topic, '*', ''), '>', '') = s.topic THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) < length(s.topic) - length(replace(s.topic, '.', '')) THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) > length(s.topic) - length(replace(s.topic, '.', '')) AND s.topic <> '>' AND right(s.topic, 2) <> '.>' THEN false
                ELSE concat('.', substring_index(o.topic, '.', length(s.topic) - length(replace(s.topic, '.', '')) + 1), '.') LIKE replace(replace(replace(replace(replace(replace(concat('.', s.topic, '.'), '!', '!!'), '_', '!_'), char(37), concat('!', char(37))), '.*.', concat('.', char(37), '.')), '.*.', concat('.', char(37), '.')), '.>.', concat('.', char(37), '.')) ESCAPE '!' END)) AND (SELECT 1 FROM sendoff_outbox_fanned_out m WHERE m.seq = o.seq AND m.created_at = o.created_at) IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox AS o FORCE INDEX (queue) WHERE true AND o.state = 'quarantined' AND o.place = 0 AND o.seq < 9223372036854775807 ORDER BY o.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'quarantined' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND ('quarantined' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'quarantined') AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d FORCE INDEX (by_key) WHERE :key IS NOT NULL AND d.`key` = :key AND d.seq < 9223372036854775807 ORDER BY d.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'quarantined' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND ('quarantined' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'quarantined') AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d FORCE INDEX (by_subscriber) WHERE :key IS NULL AND :subscriber IS NOT NULL AND d.state = 'quarantined' AND d.subscriber = :subscriber AND d.seq < 9223372036854775807 ORDER BY d.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'quarantined' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND ('quarantined' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'quarantined') AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d FORCE INDEX (by_state) WHERE :key IS NULL AND :subscriber IS NULL AND d.state = 'quarantined' AND d.seq < 9223372036854775807 ORDER BY d.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'retrying' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND ('retrying' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'retrying') AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d FORCE INDEX (by_key) WHERE :key IS NOT NULL AND d.`key` = :key AND d.seq < 9223372036854775807 ORDER BY d.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'retrying' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND ('retrying' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'retrying') AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d FORCE INDEX (by_subscriber) WHERE :key IS NULL AND :subscriber IS NOT NULL AND d.state = 'retrying' AND d.subscriber = :subscriber AND d.seq < 9223372036854775807 ORDER BY d.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'retrying' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND ('retrying' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'retrying') AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d FORCE INDEX (by_state) WHERE :key IS NULL AND :subscriber IS NULL AND d.state = 'retrying' AND d.seq < 9223372036854775807 ORDER BY d.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'running' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND ('running' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'running') AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d FORCE INDEX (by_key) WHERE :key IS NOT NULL AND d.`key` = :key AND d.seq < 9223372036854775807 ORDER BY d.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'running' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND ('running' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'running') AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d FORCE INDEX (by_claim) WHERE :key IS NULL AND d.claim IS NOT NULL AND d.seq + 0 < 9223372036854775807 ORDER BY d.seq + 0 DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'waiting' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT o.seq, CASE WHEN (:topic IS NULL OR o.topic = :topic) AND (:key IS NULL OR o.`key` = :key) AND ('waiting' IS NULL OR CASE WHEN o.quarantined_at IS NOT NULL THEN 'quarantined'
                    WHEN o.due_at > TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) THEN 'delayed'
                    ELSE 'waiting' END = 'waiting') AND substr(o.topic, 1, 9) <> '$sendoff.' AND (:subscriber IS NULL OR EXISTS (SELECT 1 FROM sendoff_outbox_subscriber s WHERE s.name = :subscriber AND CASE
                WHEN s.topic = o.topic THEN true
                WHEN replace(replace(s.topic, '*', ''), '>', '') = s.topic THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) < length(s.topic) - length(replace(s.topic, '.', '')) THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) > length(s.topic) - length(replace(s.topic, '.', '')) AND s.topic <> '>' AND right(s.topic, 2) <> '.>' THEN false
                ELSE concat('.', substring_index(o.topic, '.', length(s.topic) - length(replace(s.topic, '.', '')) + 1), '.') LIKE replace(replace(replace(replace(replace(replace(concat('.', s.topic, '.'), '!', '!!'), '_', '!_'), char(37), concat('!', char(37))), '.*.', concat('.', char(37), '.')), '.*.', concat('.', char(37), '.')), '.>.', concat('.', char(37), '.')) ESCAPE '!' END)) AND (SELECT 1 FROM sendoff_outbox_fanned_out m WHERE m.seq = o.seq AND m.created_at = o.created_at) IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox AS o FORCE INDEX (PRIMARY) WHERE NOT (SELECT count(*) FROM (SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w FORCE INDEX (queue) WHERE state IN ('ready', 'held', 'parked') LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w FORCE INDEX (queue) WHERE state = 'waiting' AND place <= CASE WHEN :subscriber IS NULL THEN 9223372036854775807 ELSE TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) END LIMIT 10001) w) u) < 10001 AND o.seq < 9223372036854775807 ORDER BY o.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'waiting' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT o.seq, CASE WHEN (:topic IS NULL OR o.topic = :topic) AND (:key IS NULL OR o.`key` = :key) AND ('waiting' IS NULL OR CASE WHEN o.quarantined_at IS NOT NULL THEN 'quarantined'
                    WHEN o.due_at > TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) THEN 'delayed'
                    ELSE 'waiting' END = 'waiting') AND substr(o.topic, 1, 9) <> '$sendoff.' AND (:subscriber IS NULL OR EXISTS (SELECT 1 FROM sendoff_outbox_subscriber s WHERE s.name = :subscriber AND CASE
                WHEN s.topic = o.topic THEN true
                WHEN replace(replace(s.topic, '*', ''), '>', '') = s.topic THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) < length(s.topic) - length(replace(s.topic, '.', '')) THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) > length(s.topic) - length(replace(s.topic, '.', '')) AND s.topic <> '>' AND right(s.topic, 2) <> '.>' THEN false
                ELSE concat('.', substring_index(o.topic, '.', length(s.topic) - length(replace(s.topic, '.', '')) + 1), '.') LIKE replace(replace(replace(replace(replace(replace(concat('.', s.topic, '.'), '!', '!!'), '_', '!_'), char(37), concat('!', char(37))), '.*.', concat('.', char(37), '.')), '.*.', concat('.', char(37), '.')), '.>.', concat('.', char(37), '.')) ESCAPE '!' END)) AND (SELECT 1 FROM sendoff_outbox_fanned_out m WHERE m.seq = o.seq AND m.created_at = o.created_at) IS NULL THEN 1 ELSE 0 END AS is_match
          FROM (SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w FORCE INDEX (queue) WHERE state IN ('ready', 'held', 'parked') LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w FORCE INDEX (queue) WHERE state = 'waiting' AND place <= CASE WHEN :subscriber IS NULL THEN 9223372036854775807 ELSE TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) END LIMIT 10001) w) u STRAIGHT_JOIN sendoff_outbox AS o FORCE INDEX (PRIMARY) ON o.seq = u.seq WHERE (SELECT count(*) FROM (SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w FORCE INDEX (queue) WHERE state IN ('ready', 'held', 'parked') LIMIT 10001) w
                UNION SELECT seq FROM (SELECT w.seq FROM sendoff_outbox AS w FORCE INDEX (queue) WHERE state = 'waiting' AND place <= CASE WHEN :subscriber IS NULL THEN 9223372036854775807 ELSE TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) END LIMIT 10001) w) u) < 10001 AND u.seq < 9223372036854775807 ORDER BY u.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'waiting' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND ('waiting' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'waiting') AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d FORCE INDEX (by_key) WHERE :key IS NOT NULL AND d.`key` = :key AND d.seq < 9223372036854775807 ORDER BY d.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'waiting' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND ('waiting' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'waiting') AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d FORCE INDEX (by_subscriber) WHERE :key IS NULL AND :subscriber IS NOT NULL AND d.state = 'waiting' AND d.subscriber = :subscriber AND d.seq < 9223372036854775807 ORDER BY d.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'waiting' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND ('waiting' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'waiting') AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d FORCE INDEX (by_state) WHERE :key IS NULL AND :subscriber IS NULL AND d.state = 'waiting' AND d.seq < 9223372036854775807 ORDER BY d.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'waiting' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND ('waiting' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'waiting') AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d FORCE INDEX (by_subscriber) WHERE :key IS NULL AND :subscriber IS NOT NULL AND d.state = 'parked' AND d.subscriber = :subscriber AND d.seq < 9223372036854775807 ORDER BY d.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'waiting' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT d.seq, CASE WHEN (:topic IS NULL OR d.topic = :topic) AND (:key IS NULL OR d.`key` = :key) AND ('waiting' IS NULL OR CASE WHEN d.claim IS NOT NULL THEN 'running' WHEN d.state = 'parked' THEN 'waiting' ELSE d.state END = 'waiting') AND (:subscriber IS NULL OR d.subscriber = :subscriber) AND d.give_up IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_delivery AS d FORCE INDEX (by_state) WHERE :key IS NULL AND :subscriber IS NULL AND d.state = 'parked' AND d.seq < 9223372036854775807 ORDER BY d.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'delayed' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT o.seq, CASE WHEN (:topic IS NULL OR o.topic = :topic) AND (:key IS NULL OR o.`key` = :key) AND ('delayed' IS NULL OR CASE WHEN o.quarantined_at IS NOT NULL THEN 'quarantined'
                    WHEN o.due_at > TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) THEN 'delayed'
                    ELSE 'waiting' END = 'delayed') AND substr(o.topic, 1, 9) <> '$sendoff.' AND (:subscriber IS NULL OR EXISTS (SELECT 1 FROM sendoff_outbox_subscriber s WHERE s.name = :subscriber AND CASE
                WHEN s.topic = o.topic THEN true
                WHEN replace(replace(s.topic, '*', ''), '>', '') = s.topic THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) < length(s.topic) - length(replace(s.topic, '.', '')) THEN false
                WHEN length(o.topic) - length(replace(o.topic, '.', '')) > length(s.topic) - length(replace(s.topic, '.', '')) AND s.topic <> '>' AND right(s.topic, 2) <> '.>' THEN false
                ELSE concat('.', substring_index(o.topic, '.', length(s.topic) - length(replace(s.topic, '.', '')) + 1), '.') LIKE replace(replace(replace(replace(replace(replace(concat('.', s.topic, '.'), '!', '!!'), '_', '!_'), char(37), concat('!', char(37))), '.*.', concat('.', char(37), '.')), '.*.', concat('.', char(37), '.')), '.>.', concat('.', char(37), '.')) ESCAPE '!' END)) AND (SELECT 1 FROM sendoff_outbox_fanned_out m WHERE m.seq = o.seq AND m.created_at = o.created_at) IS NULL THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox AS o FORCE INDEX (PRIMARY) WHERE true AND o.seq < 9223372036854775807 ORDER BY o.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'discarded' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT e.seq, CASE WHEN (:topic IS NULL OR e.topic = :topic) AND (:key IS NULL OR e.`key` = :key) AND ('discarded' IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = 'discarded') AND (:subscriber IS NULL OR e.subscriber = :subscriber) THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_outcome AS e FORCE INDEX (by_key) WHERE :key IS NOT NULL AND e.`key` = :key AND e.seq < 9223372036854775807 ORDER BY e.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'discarded' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT e.seq, CASE WHEN (:topic IS NULL OR e.topic = :topic) AND (:key IS NULL OR e.`key` = :key) AND ('discarded' IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = 'discarded') AND (:subscriber IS NULL OR e.subscriber = :subscriber) THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_outcome AS e FORCE INDEX (by_outcome) WHERE :key IS NULL AND e.outcome IN ('discarded', 'skipped', 'superseded') AND e.outcome = 'discarded' AND e.seq < 9223372036854775807 ORDER BY e.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'skipped' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT e.seq, CASE WHEN (:topic IS NULL OR e.topic = :topic) AND (:key IS NULL OR e.`key` = :key) AND ('skipped' IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = 'skipped') AND (:subscriber IS NULL OR e.subscriber = :subscriber) THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_outcome AS e FORCE INDEX (by_key) WHERE :key IS NOT NULL AND e.`key` = :key AND e.seq < 9223372036854775807 ORDER BY e.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'skipped' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT e.seq, CASE WHEN (:topic IS NULL OR e.topic = :topic) AND (:key IS NULL OR e.`key` = :key) AND ('skipped' IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = 'skipped') AND (:subscriber IS NULL OR e.subscriber = :subscriber) THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_outcome AS e FORCE INDEX (by_outcome) WHERE :key IS NULL AND e.outcome IN ('discarded', 'skipped', 'superseded') AND e.outcome = 'skipped' AND e.seq < 9223372036854775807 ORDER BY e.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'superseded' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT e.seq, CASE WHEN (:topic IS NULL OR e.topic = :topic) AND (:key IS NULL OR e.`key` = :key) AND ('superseded' IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = 'superseded') AND (:subscriber IS NULL OR e.subscriber = :subscriber) THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_outcome AS e FORCE INDEX (by_key) WHERE :key IS NOT NULL AND e.`key` = :key AND e.seq < 9223372036854775807 ORDER BY e.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'superseded' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT e.seq, CASE WHEN (:topic IS NULL OR e.topic = :topic) AND (:key IS NULL OR e.`key` = :key) AND ('superseded' IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = 'superseded') AND (:subscriber IS NULL OR e.subscriber = :subscriber) THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_outcome AS e FORCE INDEX (by_outcome) WHERE :key IS NULL AND e.outcome IN ('discarded', 'skipped', 'superseded') AND e.outcome = 'superseded' AND e.seq < 9223372036854775807 ORDER BY e.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'handled' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT e.seq, CASE WHEN (:topic IS NULL OR e.topic = :topic) AND (:key IS NULL OR e.`key` = :key) AND ('handled' IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = 'handled') AND (:subscriber IS NULL OR e.subscriber = :subscriber) THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_outcome AS e FORCE INDEX (by_key) WHERE :key IS NOT NULL AND e.`key` = :key AND e.seq < 9223372036854775807 ORDER BY e.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'handled' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT e.seq, CASE WHEN (:topic IS NULL OR e.topic = :topic) AND (:key IS NULL OR e.`key` = :key) AND ('handled' IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = 'handled') AND (:subscriber IS NULL OR e.subscriber = :subscriber) THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_outcome AS e FORCE INDEX (by_subscriber) WHERE :key IS NULL AND :subscriber IS NOT NULL AND e.subscriber = :subscriber AND e.seq < 9223372036854775807 ORDER BY e.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'handled' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT e.seq, CASE WHEN (:topic IS NULL OR e.topic = :topic) AND (:key IS NULL OR e.`key` = :key) AND ('handled' IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = 'handled') AND (:subscriber IS NULL OR e.subscriber = :subscriber) THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_outcome AS e FORCE INDEX (by_topic) WHERE :key IS NULL AND :subscriber IS NULL AND :topic IS NOT NULL AND e.topic = :topic AND e.seq < 9223372036854775807 ORDER BY e.seq DESC LIMIT 10001
    ) s
    UNION ALL SELECT 'handled' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        SELECT e.seq, CASE WHEN (:topic IS NULL OR e.topic = :topic) AND (:key IS NULL OR e.`key` = :key) AND ('handled' IS NULL OR CASE e.outcome WHEN 'duplicate' THEN 'handled' ELSE e.outcome END = 'handled') AND (:subscriber IS NULL OR e.subscriber = :subscriber) THEN 1 ELSE 0 END AS is_match
          FROM sendoff_outbox_outcome AS e FORCE INDEX (PRIMARY) WHERE :key IS NULL AND :subscriber IS NULL AND :topic IS NULL AND e.seq < 9223372036854775807 ORDER BY e.seq DESC LIMIT 10001
    ) s
) c GROUP BY c.state ORDER BY CASE c.state WHEN 'quarantined' THEN 0 WHEN 'retrying' THEN 1 WHEN 'running' THEN 2 WHEN 'waiting' THEN 3 WHEN 'delayed' THEN 4 WHEN 'discarded' THEN 5 WHEN 'skipped' THEN 6 WHEN 'superseded' THEN 7 WHEN 'handled' THEN 8 WHEN 'unknown' THEN 9 END
